//! The forward pass's products with the weights, for training and for text generation.

use super::math::{LANES, dot, fused, sum_lanes};
use super::matmul::{Matrix, Write, multiply};
use rayon::prelude::*;

/// How a forward pass multiplies by the weights.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Products {
    /// As every other product of a training step.
    Training,
    /// There is one sequence, so each product is shared among this many threads of the current pool.
    Generation { threads: usize },
}

impl Products {
    /// `into` (R, outputs) = `x` (R, inputs) `weights` (inputs, outputs).
    pub(crate) fn multiply(self, into: &mut [f32], x: Matrix<'_>, weights: Matrix<'_>) {
        let (rows, outputs) = (x.rows(), weights.columns());
        let into = &mut into[..rows * outputs];
        match self {
            Products::Training => multiply(into, outputs, Write::Replace, 1.0, x, weights),
            Products::Generation { threads: 1 } => multiply_few(into, x, weights),
            Products::Generation { threads } if rows == 1 => {
                let each = outputs.div_ceil(threads);
                into.par_chunks_mut(each).enumerate().for_each(|(index, into)| {
                    multiply_few(into, x, weights.transposed().band(index * each, into.len()).transposed());
                });
            }
            Products::Generation { threads } => {
                let each = rows.div_ceil(threads);
                into.par_chunks_mut(each * outputs).enumerate().for_each(|(index, into)| {
                    multiply_few(into, x.band(index * each, into.len() / outputs), weights);
                });
            }
        }
    }
}

/// A product that may have a single row.
fn multiply_few(into: &mut [f32], x: Matrix<'_>, weights: Matrix<'_>) {
    match (x.rows(), x.contiguous(), weights.transposed().contiguous()) {
        (1, Some(x), Some(weights)) => multiply_vector(into, x, weights),
        _ => multiply(into, weights.columns(), Write::Replace, 1.0, x, weights),
    }
}

vectorised! {
    /// `into` (outputs) = `weights` (outputs, inputs) `x` (inputs). Memory bandwidth is the limit, so it reads four
    /// distant parts of the weights at once, each of which the CPU prefetches.
    fn multiply_vector(into: &mut [f32], x: &[f32], weights: &[f32]) {
        const STREAMS: usize = 4;
        let (inputs, each) = (x.len(), into.len() / STREAMS);
        let row = |output: usize| &weights[output * inputs..][..inputs];
        let (chunks, rest) = x.as_chunks::<LANES>();
        for first in 0..each {
            let rows: [_; STREAMS] = std::array::from_fn(|stream| row(stream * each + first).as_chunks::<LANES>());
            let mut sums = [[0.0; LANES]; STREAMS];
            for (index, x) in chunks.iter().enumerate() {
                for (sums, (row, _)) in sums.iter_mut().zip(rows) {
                    let chunk = row[index];
                    for i in 0..LANES {
                        sums[i] = fused::<FMA>(chunk[i], x[i], sums[i]);
                    }
                }
            }
            for (stream, (sums, (_, last))) in sums.into_iter().zip(rows).enumerate() {
                let pairs = last.iter().zip(rest);
                into[stream * each + first] = pairs.fold(sum_lanes(sums), |sum, (a, b)| fused::<FMA>(*a, *b, sum));
            }
        }
        for (output, into) in into.iter_mut().enumerate().skip(STREAMS * each) {
            *into = dot::<FMA>(row(output), x);
        }
    }
}
