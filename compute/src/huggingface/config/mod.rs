//! Reads and writes `config.json`, which gives a model's family and shape. Every field that affects the model's output
//! is checked.

mod decoder;
mod gpt2;
mod rope;

pub(super) use decoder::make_phi3;

use super::error::{HuggingFaceError, read_json};
use super::{CONFIG_BYTES, format};
use crate::model::{Family, LanguageShape, Shape};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;

/// The display name of a model's family.
#[must_use]
pub fn family_name(family: &Family) -> &'static str {
    match family {
        Family::Gpt(_) => "GPT-2",
        Family::Decoder(shape) => decoder::title(shape),
    }
}

/// Our own field for the training sequence length, if it is shorter than the model's context.
const WINDOW: &str = "driftless_context";

/// The configuration of a language model, from which `transformers` builds it; `None` for other models.
#[must_use]
pub fn to_json(shape: &Shape) -> Option<Value> {
    let language = shape.language()?;
    let mut config = match &language.family {
        Family::Gpt(shape) => gpt2::to_json(shape),
        Family::Decoder(shape) => decoder::to_json(shape),
    };
    if language.window < language.family.positions() {
        config[WINDOW] = language.window.into();
    }
    Some(config)
}

/// The default limit of the training sequence length, because activation memory grows with it.
pub const USUAL_WINDOW: usize = 2048;

const MODEL_TYPES: &str = "gpt2, llama, mistral, phi3, qwen2, qwen3, smollm3";

/// Reads the shape from a configuration file.
pub(super) fn read(path: &Path) -> Result<Shape, HuggingFaceError> {
    let value = read_json(path, CONFIG_BYTES)?;
    format::check_config(path, &value)?;
    let file = ConfigFile(path);
    let model_type = value.get("model_type").and_then(Value::as_str).unwrap_or("missing");
    let window = value.get(WINDOW).and_then(Value::as_u64).and_then(|window| usize::try_from(window).ok());
    let family = match model_type {
        "gpt2" => Family::Gpt(gpt2::read(file, value)?),
        name if decoder::is_one(name) => {
            let name = name.to_owned();
            Family::Decoder(decoder::read(file, &name, value)?)
        }
        other => return Err(file.unsupported("model_type", MODEL_TYPES, other)),
    };
    let window = window.unwrap_or(family.longest_window().min(USUAL_WINDOW));
    let shape = Shape::from(LanguageShape { family, window, adapters: None });
    shape.check().map_err(|error| HuggingFaceError::Shape { path: path.into(), error })?;
    Ok(shape)
}

/// The file that errors name.
#[derive(Clone, Copy)]
struct ConfigFile<'a>(&'a Path);

impl ConfigFile<'_> {
    fn parse<T: DeserializeOwned>(self, value: Value) -> Result<T, HuggingFaceError> {
        let broken = |error: serde_json::Error| HuggingFaceError::Config {
            path: self.0.into(),
            reason: error.to_string(),
        };
        serde_json::from_value(value).map_err(broken)
    }

    /// Rejects a field whose value is not `supported`.
    fn refuse(
        self,
        field: &'static str,
        supported: &str,
        found: Option<impl ToString>,
    ) -> Result<(), HuggingFaceError> {
        found.map_or(Ok(()), |found| Err(self.unsupported(field, supported, found)))
    }

    fn unsupported(self, field: &'static str, supported: &str, found: impl ToString) -> HuggingFaceError {
        let found = found.to_string().chars().take(100).collect();
        HuggingFaceError::Unsupported { path: self.0.into(), field, found, supported: supported.into() }
    }
}

/// Returns a setting if it is present and differs from `needed`.
fn differs<T: PartialEq>(value: Option<T>, needed: T) -> Option<T> {
    value.filter(|value| *value != needed)
}
