//! The forward and backward passes of LoRA adapters on frozen matrices.

use super::gradients::Gradients;
use super::matmul::{Matrix, Write, multiply};
use super::token_rows::TokenRows;
use crate::model::{Adapter, BlockAdapters, Family, LanguageShape};
use std::ops::Range;

/// LoRA adapters and their parameters.
#[derive(Clone, Copy)]
pub(crate) struct Adapted<'a> {
    pub blocks: &'a [BlockAdapters],
    pub values: &'a [f32],
    /// r
    pub rank: usize,
    /// alpha / r
    pub scale: f32,
    /// The trained additions to the embedding.
    pub embedding: Option<TokenRows<'a>>,
}

/// A product's outputs or their gradients, in rows `stride` apart.
#[derive(Clone, Copy)]
pub(crate) struct Outputs<'a> {
    pub values: &'a [f32],
    pub rows: usize,
    pub stride: usize,
}

impl<'a> Outputs<'a> {
    pub(crate) fn new(values: &'a [f32], rows: usize, stride: usize) -> Outputs<'a> {
        Outputs { values, rows, stride }
    }

    /// The columns that belong to one adapter.
    fn of(self, adapter: &Adapter) -> Matrix<'a> {
        let values = &self.values[adapter.outputs.start..];
        Matrix::new(values, self.rows, adapter.outputs.len(), self.stride)
    }
}

impl<'a> Adapted<'a> {
    /// (r, inputs)
    fn a(&self, adapter: &Adapter) -> Matrix<'a> {
        Matrix::new(&self.values[adapter.a.clone()], self.rank, adapter.inputs, adapter.inputs)
    }

    /// (outputs, r)
    fn b(&self, adapter: &Adapter) -> Matrix<'a> {
        Matrix::new(&self.values[adapter.b.clone()], adapter.outputs.len(), self.rank, self.rank)
    }

    /// Adds the adapters' output for `x` (R, inputs) to `into`, whose rows are `stride` apart. `low` is scratch space
    /// for (R, r).
    pub(crate) fn forward(
        &self,
        adapters: &[Adapter],
        x: Matrix<'_>,
        into: &mut [f32],
        stride: usize,
        low: &mut [f32],
    ) {
        for adapter in adapters {
            multiply(low, self.rank, Write::Replace, 1.0, x, self.a(adapter).transposed());
            let low = Matrix::new(low, x.rows(), self.rank, self.rank);
            let into = &mut into[adapter.outputs.start..];
            multiply(into, stride, Write::Add, self.scale, low, self.b(adapter).transposed());
        }
    }

    /// Adds the gradient of x to `into`, given that of the product. It leaves the gradient of each adapter's inner values (R, r)
    /// in `low`.
    pub(crate) fn back(
        &self,
        adapters: &[Adapter],
        gradient: Outputs<'_>,
        into: &mut [f32],
        stride: usize,
        low: &mut [f32],
    ) {
        for (adapter, low) in adapters.iter().zip(low.chunks_mut(gradient.rows * self.rank)) {
            multiply(low, self.rank, Write::Replace, self.scale, gradient.of(adapter), self.b(adapter));
            let low = Matrix::new(low, gradient.rows, self.rank, self.rank);
            multiply(into, stride, Write::Add, 1.0, low, self.a(adapter));
        }
    }

    /// Computes the gradients of the adapters' matrices, from the `low` that [`Adapted::back`] has left.
    pub(crate) fn gradients(
        &self,
        adapters: &[Adapter],
        x: Matrix<'_>,
        gradient: Outputs<'_>,
        into: &mut Gradients<'_, '_>,
        low: &mut [f32],
    ) {
        for (adapter, low) in adapters.iter().zip(low.chunks_mut(gradient.rows * self.rank)) {
            let of_outputs = gradient.of(adapter);
            let of_low = Matrix::new(low, x.rows(), self.rank, self.rank).transposed();
            multiply(&mut into.of(&adapter.a), adapter.inputs, Write::Replace, 1.0, of_low, x);
            multiply(low, self.rank, Write::Replace, self.scale, x, self.a(adapter).transposed());
            let low = Matrix::new(low, x.rows(), self.rank, self.rank);
            multiply(&mut into.of(&adapter.b), self.rank, Write::Replace, 1.0, of_outputs.transposed(), low);
        }
    }
}

/// Merges LoRA adapters into their base model, and returns the parameters of an equivalent model without adapters.
///
/// # Panics
/// If either slice does not have the length that `shape` requires.
#[must_use]
#[cfg(test)]
fn merged(shape: &LanguageShape, mut model: Vec<f32>, adapters: &[f32]) -> Vec<f32> {
    assert_eq!((model.len(), adapters.len()), (shape.family.parameter_count(), shape.parameter_count()));
    merge_into(shape, 0, &mut model, adapters);
    model
}

/// Merges the adapters of those matrices that lie in `values`, which are the model's parameters from `start` on.
pub(super) fn merge_into(shape: &LanguageShape, start: usize, values: &mut [f32], adapters: &[f32]) {
    let Some(of) = shape.adapters else { return };
    let blocks = shape.adapter_blocks();
    let adapted =
        Adapted { blocks: &blocks, values: adapters, rank: of.rank, scale: of.scale(), embedding: None };
    for (block, matrices) in blocks.iter().zip(shape.family.matrices()) {
        let products = [&block.qkv, &block.projection, &block.expand, &block.contract];
        for (adapters, range) in products.into_iter().zip(matrices) {
            for adapter in adapters {
                let (a, b) = (adapted.a(adapter), adapted.b(adapter));
                let (is_gpt, outputs) = (matches!(shape.family, Family::Gpt(_)), adapter.outputs.len());
                let first = range.start + if is_gpt { 0 } else { adapter.outputs.start * adapter.inputs };
                match within(values, start, first..first + outputs * adapter.inputs) {
                    Some(matrix) if is_gpt => {
                        multiply(matrix, outputs, Write::Add, adapted.scale, a.transposed(), b.transposed());
                    }
                    Some(matrix) => multiply(matrix, adapter.inputs, Write::Add, adapted.scale, b, a),
                    None => {}
                }
            }
        }
    }
}

/// A range of a model's parameters, if it lies in `values`, which are those from `start` on.
pub(super) fn within(values: &mut [f32], start: usize, range: Range<usize>) -> Option<&mut [f32]> {
    values.get_mut(range.start.checked_sub(start)?..range.end - start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Adapters, DecoderShape, GptShape, LlamaShape};
    use crate::{Batch, CpuEngine, EngineOptions, Optimizer, rng};

    #[test]
    fn a_model_has_the_same_loss_with_its_adapters_beside_it_and_in_it() {
        let gpt = GptShape { layers: 2, heads: 2, width: 12, context: 8, vocabulary: 13 };
        let llama =
            LlamaShape { layers: 2, context: 8, vocabulary: 13, ..LlamaShape::named("llama:tiny").unwrap() };
        let decoder = DecoderShape { head_width: 24, ..llama.into() };
        for family in [Family::Gpt(gpt), Family::Decoder(decoder)] {
            let adapters = Some(Adapters { rank: 3, alpha: 6 });
            let (whole, adapted) =
                (LanguageShape::whole(family), LanguageShape { family, window: 8, adapters });
            let values = |shape: LanguageShape, seed| {
                let mut values = rng::initialise(shape, seed);
                values.iter_mut().enumerate().for_each(|(place, value)| *value += (place % 7) as f32 * 0.01);
                values
            };
            let (base, trained) = (values(whole, 1), values(adapted, 2));
            let loss = |shape: LanguageShape, values: &[f32]| {
                let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::None };
                let mut engine = CpuEngine::new(shape, options).unwrap();
                engine.write(0..values.len(), values);
                if shape.adapters.is_some() {
                    engine.set_base(base.clone().into());
                }
                let tokens: Vec<u32> = (0..18).map(|place| place * 5 % 13).collect();
                engine.loss(Batch::Tokens(&tokens)).unwrap()
            };
            let beside = loss(adapted, &trained);
            let within = loss(whole, &merged(&adapted, base.clone(), &trained));
            assert!((beside - within).abs() < 1e-5, "{beside} {within}");
            assert!((beside - loss(whole, &base)).abs() > 1e-4);
        }
    }
}
