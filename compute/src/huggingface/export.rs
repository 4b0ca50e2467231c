//! Exports a model as a folder that `transformers` loads as `GPT2LMHeadModel`, `LlamaForCausalLM` or a related class.

use super::companions::Companions;
use super::error::{HuggingFaceError, io_error};
use super::file::{put, remove};
use super::{CONFIG, MappedModel, TOKENIZER, config, fused, weights};
use crate::model::{Shape, Tensor, TrainedShape};
use std::fs;
use std::path::Path;

/// The size at which weights are split into several files. Some file systems and hosts reject larger ones.
const LARGEST_FILE: u64 = 5_000_000_000;

/// The data type of exported weights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Precision {
    /// f32, as in training.
    #[default]
    F32,
    /// bfloat16, rounded to nearest.
    Bf16,
}

impl Precision {
    /// The type's name in `transformers`.
    fn name(self) -> &'static str {
        match self {
            Precision::F32 => "float32",
            Precision::Bf16 => "bfloat16",
        }
    }

    /// Bytes of a number.
    pub(super) fn bytes(self) -> usize {
        match self {
            Precision::F32 => 4,
            Precision::Bf16 => 2,
        }
    }
}

/// The options of an export.
#[derive(Clone, Debug)]
pub struct ExportOptions<'a> {
    /// A file that becomes `tokenizer.json`.
    pub tokenizer: Option<&'a Path>,
    /// The model's token, generation and chat settings.
    pub companions: Companions,
    /// The data type of the weights.
    pub precision: Precision,
    /// The most bytes of weights per file. A larger tensor still goes into one file.
    pub largest_file: u64,
}

impl Default for ExportOptions<'_> {
    fn default() -> Self {
        ExportOptions {
            tokenizer: None,
            companions: Companions::default(),
            precision: Precision::default(),
            largest_file: LARGEST_FILE,
        }
    }
}

/// Writes `config.json`, `model.safetensors`, the tokenizer and the companion files to `directory`, which is created
/// if necessary.
///
/// Each file is written under a temporary name and then renamed. The weights come last, and are split into several
/// files with an index if they are large.
///
/// # Errors
/// Fails if this is not a language model, the parameters do not fit the shape or are not finite, or a file cannot be
/// written.
pub fn export(
    directory: &Path,
    shape: &Shape,
    parameters: &[f32],
    options: &ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    write_folder(directory, shape, parameters.len(), &|range| parameters[range].into(), options)
}

/// As [`export`], for a base model with the `parameters` that LoRA has trained merged in. It holds one tensor at a
/// time.
///
/// # Errors
/// As [`export`].
///
/// # Panics
/// If `parameters` has the wrong length.
pub fn export_merged(
    directory: &Path,
    trained: &TrainedShape,
    parameters: &[f32],
    base: &MappedModel,
    options: &ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    let read = |range| base.merged(range, trained, parameters).into();
    write_folder(directory, base.shape(), base.shape().parameter_count(), &read, options)
}

/// As [`export`], for a mapped `model` that gets this `shape`'s sequence length. It holds one tensor at a time, and takes bfloat16 if
/// that loses nothing.
///
/// # Errors
/// As [`export`].
pub fn export_mapped(
    directory: &Path,
    shape: &Shape,
    model: &MappedModel,
    mut options: ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    let is_short = shape.tensors().iter().try_fold(true, |all, tensor| Ok(all & model.fits_bf16(tensor)?))?;
    options.precision = if is_short { Precision::Bf16 } else { Precision::F32 };
    let read = |range| model.widened(range).into();
    write_folder(directory, shape, model.shape().parameter_count(), &read, &options)
}

/// Exports a model from `count` parameters, which `read` gives tensor by tensor.
fn write_folder(
    directory: &Path,
    shape: &Shape,
    count: usize,
    read: &weights::Source<'_>,
    options: &ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    shape.check().map_err(|error| HuggingFaceError::Shape { path: directory.into(), error })?;
    let mut config = config::to_json(shape).ok_or(HuggingFaceError::Kind(shape.name()))?;
    config["torch_dtype"] = options.precision.name().into();
    options.companions.complete(&mut config);
    let expected = shape.parameter_count();
    if count != expected {
        return Err(HuggingFaceError::ParameterCount { expected, got: count });
    }
    let mut tensors = shape.tensors();
    if options.companions.has_model_type(fused::MODEL_TYPE) || config["model_type"] == fused::MODEL_TYPE {
        config::make_phi3(&mut config);
        tensors = fused::tensors(tensors);
    }
    let broken = |tensor: &&Tensor| !read(tensor.range()).iter().all(|value| value.is_finite());
    if let Some(tensor) = tensors.iter().find(broken) {
        return Err(HuggingFaceError::NonFinite { path: directory.into(), name: tensor.name.clone() });
    }
    fs::create_dir_all(directory).map_err(|error| io_error(directory, error))?;
    put_tokenizer(&directory.join(TOKENIZER), options.tokenizer)?;
    options.companions.write(directory)?;
    let text = format!("{config:#}\n");
    put(&directory.join(CONFIG), |path| fs::write(path, &text))?;
    weights::write(directory, &tensors, read, options.precision, options.largest_file)
}

/// Copies the tokenizer, or removes a stale one from an earlier export.
pub(super) fn put_tokenizer(into: &Path, tokenizer: Option<&Path>) -> Result<(), HuggingFaceError> {
    match tokenizer {
        Some(tokenizer) if !tokenizer.is_file() => Err(HuggingFaceError::Missing { path: tokenizer.into() }),
        Some(tokenizer) => put(into, |path| fs::copy(tokenizer, path).map(|_| ())),
        None => remove(into),
    }
}
