//! A model's companion files: special tokens, generation settings, chat templates, vocabularies and the licence. They
//! travel with the model, the settings as one file and the rest as another, and are written into every export.

mod copies;
mod generation;
mod templates;

pub use copies::{is_licence, is_vocabulary};

use super::error::{HuggingFaceError, read_bytes, read_json};
use super::file::{put, remove};
use super::{CONFIG, CONFIG_BYTES, TOKENIZER, fused};
use crate::data::Tokenizer;
use copies::Copies;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Fields of the configuration that name tokens.
const TOKENS: [&str; 3] = ["bos_token_id", "eos_token_id", "pad_token_id"];
const GENERATION: &str = "generation_config.json";
/// The tokenizer's files. The last is not JSON.
const OF_TOKENIZER: [&str; 3] = [TOKENIZER_CONFIG, "special_tokens_map.json", TEMPLATE];
const TOKENIZER_CONFIG: &str = "tokenizer_config.json";
const TEMPLATE: &str = "chat_template.jinja";
/// Fields that hold local paths or name code to run.
const LEFT_OUT: [&str; 7] = [
    "_name_or_path",
    "name_or_path",
    "tokenizer_file",
    "special_tokens_map_file",
    "vocab_file",
    "merges_file",
    "auto_map",
];
/// Fields that are exported although their values are texts, lists or objects. Any other such field might name code or a file.
const KNOWN: [&str; 16] = [
    "added_tokens_decoder",
    "backend",
    "bad_words_ids",
    "cache_implementation",
    "chat_template",
    "early_stopping",
    "errors",
    "exponential_decay_length_penalty",
    "model_input_names",
    "padding_side",
    "sequence_bias",
    "stop_strings",
    "tokenizer_class",
    "transformers_version",
    "truncation_side",
    "truncation_strategy",
];
/// The tokenizer class that simply follows `tokenizer.json`.
const TOKENIZER_CLASS: &str = "PreTrainedTokenizerFast";
/// The size limit of the combined file.
const MAX_BYTES: u64 = 8 * CONFIG_BYTES;

/// The small files of a model's folder, without its shape and its `tokenizer.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Companions {
    /// The token IDs from `config.json`.
    tokens: Map<String, Value>,
    /// The files by name, each a JSON object or a string.
    files: BTreeMap<String, Value>,
    #[serde(skip)]
    copies: Copies,
}

/// Whether this is the name of a settings file.
pub(super) fn is_one(name: &str) -> bool {
    name == GENERATION || OF_TOKENIZER.contains(&name)
}

impl Companions {
    /// Reads the companion files of a model's folder.
    ///
    /// # Errors
    /// Fails if one of them exists but is invalid.
    pub fn of_folder(directory: &Path) -> Result<Companions, HuggingFaceError> {
        let config = read_json(&directory.join(CONFIG), CONFIG_BYTES)?;
        let named = |name: &&str| Some(((*name).to_owned(), config.get(name)?.clone()));
        let tokens = TOKENS.iter().filter_map(named).filter(|(_, token)| !token.is_null()).collect();
        let files = read_files(directory, std::iter::once(GENERATION).chain(OF_TOKENIZER))?;
        let mut companions = Companions { tokens, files, copies: Copies::of_folder(directory) };
        if config.get("model_type").is_some_and(|name| name == fused::MODEL_TYPE) {
            companions.set_model_type(fused::MODEL_TYPE);
        }
        Ok(companions)
    }

    /// Takes the tokenizer settings from the files next to another tokenizer, if there are any.
    ///
    /// # Errors
    /// As [`Companions::of_folder`].
    pub fn with_tokenizer(mut self, tokenizer: &Path) -> Result<Companions, HuggingFaceError> {
        let directory = tokenizer.parent().unwrap_or(Path::new(""));
        let beside = read_files(directory, OF_TOKENIZER.into_iter())?;
        // Any other vocabulary could contradict this tokenizer.
        let is_its_folder = beside.contains_key(TOKENIZER_CONFIG) && tokenizer.ends_with(TOKENIZER);
        self.copies.replace_vocabularies(is_its_folder.then_some(directory));
        if beside.contains_key(TOKENIZER_CONFIG) {
            self.files.retain(|name, _| name == GENERATION);
            self.files.extend(beside);
        } else if let Some(Value::Object(config)) = self.files.get_mut(TOKENIZER_CONFIG) {
            // `transformers` prefers this list to the tokenizer's own, which may have more tokens.
            config.remove("added_tokens_decoder");
        }
        Ok(self)
    }

    /// Fills in the end-of-text token if no tokens are configured. Otherwise `transformers` would use another model's
    /// default.
    #[must_use]
    pub fn with_end_of_text(mut self, tokenizer: &Tokenizer) -> Companions {
        if self.files.contains_key(TOKENIZER_CONFIG) {
            return self;
        }
        let mark = tokenizer.end_of_text();
        let id = mark.and_then(|mark| tokenizer.encode(mark).ok()?.first().copied());
        let config = json!({ "tokenizer_class": TOKENIZER_CLASS, "clean_up_tokenization_spaces": false,
            "bos_token": mark, "eos_token": mark });
        self.files.insert(TOKENIZER_CONFIG.to_owned(), config);
        for name in &TOKENS[..2] {
            self.tokens.entry(*name).or_insert(id.into());
        }
        self
    }

    /// The chat template, if the model has one.
    pub(super) fn chat_template(&self) -> Option<&str> {
        let beside = self.files.get(TEMPLATE).and_then(Value::as_str);
        beside.or_else(|| match self.files.get(TOKENIZER_CONFIG)?.get("chat_template")? {
            Value::String(text) => Some(text),
            // Several named templates, one of which is the default.
            Value::Array(all) => {
                let usual = all.iter().find(|one| one.get("name").is_some_and(|name| name == "default"));
                usual.or(all.first())?.get("template")?.as_str()
            }
            _ => None,
        })
    }

    /// The fields of `tokenizer_config.json`, and the special tokens that `transformers` prefers to its own.
    pub(super) fn tokenizer_settings(&self) -> Value {
        let fields =
            |name: &str| self.files.get(name).and_then(Value::as_object).cloned().unwrap_or_default();
        let mut settings = fields(TOKENIZER_CONFIG);
        if !settings.contains_key("added_tokens_decoder") {
            settings.extend(fields("special_tokens_map.json"));
        }
        settings.into()
    }

    /// Has exports get this `tokenizer.json` instead of the session's, which was adapted from it.
    pub fn set_exported_tokenizer(&mut self, path: &Path) {
        self.copies.add_tokenizer(path);
    }

    /// The template for conversations with tools, if the model has a separate one.
    pub(super) fn tool_template(&self) -> Option<&str> {
        let all = self.files.get(TOKENIZER_CONFIG)?.get("chat_template")?.as_array()?;
        let named = all.iter().find(|one| one["name"] == "tool_use");
        named.filter(|_| !self.files.contains_key(TEMPLATE))?["template"].as_str()
    }

    /// The model's EOS token, which ends a document.
    #[must_use]
    pub fn end_of_text(&self, tokenizer: &Tokenizer) -> Option<u32> {
        let named = self.token("eos_token").and_then(|token| tokenizer.id_of(token.as_str()?));
        named.or_else(|| {
            let ids = self.tokens.get("eos_token_id")?;
            let id = u32::try_from(ids.get(0).unwrap_or(ids).as_u64()?).ok();
            id.filter(|id| (*id as usize) < tokenizer.vocabulary())
        })
    }

    /// The text of a token that the tokenizer names.
    pub(super) fn token(&self, name: &str) -> Option<Value> {
        let token = self.files.get(TOKENIZER_CONFIG)?.get(name)?;
        Some(token.get("content").unwrap_or(token).clone()).filter(Value::is_string)
    }

    /// A warning for each companion file of the model's folder that exports will lack.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.copies.left_out.iter().map(|(name, reason)| {
            format!("warning: exports will lack the model's {name} ({reason}); copy it there if you need it")
        })
    }

    /// Whether no settings are known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.files.is_empty()
    }

    /// Reads a file that [`Companions::save`] wrote, possibly on another peer.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn load(path: &Path) -> Result<Companions, HuggingFaceError> {
        let wrong = |reason: String| HuggingFaceError::Config { path: path.into(), reason };
        let found: Companions =
            serde_json::from_value(read_json(path, MAX_BYTES)?).map_err(|error| wrong(error.to_string()))?;
        let expected = |(name, value): (&String, &Value)| match name.as_str() {
            TEMPLATE => value.is_string(),
            name => is_one(name) && value.is_object(),
        };
        match found.tokens.keys().all(|name| TOKENS.contains(&name.as_str()))
            && found.files.iter().all(expected)
        {
            true => Ok(found),
            false => Err(wrong("it lists files that are not part of a model's settings".into())),
        }
    }

    /// Writes all settings as one file.
    ///
    /// # Errors
    /// Fails if the file cannot be written or would be too large.
    pub fn save(&self, path: &Path) -> Result<(), HuggingFaceError> {
        let text = json!(self).to_string();
        let bytes = text.len() as u64;
        if bytes > MAX_BYTES {
            let part = "settings of the model";
            return Err(HuggingFaceError::TooLarge { path: path.into(), part, bytes, maximum: MAX_BYTES });
        }
        put(path, |path| fs::write(path, &text))
    }

    /// Writes the vocabularies and licences as one file, if there are any.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save_copies(&self, path: &Path) -> Result<(), HuggingFaceError> {
        self.copies.save(path)
    }

    /// Adds what [`Companions::save_copies`] wrote, possibly on another peer.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn with_copies(self, path: &Path) -> Result<Companions, HuggingFaceError> {
        Ok(Companions { copies: Copies::load(path)?, ..self })
    }

    /// Puts the tokens into a configuration.
    pub(super) fn complete(&self, config: &mut Value) {
        if let Some(config) = config.as_object_mut() {
            config.extend(self.tokens.clone());
        }
    }

    /// Writes each companion file, and removes stale ones from an earlier export.
    pub(super) fn write(&self, directory: &Path) -> Result<(), HuggingFaceError> {
        for name in std::iter::once(GENERATION).chain(OF_TOKENIZER) {
            let path = directory.join(name);
            match self.files.get(name) {
                None => remove(&path)?,
                Some(Value::String(text)) => put(&path, |path| fs::write(path, text))?,
                Some(value) => {
                    // The files may come from a session's creator, whose program need not have filtered them.
                    let mut value = value.clone();
                    value
                        .as_object_mut()
                        .into_iter()
                        .for_each(|fields| fields.retain(|name, value| is_data(name, value)));
                    put(&path, |path| fs::write(path, format!("{value:#}\n")))?;
                }
            }
        }
        self.copies.write(directory)
    }
}

/// Whether a field is certain not to make `transformers` load code or read another file.
fn is_data(name: &str, value: &Value) -> bool {
    if LEFT_OUT.contains(&name) || name == "trust_remote_code" {
        return false;
    }
    let names_tokens = ["_token", "_tokens", "_token_id"].iter().any(|suffix| name.ends_with(suffix));
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => true,
        Value::String(class) if name == "tokenizer_class" => {
            class.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        }
        _ => names_tokens || KNOWN.contains(&name),
    }
}

/// Reads those of the files that exist.
fn read_files<'a>(
    directory: &Path,
    names: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<String, Value>, HuggingFaceError> {
    let there = names.map(|name| (name, directory.join(name))).filter(|(_, path)| path.is_file());
    let mut files = BTreeMap::new();
    for (name, path) in there {
        files.insert(name.to_owned(), read_file(name, &path)?);
    }
    templates::gather(directory, &mut files)?;
    Ok(files)
}

fn read_file(name: &str, path: &Path) -> Result<Value, HuggingFaceError> {
    let wrong = |reason: String| HuggingFaceError::Config { path: path.into(), reason };
    if name == TEMPLATE {
        let text = String::from_utf8(read_bytes(path, CONFIG_BYTES)?);
        return Ok(Value::String(text.map_err(|error| wrong(error.to_string()))?));
    }
    match read_json(path, CONFIG_BYTES)? {
        Value::Object(mut fields) => {
            fields.retain(|field, _| !LEFT_OUT.contains(&field.as_str()));
            if let Some(class) =
                fields.get_mut("tokenizer_class").filter(|class| *class == "TokenizersBackend")
            {
                // `transformers` 5 knows both names, and version 4 only the older one.
                *class = TOKENIZER_CLASS.into();
            }
            Ok(Value::Object(fields))
        }
        _ => Err(wrong("it is not a JSON object".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_names_no_code_and_no_files_whatever_the_creator_sent() {
        let folder = tempfile::tempdir().unwrap();
        let data = json!({ "eos_token": "</s>", "add_prefix_space": null, "model_max_length": 2048, "padding_side": "left" });
        let code = json!({ "auto_map": { "AutoTokenizer": ["a/b--c.D", null] }, "trust_remote_code": true,
            "custom_generate": "a/b", "tokenizer_class": "a/b--c.D", "gguf_file": "../x", "fast_tokenizer_files": ["x"] });
        let mut sent = data.clone();
        sent.as_object_mut().unwrap().extend(code.as_object().unwrap().clone());
        let file = folder.path().join("settings");
        fs::write(
            &file,
            json!({ "tokens": {}, "files": { TOKENIZER_CONFIG: sent, GENERATION: sent } }).to_string(),
        )
        .unwrap();
        Companions::load(&file).unwrap().write(folder.path()).unwrap();
        for name in [TOKENIZER_CONFIG, GENERATION] {
            assert_eq!(read_json(&folder.path().join(name), CONFIG_BYTES).unwrap(), data);
        }
    }

    #[test]
    fn settings_round_trip_as_one_file_without_local_paths() {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str, text: &str| fs::write(from.path().join(name), text).unwrap();
        write(CONFIG, r#"{"model_type": "llama", "bos_token_id": null, "eos_token_id": [2, 7]}"#);
        write(GENERATION, r#"{"eos_token_id": [2, 7], "temperature": 0.6}"#);
        write(
            TOKENIZER_CONFIG,
            r#"{"tokenizer_class": "TokenizersBackend", "name_or_path": "/home/ada/models"}"#,
        );
        write(TEMPLATE, "{% for message in messages %}\n{{ message.content }}{% endfor %}");
        let file = to.path().join("settings.json");
        Companions::of_folder(from.path()).unwrap().save(&file).unwrap();
        let carried = Companions::load(&file).unwrap();
        let mut config = json!({ "model_type": "llama", "bos_token_id": null, "eos_token_id": null });
        carried.complete(&mut config);
        assert_eq!(config, json!({ "model_type": "llama", "bos_token_id": null, "eos_token_id": [2, 7] }));
        // A stale file from an earlier export.
        fs::write(to.path().join("special_tokens_map.json"), "{}").unwrap();
        carried.write(to.path()).unwrap();
        let read = |name: &str| fs::read_to_string(to.path().join(name)).ok();
        assert_eq!(read("special_tokens_map.json"), None);
        assert_eq!(read(TEMPLATE), fs::read_to_string(from.path().join(TEMPLATE)).ok());
        assert_eq!(
            read(TOKENIZER_CONFIG).unwrap(),
            "{\n  \"tokenizer_class\": \"PreTrainedTokenizerFast\"\n}\n"
        );
        assert_eq!(Companions::of_folder(from.path()).unwrap().files.len(), 3);

        write(GENERATION, "{");
        let error = Companions::of_folder(from.path()).unwrap_err().to_string();
        assert!(error.contains(GENERATION), "{error}");
        for other in
            [r#"{"tokens": {}, "files": {"../run.sh": {}}}"#, r#"{"tokens": {"vocab_size": 1}, "files": {}}"#]
        {
            fs::write(&file, other).unwrap();
            assert!(Companions::load(&file).is_err(), "{other}");
        }
    }
}
