//! Imports and exports Hugging Face model folders: `config.json`, safetensors weights, the tokenizer and its settings.

mod base;
mod chat;
mod companions;
mod config;
mod encoding;
mod error;
mod export;
mod file;
mod format;
mod fused;
mod import;
mod mapped;
mod peft;
mod peft_import;
mod pipeline;
mod untrained;
mod vocabulary;
mod weights;

pub use chat::ChatTemplate;
pub use chat::{Findings, Omission, Rendered};
pub use companions::Companions;
pub use companions::{is_licence, is_vocabulary};
pub use config::to_json as config_json;
pub use config::{USUAL_WINDOW, family_name};
pub use encoding::Quantization;
pub(crate) use encoding::{BLOCK, LEVELS, Packing};
pub use error::HuggingFaceError;
pub use export::{ExportOptions, Precision, export};
pub use export::{export_mapped, export_merged};
pub use format::unsupported_format;
#[cfg(test)]
pub(crate) use import::save_weights;
pub use import::with_context;
pub use import::{Imported, import, load_weights, read_shape};
pub use mapped::MappedModel;
pub use peft::export_adapters;
pub use peft_import::PeftAdapter;
pub use pipeline::as_in_transformers;
pub use vocabulary::find_tokenizer;
pub use weights::listed_weights;

/// Names of the files of a folder.
const CONFIG: &str = "config.json";
const TOKENIZER: &str = "tokenizer.json";
/// The size limit of a configuration file.
const CONFIG_BYTES: u64 = 1 << 20;
/// The suffix of a file that is being written.
const TEMPORARY: &str = ".tmp";

/// Whether [`export()`] or [`export_adapters`] writes a file of this name, including their temporary files. A licence
/// does not count, because they never replace one.
pub fn is_exported(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY).unwrap_or(name);
    [CONFIG, TOKENIZER].contains(&name)
        || companions::is_one(name)
        || is_vocabulary(name)
        || weights::is_of_weights(name)
        || peft::is_one(name)
}

/// A tensor's names in `transformers`: in a model with its head, and in one without. Our GPT-2 names have no prefix.
fn names_of(tensor: &str) -> [String; 2] {
    match tensor.strip_prefix("model.") {
        Some(bare) => [tensor.into(), bare.into()],
        None if tensor.starts_with("lm_head.") => [tensor.into(), tensor.into()],
        None => [format!("transformer.{tensor}"), tensor.into()],
    }
}
