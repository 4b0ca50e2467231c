//! Bounds how much a tokenizer can expand a text. The growth of its steps multiplies, so a kilobyte of configuration
//! could otherwise exhaust the memory.

use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::Value;

/// The largest allowed growth factor. Real tokenizers stay below it: a space becomes three bytes, a byte becomes two,
/// and SentencePiece maps one letter to 33 bytes.
const MOST: f64 = 160.0;

/// The parts of a `tokenizer.json` that rewrite texts.
#[derive(Deserialize)]
struct Steps {
    #[serde(default)]
    normalizer: Value,
    #[serde(default)]
    pre_tokenizer: Value,
    #[serde(default)]
    decoder: Value,
}

/// Rejects a `tokenizer.json` whose steps could expand a text too much.
pub(super) fn check(bytes: &[u8]) -> Result<(), String> {
    let steps: Steps = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let times = (growth(&steps.normalizer) * growth(&steps.pre_tokenizer)).max(growth(&steps.decoder));
    if times <= MOST {
        return Ok(());
    }
    Err(format!("it could make a text {times:.0} times as long, but the limit is {MOST} times"))
}

/// The most bytes that a step can make of one byte. The library identifies a step without a type by its fields.
fn growth(step: &Value) -> f64 {
    let bytes = |name: &str| step[name].as_str().map_or(0.0, |text| text.len() as f64);
    let lists = ["normalizers", "pretokenizers", "decoders"].map(|name| step[name].as_array());
    let steps: f64 = lists.into_iter().flatten().flatten().map(growth).product();
    let replaced = match step["pattern"]["String"].as_str() {
        // A regular expression or an empty pattern can match between any two bytes.
        None | Some("") => 1.0 + bytes("content"),
        Some(text) => (bytes("content") / text.len() as f64).max(1.0),
    };
    // Unicode's worst cases: a 3-byte letter becomes 18 letters of 33 bytes in total, and a 2-byte letter becomes 6
    // bytes.
    let normal_form = match step["type"].as_str() {
        Some("NFKC" | "NFKD") => 11.0,
        Some("NFC" | "NFD") => 3.0,
        _ => 1.0,
    };
    let mapped = step["precompiled_charsmap"].as_str().map_or(1.0, longest);
    let of_bytes = if step["type"] == "ByteLevel" || !step["trim_offsets"].is_null() { 2.0 } else { 1.0 };
    steps * replaced * normal_form * mapped * (1.0 + bytes("prepend")) * of_bytes
}

/// The length of the longest replacement in a SentencePiece character map, whose zero-terminated replacements follow
/// its trie. It is unbounded if the trie claims to be longer than the map, because the library would allocate that
/// much.
fn longest(map: &str) -> f64 {
    let map = BASE64.decode(map.as_bytes()).unwrap_or_default();
    let tree = map.first_chunk().map_or(0, |size| u32::from_le_bytes(*size) as usize);
    let Some(texts) = map.get(4 + tree..) else { return f64::INFINITY };
    texts.split(|byte| *byte == 0).map(<[u8]>::len).max().unwrap_or(0).max(1) as f64
}
