//! The paired layout of channels: the two that RoPE rotates together, and SwiGLU's gate and up values.
//!
//! In the weights, the halves of a pair are half a head or half a matrix apart. A forward product writes its output in
//! the order of [`Pairs`], so that its epilogue can process each pair without a separate kernel. Weights and gradients
//! keep their natural order.

use crate::cpu::Rotary;
use crate::model::Rope;

/// Which rows of weights (outputs, inputs) are in pairs: of each `span` rows among the first `end`, vector i of the results has
/// rows 2i and 2i + 1, then those half a span behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Pairs {
    pub end: usize,
    /// A multiple of four.
    pub span: usize,
}

impl Pairs {
    pub(crate) const NONE: Pairs = Pairs { end: 0, span: 4 };
}

/// RoPE angles in the kernels' layout: (T, D / 4) vectors of two cosines and their sines. They are zero for channels that are
/// not rotated.
pub(super) fn angles(rope: &Rope, depth: usize, context: usize) -> Vec<f32> {
    let Rotary { cosines, sines, .. } = Rotary::new(rope, depth, context);
    let (mut table, rotated) = (still(depth, context), rope.channels(depth) / 4);
    let vectors = table.chunks_exact_mut(depth).flat_map(|row| row.chunks_exact_mut(4).take(rotated));
    for (vector, (cosines, sines)) in vectors.zip(cosines.chunks_exact(2).zip(sines.chunks_exact(2))) {
        vector.copy_from_slice(&[cosines[0], cosines[1], sines[0], sines[1]]);
    }
    table
}

/// The same table for the identity rotation.
pub(super) fn still(depth: usize, context: usize) -> Vec<f32> {
    [1.0, 1.0, 0.0, 0.0].repeat(depth / 4 * context)
}

#[cfg(test)]
mod tests;
