//! Converts an older GPT-2 tokenizer, `vocab.json` and `merges.txt`, to `tokenizer.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::error::{HuggingFaceError, read_bytes, read_json};
use super::file;
use super::{Imported, TOKENIZER};
use crate::data::MAX_TOKENIZER_BYTES;

impl Imported {
    /// If `directory` has only a vocabulary and merges, writes a tokenizer for them into the folder `into` and uses
    /// it.
    ///
    /// # Errors
    /// Fails if those files exist but are invalid.
    pub fn with_vocabulary(mut self, directory: &Path, into: &Path) -> Result<Imported, HuggingFaceError> {
        let [vocabulary, merges] = ["vocab.json", "merges.txt"].map(|name| directory.join(name));
        if self.tokenizer.is_none() && vocabulary.is_file() && merges.is_file() {
            let tokenizer = tokenizer(directory, &vocabulary, &merges)?.to_string();
            let path: PathBuf = into.join(TOKENIZER);
            file::put(&path, |path| std::fs::write(path, &tokenizer))?;
            self.tokenizer = Some(path);
        }
        Ok(self)
    }
}

/// Builds a byte-level BPE tokenizer, as `GPT2Tokenizer` does.
fn tokenizer(directory: &Path, vocabulary: &Path, merges: &Path) -> Result<Value, HuggingFaceError> {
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
    let special = special_tokens(directory)?;
    let special = special.iter().filter_map(|content| {
        let id = tokens.get(content)?;
        Some(json!({ "id": id, "content": content, "single_word": false, "lstrip": false, "rstrip": false,
            "normalized": false, "special": true }))
    });
    let special: Vec<Value> = special.collect();
    let bytes =
        json!({ "type": "ByteLevel", "add_prefix_space": false, "trim_offsets": true, "use_regex": true });
    Ok(json!({
        "version": "1.0", "truncation": null, "padding": null, "added_tokens": special, "normalizer": null,
        "pre_tokenizer": bytes, "post_processor": bytes, "decoder": bytes,
        "model": { "type": "BPE", "dropout": null, "unk_token": null, "continuing_subword_prefix": "",
            "end_of_word_suffix": "", "fuse_unk": false, "byte_fallback": false, "vocab": tokens, "merges": pairs },
    }))
}

/// The special tokens in `tokenizer_config.json`, or GPT-2's if there is no such file.
fn special_tokens(directory: &Path) -> Result<Vec<String>, HuggingFaceError> {
    let path = directory.join("tokenizer_config.json");
    let config = if path.is_file() { read_json(&path, MAX_TOKENIZER_BYTES)? } else { Value::Null };
    let named = ["bos_token", "eos_token", "unk_token", "pad_token"].into_iter().filter_map(|name| {
        let token = config.get(name)?;
        token.as_str().or_else(|| token.get("content")?.as_str()).map(str::to_owned)
    });
    let mut named: Vec<String> = named.chain(["<|endoftext|>".to_owned()]).collect();
    named.sort();
    named.dedup();
    Ok(named)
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
        write("merges.txt", "a b c\n");
        let imported = Imported { shape, parameters: Vec::new(), tokenizer: None };
        let error = imported.with_vocabulary(folder.path(), into.path()).unwrap_err().to_string();
        assert!(error.contains("merges.txt") && error.contains("not a pair"), "{error}");
    }
}
