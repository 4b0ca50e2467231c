//! Imports a GPT-2 or Llama-style model from a folder that `transformers` or [`export`](super::export()) wrote.

use super::error::HuggingFaceError;
use super::export::Precision;
use super::file::put;
use super::weights::{WeightFiles, Weights, write_file};
use super::{CONFIG, TOKENIZER, config, format, fused, names_of};
use crate::model::{DecoderShape, Family, GptShape, LanguageShape, Shape, Tensor};
use safetensors::tensor::{Dtype, TensorView};
use std::path::{Path, PathBuf};

/// A model from a folder.
#[derive(Clone, Debug, PartialEq)]
pub struct Imported {
    /// Its shape, from the configuration: a language model's.
    pub shape: Shape,
    /// Its parameters, in the engine's order.
    pub parameters: Vec<f32>,
    /// The folder's `tokenizer.json`, if it has one; not read yet.
    pub tokenizer: Option<PathBuf>,
}

/// Reads `config.json` and the safetensors files of `directory`, following `model.safetensors.index.json` if there is
/// one.
///
/// Tensor names may lack the prefix `transformer.` or `model.`. Attention masks and a tied `lm_head.weight` are
/// skipped, and f16 and bf16 are widened to f32.
///
/// # Errors
/// Fails if a file is missing, truncated, too large or malformed, the model is unsupported, or a tensor is missing,
/// not finite, or of the wrong shape or type. The error names the file and the tensor.
pub fn import(directory: &Path) -> Result<Imported, HuggingFaceError> {
    let shape = read_shape(directory)?;
    let files = WeightFiles::open(directory)?;
    let parameters = read_weights(&files, &shape)?;
    let tokenizer = Some(directory.join(TOKENIZER)).filter(|path| path.is_file());
    Ok(Imported { shape, parameters, tokenizer })
}

/// Reads only the shape of the model in `directory`, without touching its weights.
///
/// # Errors
/// Fails if the configuration is missing or invalid, or the model or its format is unsupported.
pub fn read_shape(directory: &Path) -> Result<Shape, HuggingFaceError> {
    format::check_files(directory)?;
    config::read(&directory.join(CONFIG))
}

/// Writes a language model's parameters as one file, in 16 bits if that loses nothing.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save_weights(path: &Path, shape: &Shape, parameters: &[f32]) -> Result<(), HuggingFaceError> {
    let is_short = parameters.iter().all(|value| value.to_bits() & 0xffff == 0);
    let precision = if is_short { Precision::Bf16 } else { Precision::F32 };
    put(path, |path| write_file(path, &shape.tensors(), parameters, precision))
}

/// Reads a file that [`save_weights`] wrote for a model of this shape.
///
/// # Errors
/// As [`import`], except that there is no configuration to check.
pub fn load_weights(path: &Path, shape: &Shape) -> Result<Vec<f32>, HuggingFaceError> {
    read_weights(&WeightFiles::of_file(path)?, shape)
}

impl Imported {
    /// Sets the training sequence length, which determines activation memory. The model keeps all its positions.
    ///
    /// # Errors
    /// [`HuggingFaceError::Context`] if `context` is zero or exceeds the model's.
    pub fn with_context(self, context: usize) -> Result<Imported, HuggingFaceError> {
        let Some(shape) = self.shape.language() else { return Ok(self) };
        let longest = shape.family.longest_window();
        if !(1..=longest).contains(&context) {
            return Err(HuggingFaceError::Context { context, longest });
        }
        Ok(Imported { shape: LanguageShape { window: context, ..shape }.into(), ..self })
    }

    /// Extends the vocabulary to this size if it is smaller. New embeddings start at the mean of the others.
    #[must_use]
    pub fn with_tokens(self, vocabulary: usize) -> Imported {
        let Some(mut language) = self.shape.language() else { return self };
        let (Family::Gpt(GptShape { vocabulary: known, .. })
        | Family::Decoder(DecoderShape { vocabulary: known, .. })) = &mut language.family;
        if *known >= vocabulary {
            return self;
        }
        *known = vocabulary;
        let shape = Shape::from(language);
        let mut parameters = vec![0.0; shape.parameter_count()];
        for (tensor, grown) in self.shape.tensors().iter().zip(shape.tensors()) {
            let values = &self.parameters[tensor.range()];
            let (old, new) = parameters[grown.range()].split_at_mut(values.len());
            old.copy_from_slice(values);
            if !new.is_empty() {
                let (rows, width) = (tensor.shape[0], tensor.shape[1]);
                let column = |at: usize| values.iter().skip(at).step_by(width).map(|one| f64::from(*one));
                let mean: Vec<f32> =
                    (0..width).map(|at| (column(at).sum::<f64>() / rows as f64) as f32).collect();
                new.chunks_mut(width).for_each(|row| row.copy_from_slice(&mean));
            }
        }
        Imported { shape, parameters, tokenizer: self.tokenizer }
    }
}

fn read_weights(files: &WeightFiles, shape: &Shape) -> Result<Vec<f32>, HuggingFaceError> {
    let weights = files.parse()?;
    let is_fused = names_of("model.layers.0.self_attn.qkv_proj.weight")
        .iter()
        .any(|name| weights.tensor(name).is_some());
    let tensors = if is_fused { fused::tensors(shape.tensors()) } else { shape.tensors() };
    // Everything is checked before anything is allocated.
    let found = tensors.iter().map(|tensor| find(&weights, tensor, &files.path));
    let views: Vec<(&Path, TensorView<'_>)> = found.collect::<Result<_, _>>()?;
    if tensors.iter().all(|tensor| tensor.name != HEAD) {
        check_head(&weights, &tensors[0], &views[0].1)?;
    }
    let mut parameters = vec![0.0; shape.parameter_count()];
    for (tensor, (path, view)) in tensors.iter().zip(views) {
        let into = &mut parameters[tensor.range()];
        widen(&view, into);
        if !into.iter().all(|value| value.is_finite()) {
            return Err(HuggingFaceError::NonFinite { path: path.into(), name: tensor.name.clone() });
        }
    }
    Ok(parameters)
}

/// Finds a tensor under either of its names, and checks its shape and type. The error for a missing tensor names
/// `path`.
fn find<'a>(
    weights: &Weights<'a>,
    tensor: &Tensor,
    path: &Path,
) -> Result<(&'a Path, TensorView<'a>), HuggingFaceError> {
    let name = tensor.name.clone();
    let found = names_of(&name).iter().find_map(|name| weights.tensor(name));
    let Some((path, view)) = found else {
        return Err(HuggingFaceError::TensorMissing { path: path.into(), name });
    };
    if view.shape() != tensor.shape {
        let (expected, found) = (tensor.shape.clone(), view.shape().to_vec());
        return Err(HuggingFaceError::TensorShape { path: path.into(), name, expected, found });
    }
    match view.dtype() {
        Dtype::F32 | Dtype::F16 | Dtype::BF16 => Ok((path, view)),
        other => Err(HuggingFaceError::TensorType { path: path.into(), name, found: format!("{other:?}") }),
    }
}

/// The name of an untied output head in both families.
const HEAD: &str = "lm_head.weight";

/// If the head is tied, a head in the file must equal the token embedding.
fn check_head(
    weights: &Weights<'_>,
    tensor: &Tensor,
    table: &TensorView<'_>,
) -> Result<(), HuggingFaceError> {
    match weights.tensor(HEAD) {
        Some((path, head)) if head.data() != table.data() => Err(HuggingFaceError::Unsupported {
            path: path.into(),
            field: HEAD,
            found: format!("different from {}", tensor.name),
            supported: "a tied head".into(),
        }),
        _ => Ok(()),
    }
}

/// Converts a checked view's bytes; `into` has as many values.
fn widen(view: &TensorView<'_>, into: &mut [f32]) {
    match view.dtype() {
        Dtype::F16 => copy(view.data(), into, |bytes| half(u16::from_le_bytes(bytes))),
        Dtype::BF16 => copy(view.data(), into, |[low, high]| f32::from_le_bytes([0, 0, low, high])),
        _ => copy(view.data(), into, f32::from_le_bytes),
    }
}

fn copy<const N: usize>(bytes: &[u8], into: &mut [f32], convert: impl Fn([u8; N]) -> f32) {
    for (into, bytes) in into.iter_mut().zip(bytes.as_chunks::<N>().0) {
        *into = convert(*bytes);
    }
}

/// An IEEE half-precision number, exactly.
fn half(bits: u16) -> f32 {
    let sign = u32::from(bits >> 15) << 31;
    let exponent = u32::from(bits >> 10 & 0x1f);
    let fraction = u32::from(bits & 0x3ff);
    match exponent {
        // Zero and subnormal: the fraction counts units of 2^-24.
        0 => f32::from_bits((fraction as f32 / 16_777_216.0).to_bits() | sign),
        0x1f => f32::from_bits(sign | 0x7f80_0000 | fraction << 13),
        _ => f32::from_bits(sign | (exponent + 112) << 23 | fraction << 13),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::LlamaShape;

    #[test]
    fn tokens_that_were_added_begin_as_the_mean_of_the_others() {
        let gpt = GptShape { layers: 1, heads: 1, width: 2, context: 3, vocabulary: 4 };
        let llama = LlamaShape {
            layers: 1,
            heads: 1,
            kv_heads: 1,
            width: 2,
            hidden: 3,
            context: 3,
            vocabulary: 4,
            theta: 10_000,
            epsilon: 10_000,
            tied: false,
        };
        for (shape, tables) in [(Shape::Gpt(gpt), 1), (Shape::Llama(llama), 2)] {
            let parameters: Vec<f32> = (0..shape.parameter_count()).map(|value| value as f32).collect();
            let model = Imported { shape, parameters, tokenizer: None };
            let grown = model.clone().with_tokens(6);
            assert_eq!(grown.shape.text().unwrap().vocabulary, 6);
            assert_eq!(grown.parameters.len(), model.parameters.len() + tables * 4);
            let mut found = 0;
            for (old, new) in shape.tensors().iter().zip(grown.shape.tensors()) {
                let (before, after) = (&model.parameters[old.range()], &grown.parameters[new.range()]);
                assert_eq!(before, &after[..before.len()], "{}", old.name);
                if let [one, two, three, four] = after[before.len()..] {
                    // Rows of a, a + 1 from a on, of four tokens.
                    assert_eq!([one, two, three, four], [3.0, 4.0, 3.0, 4.0].map(|value| before[0] + value));
                    found += 1;
                }
            }
            assert_eq!((found, model.clone().with_tokens(3)), (tables, model));
        }
    }

    #[test]
    fn halves_are_widened_exactly() {
        for (bits, value) in
            [(0x3c00, 1.0), (0xc000, -2.0), (0x7bff, 65_504.0), (0x0001, 5.960_464_5e-8), (0x8000, -0.0)]
        {
            assert_eq!(half(bits).to_bits(), f32::to_bits(value), "{bits:#x}");
        }
        assert_eq!(half(0x03ff), 1023.0 / 16_777_216.0);
        assert_eq!(half(0x7c00), f32::INFINITY);
        assert!(half(0x7e00).is_nan());
    }
}
