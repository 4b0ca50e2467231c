//! Imports a GPT-2 or Llama-style model from a folder that `transformers` or [`export`](super::export()) wrote.

use super::error::HuggingFaceError;
use super::{CONFIG, MappedModel, TOKENIZER, config, format};
use crate::model::{DecoderShape, Family, GptShape, LanguageShape, Shape};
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
    let model = MappedModel::of_folder(directory)?;
    let (shape, parameters) = (*model.shape(), model.parameters()?);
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
#[cfg(test)]
pub(crate) fn save_weights(path: &Path, shape: &Shape, parameters: &[f32]) -> Result<(), HuggingFaceError> {
    use super::{export::Precision, file::put, weights::write_file};

    let is_short = parameters.iter().all(|value| value.to_bits() & 0xffff == 0);
    let precision = if is_short { Precision::Bf16 } else { Precision::F32 };
    put(path, |path| write_file(path, &shape.tensors(), &|range| parameters[range].into(), precision, ""))
}

/// Reads the file of weights of a model of this shape.
///
/// # Errors
/// As [`import`], except that there is no configuration to check.
pub fn load_weights(path: &Path, shape: &Shape) -> Result<Vec<f32>, HuggingFaceError> {
    MappedModel::of_file(path, shape)?.parameters()
}

impl Imported {
    /// Sets the training sequence length, which determines activation memory. The model keeps all its positions.
    ///
    /// # Errors
    /// [`HuggingFaceError::Context`] if `context` is zero or exceeds the model's.
    pub fn with_context(self, context: usize) -> Result<Imported, HuggingFaceError> {
        Ok(Imported { shape: with_context(self.shape, context)?, ..self })
    }

    /// Extends the vocabulary to this size if it is smaller. New embeddings start at the mean of the others.
    #[must_use]
    pub fn with_tokens(self, vocabulary: usize) -> Imported {
        let shape = with_tokens(self.shape, vocabulary);
        if shape == self.shape {
            return self;
        }
        let mut parameters = vec![0.0; shape.parameter_count()];
        for (tensor, grown) in self.shape.tensors().iter().zip(shape.tensors()) {
            let values = &self.parameters[tensor.range()];
            let (old, new) = parameters[grown.range()].split_at_mut(values.len());
            old.copy_from_slice(values);
            if !new.is_empty() {
                fill_with_mean(new, values, tensor.shape[1]);
            }
        }
        Imported { shape, parameters, tokenizer: self.tokenizer }
    }
}

/// The shape of [`Imported::with_context`].
///
/// # Errors
/// [`HuggingFaceError::Context`] if `context` is zero or exceeds the model's.
pub fn with_context(shape: Shape, context: usize) -> Result<Shape, HuggingFaceError> {
    let Some(shape) = shape.language() else { return Ok(shape) };
    let longest = shape.family.longest_window();
    if !(1..=longest).contains(&context) {
        return Err(HuggingFaceError::Context { context, longest });
    }
    Ok(LanguageShape { window: context, ..shape }.into())
}

/// The shape of [`Imported::with_tokens`].
pub(super) fn with_tokens(shape: Shape, vocabulary: usize) -> Shape {
    let Some(mut language) = shape.language() else { return shape };
    let (Family::Gpt(GptShape { vocabulary: known, .. })
    | Family::Decoder(DecoderShape { vocabulary: known, .. })) = &mut language.family;
    if *known >= vocabulary {
        return shape;
    }
    *known = vocabulary;
    language.into()
}

/// Sets every row of `new` to the mean of the rows of `old`.
pub(super) fn fill_with_mean(new: &mut [f32], old: &[f32], width: usize) {
    let mut sums = vec![0.0; width];
    for row in old.chunks_exact(width) {
        sums.iter_mut().zip(row).for_each(|(sum, value)| *sum += f64::from(*value));
    }
    let mean = sums.iter().map(|sum| (sum / (old.len() / width) as f64) as f32);
    new.iter_mut().zip(mean.cycle()).for_each(|(value, mean)| *value = mean);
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
}
