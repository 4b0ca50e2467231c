//! Converts an older GPT-2 tokenizer, `vocab.json` and `merges.txt`, to `tokenizer.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::error::{HuggingFaceError, read_bytes, read_json};
use super::file;
use super::{CONFIG, Imported, TOKENIZER};
use crate::data::MAX_TOKENIZER_BYTES;

const END_OF_TEXT: &str = "<|endoftext|>";

impl Imported {
    /// If `directory` has only a vocabulary and merges, writes a tokenizer for them into the folder `into` and uses
    /// it.
    ///
    /// # Errors
    /// Fails if those files exist but are invalid.
    pub fn with_vocabulary(mut self, directory: &Path, into: &Path) -> Result<Imported, HuggingFaceError> {
        if self.tokenizer.is_none() {
            self.tokenizer = convert(directory, into)?;
        }
        Ok(self)
    }
}

/// The `tokenizer.json` of the model in `directory`. If there are only a vocabulary and merges, it is written to the
/// folder `into`.
///
/// # Errors
/// Fails if those files are invalid, or belong to another tokenizer than GPT-2's.
pub fn find_tokenizer(directory: &Path, into: &Path) -> Result<Option<PathBuf>, HuggingFaceError> {
    let own = directory.join(TOKENIZER);
    if own.is_file() { Ok(Some(own)) } else { convert(directory, into) }
}

fn convert(directory: &Path, into: &Path) -> Result<Option<PathBuf>, HuggingFaceError> {
    let [vocabulary, merges] = ["vocab.json", "merges.txt"].map(|name| directory.join(name));
    if !(vocabulary.is_file() && merges.is_file()) {
        return Ok(None);
    }
    let settings = optional_json(directory, "tokenizer_config.json")?;
    // The two files do not say how a text is split into words. That depends on the tokenizer's class.
    let config = optional_json(directory, CONFIG)?;
    let class = [&settings["tokenizer_class"], &config["model_type"]].into_iter().find_map(Value::as_str);
    if let Some(class) = class.filter(|class| !["GPT2Tokenizer", "GPT2TokenizerFast", "gpt2"].contains(class))
    {
        let reason = format!(
            "vocab.json and merges.txt can be read only for GPT-2's tokenizer, not for that of {class:.40}; add the \
             model's tokenizer.json, which `AutoTokenizer.save_pretrained` of transformers writes"
        );
        return Err(HuggingFaceError::Config { path: directory.into(), reason });
    }
    let tokenizer = tokenizer(directory, &settings, &vocabulary, &merges)?.to_string();
    let path = into.join(TOKENIZER);
    file::put(&path, |path| std::fs::write(path, &tokenizer))?;
    Ok(Some(path))
}

/// A JSON file of the folder, or `null` if there is none.
pub(super) fn optional_json(directory: &Path, name: &str) -> Result<Value, HuggingFaceError> {
    let path = directory.join(name);
    if path.is_file() { read_json(&path, MAX_TOKENIZER_BYTES) } else { Ok(Value::Null) }
}

/// Builds a byte-level BPE tokenizer, as `GPT2Tokenizer` does.
fn tokenizer(
    directory: &Path,
    settings: &Value,
    vocabulary: &Path,
    merges: &Path,
) -> Result<Value, HuggingFaceError> {
    let wrong = |path: &Path, reason: String| HuggingFaceError::Config { path: path.into(), reason };
    let tokens: BTreeMap<String, u32> =
        serde_json::from_value(read_json(vocabulary, MAX_TOKENIZER_BYTES)?)
            .map_err(|error| wrong(vocabulary, format!("it is not a map from tokens to IDs: {error}")))?;
    let text = String::from_utf8(read_bytes(merges, MAX_TOKENIZER_BYTES)?);
    let text = text.map_err(|error| wrong(merges, error.to_string()))?;
    let pairs = text.lines().filter(|line| !line.starts_with("#version") && !line.trim().is_empty());
    let pairs: Vec<&str> = pairs.collect();
    if let Some(line) = pairs.iter().find(|line| line.split(' ').count() != 2) {
        return Err(wrong(merges, format!("{line:?} is not a pair of tokens")));
    }
    let id_of = |token: &str| tokens.get(token).copied().map(u64::from);
    let own = Vec::from_iter(id_of(END_OF_TEXT).map(|id| added_token(id, END_OF_TEXT, true)));
    let added = added_tokens(&own, settings, &optional_json(directory, "added_tokens.json")?, id_of);
    let bytes =
        json!({ "type": "ByteLevel", "add_prefix_space": false, "trim_offsets": true, "use_regex": true });
    Ok(json!({
        "version": "1.0", "truncation": null, "padding": null, "added_tokens": added, "normalizer": null,
        "pre_tokenizer": bytes, "post_processor": bytes, "decoder": bytes,
        "model": { "type": "BPE", "dropout": null, "unk_token": null, "continuing_subword_prefix": "",
            "end_of_word_suffix": "", "fuse_unk": false, "byte_fallback": false, "vocab": tokens, "merges": pairs },
    }))
}

fn added_token(id: u64, content: &str, special: bool) -> Value {
    json!({ "id": id, "content": content, "single_word": false, "lstrip": false, "rstrip": false, "normalized": !special,
        "special": special })
}

/// The special tokens that a tokenizer's settings name.
pub(super) fn named_tokens(settings: &Value) -> impl Iterator<Item = &str> {
    let named = ["bos_token", "eos_token", "unk_token", "pad_token"].into_iter().map(|name| &settings[name]);
    let lists = ["additional_special_tokens", "extra_special_tokens"]
        .into_iter()
        .filter_map(|name| settings[name].as_array());
    named.chain(lists.flatten()).filter_map(|token| token.as_str().or(token["content"].as_str()))
}

/// The tokens that are matched before a text is split, in the order of their IDs: the tokenizer's `own`, those that the settings
/// name or list, and those of the older `added_tokens.json`. `id_of` looks a token up in the vocabulary.
pub(super) fn added_tokens(
    own: &[Value],
    settings: &Value,
    older: &Value,
    id_of: impl Fn(&str) -> Option<u64>,
) -> Vec<Value> {
    let entry = |id: u64, content: &str, special: bool| (id, added_token(id, content, special));
    let named = named_tokens(settings)
        .filter_map(|content| Some(entry(older[content].as_u64().or(id_of(content))?, content, true)));
    let unnamed = older
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(content, id)| Some(entry(id.as_u64()?, content, false)));
    let own = own.iter().filter_map(|token| Some((token["id"].as_u64()?, token.clone())));
    let mut added = BTreeMap::new();
    added.extend(unnamed.chain(named).chain(own));
    for (id, listed) in settings["added_tokens_decoder"].as_object().into_iter().flatten() {
        let (Ok(id), Some(content)) = (id.parse(), listed["content"].as_str()) else { continue };
        let (id, mut token) = entry(id, content, listed["special"] == true);
        for flag in ["single_word", "lstrip", "rstrip", "normalized"]
            .into_iter()
            .filter(|flag| listed[flag].is_boolean())
        {
            token[flag] = listed[flag].clone();
        }
        added.insert(id, token);
    }
    added.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GptShape, Shape, Tokenizer};

    /// A space belongs to the token after it, and a special token is one token in any context.
    #[test]
    fn vocabulary_and_merges_are_a_tokenizer() {
        let (folder, into) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("vocab.json", r#"{"<|endoftext|>": 0, "a": 1, "b": 2, "Ġ": 3, "ab": 4, "Ġab": 5}"#);
        write("merges.txt", "#version: 0.2\na b\nĠ ab\n");
        let shape = Shape::Gpt(GptShape { layers: 1, heads: 1, width: 8, context: 8, vocabulary: 6 });
        let imported = Imported { shape, parameters: Vec::new(), tokenizer: None };
        let imported = imported.with_vocabulary(folder.path(), into.path()).unwrap();
        let tokenizer = Tokenizer::load(&imported.tokenizer.unwrap()).unwrap();
        assert_eq!(tokenizer.encode("ab ab<|endoftext|>ba").unwrap(), [4, 5, 0, 2, 1]);
        assert_eq!(tokenizer.end_of_text(), Some("<|endoftext|>"));
        write("added_tokens.json", r#"{"<a>": 6}"#);
        write(
            "tokenizer_config.json",
            r#"{"added_tokens_decoder": {"7": {"content": "<|im_start|>", "special": true}}}"#,
        );
        let path = find_tokenizer(folder.path(), into.path()).unwrap().unwrap();
        assert_eq!(Tokenizer::load(&path).unwrap().encode("<|im_start|>ab<a>").unwrap(), [7, 4, 6]);
        write("tokenizer_config.json", r#"{"tokenizer_class": "Qwen2Tokenizer"}"#);
        let error = find_tokenizer(folder.path(), into.path()).unwrap_err().to_string();
        assert!(error.contains("Qwen2Tokenizer") && error.contains("tokenizer.json"), "{error}");
        write("tokenizer_config.json", "{}");
        write("merges.txt", "a b c\n");
        let imported = Imported { shape, parameters: Vec::new(), tokenizer: None };
        let error = imported.with_vocabulary(folder.path(), into.path()).unwrap_err().to_string();
        assert!(error.contains("merges.txt") && error.contains("not a pair"), "{error}");
    }
}
