//! The output head of a language model: logits, cross-entropy and gradients, in blocks of rows.

use super::Buffer;
use super::cross_entropy::{loss_and_gradient, loss_only};
use super::matmul::{Matrix, Write, multiply, multiply_transposed};
use super::products::Products;
use super::tasks;
use super::token_rows::TokenRows;

/// The rows per block, chosen so that the logits stay in cache for a small vocabulary and bounded in size for a large
/// one.
pub(crate) fn block_rows(vocabulary: usize) -> usize {
    ((1 << 18) / vocabulary).max(256)
}

/// The head's weights.
#[derive(Clone, Copy)]
pub(crate) struct HeadWeights<'a> {
    /// (V, C)
    pub table: Matrix<'a>,
    /// The trained additions to some rows of a frozen table.
    pub added: Option<TokenRows<'a>>,
}

impl HeadWeights<'_> {
    /// Writes the `logits` (R, V) of `rows` rows of the last norm's output.
    pub(crate) fn logits(self, products: Products, normed: &[f32], rows: usize, logits: &mut [f32]) {
        let (v, c) = (self.table.rows(), self.table.columns());
        let normed = Matrix::new(normed, rows, c, c);
        products.multiply(logits, normed, self.table.transposed());
        for (tokens, _, added) in self.added.into_iter().flat_map(TokenRows::ranges) {
            multiply(&mut logits[tokens.start..], v, Write::Add, 1.0, normed, added.transposed());
        }
    }
}

/// Buffers of one block of rows.
pub(crate) struct Head {
    /// (block, V)
    logits: Buffer,
    /// (V, block): the logits' gradient, transposed.
    transposed_logits: Buffer,
}

impl Head {
    /// Buffers for at most `rows` rows.
    pub(crate) fn new(vocabulary: usize, rows: usize) -> Head {
        let len = block_rows(vocabulary).min(rows) * vocabulary;
        Head { logits: Buffer::zeros(len), transposed_logits: Buffer::zeros(len) }
    }

    /// The sum of nats of `targets` (R) after the last norm's output (R, C).
    pub(crate) fn loss(&mut self, normed: &[f32], weights: HeadWeights<'_>, targets: &[u32]) -> f64 {
        let (v, c) = (weights.table.rows(), weights.table.columns());
        let mut total = 0.0;
        for (targets, normed) in targets.chunks(block_rows(v)).zip(normed.chunks(block_rows(v) * c)) {
            let logits = &mut self.logits[..targets.len() * v];
            weights.logits(Products::Training, normed, targets.len(), logits);
            total += sum_by_rows(logits, targets, |logits, targets| loss_only(logits, v, targets));
        }
        total
    }

    /// The same sum. Overwrites `normed_gradient` (R, C) and `trained` by the gradients of the sum times `scale`.
    /// `trained` is that of the added rows if there are any, and otherwise that of the table, unless it is frozen.
    pub(crate) fn gradient(
        &mut self,
        normed: &[f32],
        weights: HeadWeights<'_>,
        targets: &[u32],
        scale: f32,
        normed_gradient: &mut [f32],
        mut trained: Option<&mut [f32]>,
    ) -> f64 {
        let (v, c) = (weights.table.rows(), weights.table.columns());
        let step = block_rows(v);
        let mut total = 0.0;
        for (index, targets) in targets.chunks(step).enumerate() {
            let n = targets.len();
            let (normed, normed_gradient) =
                (&normed[index * step * c..], &mut normed_gradient[index * step * c..]);
            let logits = &mut self.logits[..n * v];
            weights.logits(Products::Training, normed, n, logits);
            total +=
                sum_by_rows(logits, targets, |logits, targets| loss_and_gradient(logits, v, targets, scale));
            multiply(normed_gradient, c, Write::Replace, 1.0, Matrix::new(logits, n, v, v), weights.table);
            let Some(trained) = &mut trained else { continue };
            let normed = Matrix::new(normed, n, c, c);
            let write = if index == 0 { Write::Replace } else { Write::Add };
            let Some(added) = weights.added else {
                multiply_transposed(trained, write, logits, normed, &mut self.transposed_logits);
                continue;
            };
            for (tokens, offset, added) in added.ranges() {
                let logits = Matrix::new(&logits[tokens.start..], n, tokens.len(), v);
                multiply(normed_gradient, c, Write::Add, 1.0, logits, added);
                multiply(&mut trained[offset..], c, write, 1.0, logits.transposed(), normed);
            }
        }
        total
    }
}

/// The sum of `loss` over pieces of the logits (R, V) and their targets (R).
fn sum_by_rows(logits: &mut [f32], targets: &[u32], loss: impl Fn(&mut [f32], &[u32]) -> f64 + Sync) -> f64 {
    let (rows, vocabulary) = (tasks::rows_each(targets.len()), logits.len() / targets.len());
    let mut sums = vec![0.0; targets.len().div_ceil(rows)];
    let pieces = logits.chunks_mut(rows * vocabulary).zip(targets.chunks(rows)).zip(&mut sums);
    tasks::run(pieces, |((logits, targets), sum)| *sum = loss(logits, targets));
    sums.iter().sum()
}
