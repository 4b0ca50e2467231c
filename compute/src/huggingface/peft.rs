//! Exports LoRA adapters in PEFT's folder format.

use super::error::{HuggingFaceError, io_error};
use super::export::ExportOptions;
use super::file::put;
use super::weights::write_named;
use super::{TOKENIZER, export::put_tokenizer};
use crate::model::{Family, Shape};
use serde_json::json;
use std::fs;
use std::path::Path;

const CONFIG: &str = "adapter_config.json";
const WEIGHTS: &str = "adapter_model.safetensors";
/// PEFT's prefix before the model's tensor names.
const PREFIX: &str = "base_model.model.";

/// Whether this is the name of a file in a PEFT folder.
pub(super) fn is_one(name: &str) -> bool {
    name == CONFIG || name == WEIGHTS
}

/// Writes a model's LoRA adapters. `base` is the base model's name on a hub, or its folder.
///
/// # Errors
/// Fails if the model has no adapters, the number of parameters is wrong, or a file cannot be written.
pub fn export_adapters(
    directory: &Path,
    shape: &Shape,
    parameters: &[f32],
    base: &str,
    options: &ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    let language = shape.language().and_then(|language| Some((language, language.adapters?)));
    let (language, adapters) = language.ok_or(HuggingFaceError::NoAdapters)?;
    let expected = shape.parameter_count();
    if parameters.len() != expected {
        return Err(HuggingFaceError::ParameterCount { expected, got: parameters.len() });
    }
    let is_gpt = matches!(language.family, Family::Gpt(_));
    let config = json!({
        "peft_type": "LORA",
        "task_type": "CAUSAL_LM",
        "base_model_name_or_path": base,
        "r": adapters.rank,
        "lora_alpha": adapters.alpha,
        "lora_dropout": 0.0,
        "target_modules": language.family.matrix_names(),
        "fan_in_fan_out": is_gpt,
        "bias": "none",
        "modules_to_save": null,
        "inference_mode": true,
    });
    fs::create_dir_all(directory).map_err(|error| io_error(directory, error))?;
    put_tokenizer(&directory.join(TOKENIZER), options.tokenizer)?;
    options.companions.write(directory)?;
    put(&directory.join(CONFIG), |path| fs::write(path, format!("{config:#}\n")))?;
    put(&directory.join(WEIGHTS), |path| {
        write_named(path, &shape.tensors(), parameters, options.precision, PREFIX)
    })
}
