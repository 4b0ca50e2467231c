//! The settings that determine where generation stops, and in which layout a model is exported.

use super::{Companions, GENERATION, TOKENIZER_CONFIG};
use crate::data::Tokenizer;
use serde_json::{Map, Value};

const EOS: &str = "eos_token_id";
/// Our own fields, which are not exported. They are kept in the generation settings, where peers of every release accept
/// unknown fields.
const MODEL_TYPE: &str = "driftless_model_type";
const LEARNS: &str = "driftless_learns";

impl Companions {
    /// The EOS tokens of the generation settings and of the configuration, without duplicates.
    #[must_use]
    pub fn eos_token_ids(&self) -> Vec<u32> {
        let fields =
            [self.files.get(GENERATION).and_then(|settings| settings.get(EOS)), self.tokens.get(EOS)];
        let values = fields.into_iter().flatten().flat_map(|field| match field {
            Value::Array(several) => several.as_slice(),
            one => std::slice::from_ref(one),
        });
        let mut ids = Vec::new();
        for id in values.filter_map(|value| u32::try_from(value.as_u64()?).ok()) {
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        ids
    }

    /// Makes `token` the model's EOS. Generation still stops at the earlier EOS tokens too.
    #[must_use]
    pub fn with_eos(mut self, token: u32, tokenizer: &Tokenizer) -> Companions {
        let mut ids = self.eos_token_ids();
        ids.retain(|id| *id != token);
        ids.insert(0, token);
        self.tokens.insert(EOS.into(), token.into());
        if let Some(settings) = self.generation_settings() {
            settings.insert(EOS.into(), if ids.len() == 1 { token.into() } else { ids.into() });
        }
        // A template that refers to the tokenizer's EOS must keep rendering the same text.
        let is_rendered = self.chat_template().is_some_and(|template| template.contains("eos_token"));
        let text = tokenizer.decode(&[token]).ok().map(Value::from);
        if let Some(text) = text.filter(|text| !is_rendered && self.token("eos_token").as_ref() != Some(text))
        {
            for name in [TOKENIZER_CONFIG, "special_tokens_map.json"] {
                if let Some(Value::Object(fields)) = self.files.get_mut(name) {
                    fields.insert("eos_token".into(), text.clone());
                }
            }
        }
        self
    }

    /// Records that the model is fine-tuned on conversations, and so learns the end token of its chat template.
    pub fn set_learns_answers(&mut self) {
        if let Some(settings) = self.generation_settings() {
            settings.insert(LEARNS.into(), "answers".into());
        }
    }

    /// Whether [`Companions::set_learns_answers`] was called.
    #[must_use]
    pub fn learns_answers(&self) -> bool {
        self.files.get(GENERATION).is_some_and(|settings| settings[LEARNS] == "answers")
    }

    /// Records a `model_type` that the shape does not determine.
    pub(super) fn set_model_type(&mut self, model_type: &str) {
        if let Some(settings) = self.generation_settings() {
            settings.insert(MODEL_TYPE.into(), model_type.into());
        }
    }

    /// Whether the model has this recorded `model_type`.
    pub(in crate::huggingface) fn has_model_type(&self, model_type: &str) -> bool {
        self.files
            .get(GENERATION)
            .and_then(|settings| settings.get(MODEL_TYPE))
            .is_some_and(|found| found == model_type)
    }

    /// Missing settings are created from the configuration's tokens, as `transformers` does.
    fn generation_settings(&mut self) -> Option<&mut Map<String, Value>> {
        self.files.entry(GENERATION.into()).or_insert_with(|| self.tokens.clone().into()).as_object_mut()
    }
}
