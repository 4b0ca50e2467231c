//! The output head of a language model: logits, cross-entropy and gradients, in blocks of rows.

use super::Buffer;
use super::cross_entropy::{loss_and_gradient, loss_only};
use super::matmul::{Matrix, Write, multiply};
use super::transpose::transpose;

/// The rows per block, chosen so that the logits stay in cache for a small vocabulary and bounded in size for a large
/// one.
fn block_rows(vocabulary: usize) -> usize {
    ((1 << 18) / vocabulary).max(256)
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

    /// The sum of nats of `targets` (R) after the last norm's output (R, C), given the weights (V, C).
    pub(crate) fn loss(&mut self, normed: &[f32], table: Matrix<'_>, targets: &[u32]) -> f64 {
        let (v, c) = (table.rows(), table.columns());
        let mut total = 0.0;
        for (targets, normed) in targets.chunks(block_rows(v)).zip(normed.chunks(block_rows(v) * c)) {
            let logits = &mut self.logits[..targets.len() * v];
            let normed = Matrix::new(normed, targets.len(), c, c);
            multiply(logits, v, Write::Replace, 1.0, normed, table.transposed());
            total += loss_only(logits, v, targets);
        }
        total
    }

    /// The same sum; overwrites `normed_gradient` (R, C) and, if it is needed, `table_gradient` (V, C) by those of the sum times
    /// `scale`.
    pub(crate) fn gradient(
        &mut self,
        normed: &[f32],
        table: Matrix<'_>,
        targets: &[u32],
        scale: f32,
        normed_gradient: &mut [f32],
        mut table_gradient: Option<&mut [f32]>,
    ) -> f64 {
        let (v, c) = (table.rows(), table.columns());
        let step = block_rows(v);
        let mut total = 0.0;
        for (index, targets) in targets.chunks(step).enumerate() {
            let n = targets.len();
            let normed = Matrix::new(&normed[index * step * c..], n, c, c);
            let logits = &mut self.logits[..n * v];
            multiply(logits, v, Write::Replace, 1.0, normed, table.transposed());
            total += loss_and_gradient(logits, v, targets, scale);
            let logits = Matrix::new(logits, n, v, v);
            multiply(&mut normed_gradient[index * step * c..], c, Write::Replace, 1.0, logits, table);
            if let Some(table_gradient) = &mut table_gradient {
                transpose(&self.logits, n, v, v, &mut self.transposed_logits, n);
                let transposed_logits = Matrix::new(&self.transposed_logits, v, n, n);
                let write = if index == 0 { Write::Replace } else { Write::Add };
                multiply(table_gradient, c, write, 1.0, transposed_logits, normed);
            }
        }
        total
    }
}

/// The logits (V) of one row (C) of the last norm's output, given the weights (V, C).
pub(crate) fn row_logits(normed: &[f32], table: Matrix<'_>) -> Vec<f32> {
    let (v, c) = (table.rows(), table.columns());
    let mut logits = vec![0.0; v];
    multiply(&mut logits, v, Write::Replace, 1.0, Matrix::new(normed, 1, c, c), table.transposed());
    logits
}
