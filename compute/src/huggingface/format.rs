//! Recognizes model formats that cannot be trained, so that the error can name them.

use super::CONFIG;
use super::error::HuggingFaceError;
use serde_json::Value;
use std::path::Path;

const ADVICE: &str =
    "use the original model, whose folder has config.json and safetensors in F32, F16 or BF16";

/// Says why a model with these file names cannot be imported, if it is in another known format.
#[must_use]
pub fn unsupported_format(names: &[String]) -> Option<String> {
    let has = |end: &str| names.iter().any(|name| name.ends_with(end));
    let has_config = names.iter().any(|name| name == CONFIG);
    if has_config && has(".safetensors") {
        None
    } else if has(".gguf") {
        Some(format!("this is a GGUF checkpoint, which is a format for inference; {ADVICE}"))
    } else if has("adapter_config.json") && !has_config {
        Some("this is a PEFT adapter, not a whole model; merge it into its base model first".into())
    } else if has("pytorch_model.bin") || has("pytorch_model.bin.index.json") {
        let advice = "convert them to safetensors with `save_pretrained` of transformers";
        Some(format!("the weights are in PyTorch's pickle format, which is not read; {advice}"))
    } else {
        None
    }
}

/// Rejects a file or folder in a format that [`unsupported_format`] knows.
pub(super) fn check_files(path: &Path) -> Result<(), HuggingFaceError> {
    let names: Vec<String> = match std::fs::read_dir(path) {
        Ok(entries) => {
            entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
        }
        Err(_) => path.is_file().then(|| path.to_string_lossy().into_owned()).into_iter().collect(),
    };
    unsupported_format(&names)
        .map_or(Ok(()), |reason| Err(HuggingFaceError::Config { path: path.into(), reason }))
}

/// Rejects the configuration of a quantized checkpoint.
pub(super) fn check_config(path: &Path, config: &Value) -> Result<(), HuggingFaceError> {
    let fields = ["quantization_config", "quantization"];
    let Some(settings) = fields.iter().find_map(|field| config.get(field)?.as_object()) else {
        return Ok(());
    };
    let method = settings.get("quant_method").and_then(Value::as_str);
    // The Python package widens these while it loads them.
    if let Some(found @ ("fp8" | "mxfp4")) = method {
        let (field, supported) = ("quant_method", "unquantized checkpoints".into());
        return Err(HuggingFaceError::Unsupported {
            path: path.into(),
            field,
            found: found.into(),
            supported,
        });
    }
    let method = method.map(|method| format!(" ({method:.40})")).unwrap_or_default();
    let reason = format!(
        "this is a quantized checkpoint{method}, which cannot be trained; {ADVICE}. `--lora --base-bits 4` quantizes that for training"
    );
    Err(HuggingFaceError::Config { path: path.into(), reason })
}
