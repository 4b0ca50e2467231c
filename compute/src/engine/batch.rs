//! A batch of token sequences or table rows, and its validation.

use super::EngineError;
use super::flags::{TOKEN, is_learned};
use crate::data::Gathered;
use crate::model::Shape;
use std::ops::Range;

/// Some samples, row-major, of the kind that the model trains on.
#[derive(Clone, Copy, Debug)]
pub enum Batch<'a> {
    /// Token sequences (N, T + 1), whose first T tokens predict the last T. A token with its highest bit set is masked
    /// out of the loss. A token with bit 30 set begins a packed sequence: it has position 0, it is not predicted, and
    /// no attention reaches across it.
    Tokens(&'a [u32]),
    /// Rows of a table.
    Rows {
        /// (N, inputs)
        features: &'a [f32],
        /// (N): classes, or the bits of f32 values.
        labels: &'a [u32],
    },
}

impl From<Batch<'_>> for Gathered {
    fn from(batch: Batch<'_>) -> Gathered {
        match batch {
            Batch::Tokens(tokens) => Gathered::Tokens(tokens.to_vec()),
            Batch::Rows { features, labels } => {
                Gathered::Rows { features: features.to_vec(), labels: labels.to_vec() }
            }
        }
    }
}

impl<'a> Batch<'a> {
    /// The given range of its `all` samples.
    pub(crate) fn part(self, samples: Range<usize>, all: usize) -> Batch<'a> {
        let places = |len: usize| samples.start * (len / all)..samples.end * (len / all);
        match self {
            Batch::Tokens(tokens) => Batch::Tokens(&tokens[places(tokens.len())]),
            Batch::Rows { features, labels } => {
                Batch::Rows { features: &features[places(features.len())], labels: &labels[samples] }
            }
        }
    }

    /// The number of predictions that its mean loss is taken over, at least 1.
    pub(crate) fn predictions(self, shape: &Shape) -> usize {
        self.learned(shape).max(1)
    }

    /// The number of tokens or rows that its loss covers.
    pub(crate) fn learned(self, shape: &Shape) -> usize {
        match (self, shape.text()) {
            (Batch::Tokens(tokens), Some(text)) => {
                let targets = tokens.chunks_exact(text.context + 1).flat_map(|row| &row[1..]);
                targets.filter(|target| is_learned(**target)).count()
            }
            (Batch::Tokens(tokens), None) => tokens.len(),
            (Batch::Rows { labels, .. }, _) => labels.len(),
        }
    }

    /// Checks that the batch fits a model of this shape, and returns its number of samples.
    pub(crate) fn check(self, shape: &Shape) -> Result<usize, EngineError> {
        match (self, shape.text(), shape.rows()) {
            (Batch::Tokens(tokens), Some(text), _) => {
                check(tokens, text.vocabulary, TOKEN)?;
                let row = text.context + 1;
                if !tokens.len().is_multiple_of(row) {
                    let expected = format!("a multiple of {row}");
                    return Err(EngineError::TokenCount { expected, got: tokens.len() });
                }
                Ok(tokens.len() / row)
            }
            (Batch::Rows { features, labels }, _, Some(rows)) => {
                if labels.len().checked_mul(rows.inputs) != Some(features.len()) {
                    let (labels, inputs, features) = (labels.len(), rows.inputs, features.len());
                    return Err(EngineError::RowCount { labels, inputs, features });
                }
                let is_known = |label: &u32| match rows.is_of_values() {
                    true => f32::from_bits(*label).is_finite(),
                    false => (*label as usize) < rows.classes,
                };
                match labels.iter().position(|label| !is_known(label)) {
                    None => Ok(labels.len()),
                    Some(row) => Err(EngineError::Label { label: labels[row], row, classes: rows.classes }),
                }
            }
            _ => Err(EngineError::Kind { model: shape.name() }),
        }
    }
}

/// Refuses tokens outside of the vocabulary.
pub(crate) fn check_tokens(tokens: &[u32], vocabulary: usize) -> Result<(), EngineError> {
    check(tokens, vocabulary, u32::MAX)
}

fn check(tokens: &[u32], vocabulary: usize, bits: u32) -> Result<(), EngineError> {
    match tokens.iter().position(|token| (*token & bits) as usize >= vocabulary) {
        None => Ok(()),
        Some(position) => Err(EngineError::Token { token: tokens[position], position, vocabulary }),
    }
}
