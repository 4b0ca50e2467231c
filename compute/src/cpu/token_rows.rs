//! The trained additions to some rows of a frozen embedding or head.

use super::activations::part;
use super::adapters;
use super::matmul::Matrix;
use super::reduce::add;
use crate::model::{TokenLayout, TrainedShape};
use std::ops::Range;

/// The additions (N, C) to the rows of N tokens.
#[derive(Clone, Copy)]
pub(crate) struct TokenRows<'a> {
    pub layout: &'a TokenLayout,
    pub values: &'a [f32],
    /// C
    pub width: usize,
}

impl<'a> TokenRows<'a> {
    /// Adds to `embedded` (R, C), the frozen embeddings of `tokens` (R).
    pub(crate) fn embed(self, tokens: &[u32], embedded: &mut [f32]) {
        for (token, embedded) in tokens.iter().zip(embedded.chunks_exact_mut(self.width)) {
            if let Some(row) = self.layout.row_of(*token as usize) {
                add(embedded, &self.values[part(row, self.width)]);
            }
        }
    }

    /// Each range of tokens, with the offset of its additions and those as a matrix.
    pub(super) fn ranges(self) -> impl Iterator<Item = (&'a Range<usize>, usize, Matrix<'a>)> {
        let mut end = 0;
        self.layout.tokens.iter().map(move |tokens| {
            let start = end;
            end += tokens.len() * self.width;
            (tokens, start, Matrix::new(&self.values[start..end], tokens.len(), self.width, self.width))
        })
    }
}

impl TrainedShape {
    /// Merges the trained `parameters` into the frozen `model`, and returns the parameters of an equivalent model
    /// without LoRA.
    ///
    /// # Panics
    /// If this is not a language model, or either slice has the wrong length.
    #[must_use]
    pub fn merged(&self, mut model: Vec<f32>, parameters: &[f32]) -> Vec<f32> {
        let language = self.shape().language().expect("only a language model has LoRA adapters");
        assert_eq!(model.len(), language.family.parameter_count(), "the number of frozen parameters");
        self.merge_into(0, &mut model, parameters);
        model
    }

    /// As [`TrainedShape::merged`] for some whole tensors or token rows of the model, which begin at `start`.
    pub(crate) fn merge_into(&self, start: usize, values: &mut [f32], parameters: &[f32]) {
        assert_eq!(parameters.len(), self.parameter_count(), "the number of trained parameters");
        let Some(language) = self.shape().language() else { return };
        adapters::merge_into(&language, start, values, parameters);
        let Some(layout) = self.token_layout() else { return };
        let (width, [embedding, head]) = (language.family.width(), language.family.token_tables());
        let head = (head != embedding).then_some((head, &layout.head));
        for (table, rows) in [(embedding, &layout.embedding)].into_iter().chain(head) {
            for (token, row) in layout.ids().zip(parameters[rows.clone()].chunks_exact(width)) {
                let first = table.start + token * width;
                adapters::within(values, start, first..first + width)
                    .into_iter()
                    .for_each(|own| add(own, row));
            }
        }
    }
}
