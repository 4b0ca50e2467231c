//! Gives a `tokenizer.json` the behaviour that it has after `AutoTokenizer.from_pretrained` of `transformers` 5.
//!
//! That library adds the tokens that `tokenizer_config.json` lists. Some of its tokenizer classes also take only the vocabulary
//! from the file, and replace the steps before it with their own.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::error::{HuggingFaceError, read_json};
use super::vocabulary::{added_tokens, named_tokens, optional_json};
use super::{CONFIG, Companions, file};
use crate::data::MAX_TOKENIZER_BYTES;

const QWEN_WORDS: &str = r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+";
/// The class that follows the file, under its names without "Fast".
const PLAIN: [&str; 2] = ["PreTrainedTokenizer", "TokenizersBackend"];

/// The `tokenizer` as `transformers` loads it with the `companions` of the `model`'s folder, and warnings about what may still differ.
/// If that is not the file itself, it is written to the folder `into`.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub fn as_in_transformers(
    tokenizer: &Path,
    model: &Path,
    companions: &Companions,
    into: &Path,
) -> Result<(PathBuf, Vec<String>), HuggingFaceError> {
    let (settings, mut warnings) = (companions.tokenizer_settings(), Vec::new());
    // An invalid file gets its error when it is loaded.
    let Some(mut all) = read_json(tokenizer, MAX_TOKENIZER_BYTES).ok().filter(|all| all["model"].is_object())
    else {
        return Ok((tokenizer.into(), warnings));
    };
    let config = optional_json(model, CONFIG)?;
    let class = class_of(&config, &settings, &all);
    let steps = steps_of(class, &settings).filter(|_| all["model"]["merges"].is_array());
    // `transformers` 5 writes a `backend`, and the file as it has loaded it.
    if (steps.is_none() && !PLAIN.contains(&class) && settings["backend"].is_null())
        || settings["split_special_tokens"] == true
    {
        warnings.push(format!(
            "warning: tokenizer.json is used as it is, but transformers may give other tokens with this {class:.40} and its \
             settings; to rule that out, save the tokenizer with `save_pretrained` of transformers 5"
        ));
    }
    let mut own = all["added_tokens"].as_array().cloned().unwrap_or_default();
    own.sort_by_key(|token| token["id"].as_u64());
    let is_listed = settings["added_tokens_decoder"].is_object();
    let older = if is_listed {
        Value::Null
    } else {
        optional_json(tokenizer.parent().unwrap_or(model), "added_tokens.json")?
    };
    let added = added_tokens(&own, &settings, &older, |token| all["model"]["vocab"][token].as_u64());
    let is_used = |token: &str| {
        settings["eos_token"] == token
            || companions.chat_template().is_some_and(|template| template.contains(token))
    };
    if let Some(token) = named_tokens(&settings)
        .find(|token| is_used(token) && added.iter().all(|one| one["content"] != *token))
    {
        let reason = format!(
            "transformers makes one new token of {token:?}, but this file splits it into several; add it there"
        );
        return Err(HuggingFaceError::Config { path: tokenizer.into(), reason });
    }
    let mut differs = added != own;
    all["added_tokens"] = added.into();
    if let Some(steps) = steps.filter(|steps| !has_steps(&all, steps)) {
        ["normalizer", "pre_tokenizer", "decoder"].iter().for_each(|name| all[name] = steps[name].clone());
        ["byte_fallback", "ignore_merges"]
            .iter()
            .for_each(|name| all["model"][name] = (steps[name] == true).into());
        differs = true;
    }
    if !differs {
        return Ok((tokenizer.into(), warnings));
    }
    let path = into.join("tokenizer-as-loaded.json");
    file::put(&path, |path| std::fs::write(path, all.to_string()))?;
    Ok((path, warnings))
}

/// The class that `AutoTokenizer` chooses, without "Fast". For some families it overrides the settings.
fn class_of<'a>(config: &'a Value, settings: &'a Value, all: &Value) -> &'a str {
    let named = settings["tokenizer_class"].as_str().or(config["tokenizer_class"].as_str());
    let has_bytes =
        || ["pre_tokenizer", "decoder"].iter().any(|step| all[step].to_string().contains("\"ByteLevel\""));
    match (config["model_type"].as_str().unwrap_or_default(), named.map(|name| name.trim_end_matches("Fast")))
    {
        ("mistral" | "phi3", _) => PLAIN[0],
        ("qwen2", _) | ("qwen3", None) => "Qwen2Tokenizer",
        (_, Some("LlamaTokenizer")) if has_bytes() => PLAIN[0],
        (_, Some(named)) => named,
        ("gpt2", None) => "GPT2Tokenizer",
        (_, None) => PLAIN[0],
    }
}

/// The fields of a `tokenizer.json` that a class replaces.
fn steps_of(class: &str, settings: &Value) -> Option<Value> {
    let prefix = settings["add_prefix_space"].as_bool();
    let bytes = |splits: bool| json!({ "type": "ByteLevel", "add_prefix_space": prefix == Some(true), "trim_offsets": true, "use_regex": splits });
    Some(match class {
        "GPT2Tokenizer" => json!({ "pre_tokenizer": bytes(true), "decoder": bytes(true) }),
        "Qwen2Tokenizer" => {
            let words = json!({ "type": "Split", "pattern": { "Regex": QWEN_WORDS }, "behavior": "Isolated", "invert": false });
            let both = json!({ "type": "Sequence", "pretokenizers": [words, bytes(false)] });
            json!({ "normalizer": { "type": "NFC" }, "pre_tokenizer": both, "decoder": bytes(true) })
        }
        "LlamaTokenizer" => {
            let scheme = match prefix {
                Some(false) => "never",
                _ if settings["legacy"] == true => "always",
                _ => "first",
            };
            let spaces = json!({ "type": "Replace", "pattern": { "String": "▁" }, "content": " " });
            let mut decoders = vec![spaces, json!({ "type": "ByteFallback" }), json!({ "type": "Fuse" })];
            decoders.extend(
                (scheme != "never")
                    .then(|| json!({ "type": "Strip", "content": " ", "start": 1, "stop": 0 })),
            );
            json!({
                "pre_tokenizer": { "type": "Metaspace", "replacement": "▁", "prepend_scheme": scheme, "split": false },
                "decoder": { "type": "Sequence", "decoders": decoders },
                "byte_fallback": true,
            })
        }
        _ => return None,
    })
}

/// Whether a tokenizer gives the same tokens as it would with these steps.
fn has_steps(all: &Value, steps: &Value) -> bool {
    ["normalizer", "pre_tokenizer"].iter().all(|name| is_alike(&all[name], &steps[name]))
        && ["byte_fallback", "ignore_merges"]
            .iter()
            .all(|name| (all["model"][name] == true) == (steps[name] == true))
}

fn is_alike(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, value)| match name.as_str() {
            "trim_offsets" => true,
            "use_regex" => (found[name] != false) == (*value == true),
            _ => is_alike(&found[name], value),
        }),
        (Value::Array(found), Value::Array(wanted)) => {
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(one, other)| is_alike(one, other))
        }
        _ => found == wanted,
    }
}
