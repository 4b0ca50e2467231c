//! Muon (Jordan et al. 2024) with the scaling of Liu et al. 2025 (arXiv 2502.16982): momentum, orthogonalised by five
//! Newton-Schulz iterations, for the matrices of the blocks. Everything else is AdamW's.
//!
//! ```text
//! m <- mu m + g;  u = g + mu m;  O = NS5(u);  W <- (1 - rate decay) W - rate 0.2 sqrt(max(rows, columns)) O
//! NS5: X = u / |u|;  five times  A = X X^T;  X <- 3.4445 X + (-4.7750 A + 2.0315 A A) X
//! ```
//!
//! A GPT's fused matrix of queries, keys and values is three matrices. A matrix with more rows than columns is transposed, so
//! that A is the smaller of the two products.
//!
//! An oblong matrix takes several iterations at once (Gram Newton-Schulz). With the polynomial P of A, an iteration turns X into P X, and so
//! A into P A P. Only the product of the polynomials is applied to X. All these small matrices commute, so their products are symmetric.

use crate::cpu::matmul::{Matrix, Write, mixed, multiply, multiply_symmetric};
use crate::cpu::reduce::sum_of_squares;
use crate::cpu::transpose::transpose_dense;
use crate::cpu::{Buffer, tasks};
use crate::ending;
use crate::model::{Family, GptShape, LanguageShape, Shape, Tensor};
use std::ops::Range;

/// The coefficients of X, A X and A A X.
pub(crate) const COEFFICIENTS: [f32; 3] = [3.4445, -4.7750, 2.0315];
/// The root mean square of an update's values, per unit of rate: about AdamW's.
pub(crate) const SCALE: f32 = 0.2;
/// Smaller norms count as zero, because their squares underflow.
const SMALLEST_NORM: f64 = 1e-15;

/// How many of the five iterations are taken at once, in turn. Each magnifies the rounding errors of A up to twelvefold, so A is computed
/// from X again after three, and after every one if the products have operands of 16 bits.
pub(crate) fn iterations(rows: usize, columns: usize, has_16_bits: bool) -> &'static [usize] {
    if has_16_bits || rows.max(columns) < 2 * rows.min(columns) { &[1; 5] } else { &[2, 3] }
}

/// The hyperparameters of Muon.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Muon {
    /// Its learning rate, as a multiple of AdamW's.
    pub rate: f32,
    /// Momentum (mu).
    pub momentum: f32,
}

impl Muon {
    /// The usual momentum of 0.95.
    #[must_use]
    pub fn new(rate: f32) -> Muon {
        Muon { rate, momentum: 0.95 }
    }

    /// Whether every number is in its range.
    pub(crate) fn is_valid(&self) -> bool {
        self.rate > 0.0 && self.rate.is_finite() && (0.0..1.0).contains(&self.momentum)
    }
}

/// A tensor of matrices side by side, each (rows, columns).
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub range: Range<usize>,
    pub rows: usize,
    pub columns: usize,
    pub matrices: usize,
}

/// The matrices of a model's blocks, in buffer order; none where it has no blocks.
pub(crate) fn blocks(shape: &Shape) -> Vec<Block> {
    match shape.language() {
        Some(LanguageShape { family: Family::Gpt(shape), adapters: None, .. }) => gpt_blocks(&shape),
        // Every matrix is a tensor of its own; embeddings and head are not of a block.
        Some(LanguageShape { family: Family::Decoder(shape), adapters: None, .. }) => {
            let tensors = shape.tensors().into_iter();
            let of_blocks = tensors.filter(|tensor| tensor.name.starts_with("model.layers."));
            let block = |tensor: Tensor| match tensor.shape[..] {
                [rows, columns] => Some(Block { range: tensor.range(), rows, columns, matrices: 1 }),
                _ => None,
            };
            of_blocks.filter_map(block).collect()
        }
        _ => Vec::new(),
    }
}

fn gpt_blocks(shape: &GptShape) -> Vec<Block> {
    let (c, layout) = (shape.width, shape.table().1);
    let block = |range: &Range<usize>, rows, columns, matrices| Block {
        range: range.clone(),
        rows,
        columns,
        matrices,
    };
    let of = layout.blocks.iter().flat_map(|layer| {
        [
            block(&layer.qkv, c, c, 3),
            block(&layer.projection, c, c, 1),
            block(&layer.expand, c, 4 * c, 1),
            block(&layer.contract, 4 * c, c, 1),
        ]
    });
    of.collect()
}

/// The coefficients of one step.
#[derive(Clone, Copy)]
pub(crate) struct MuonStep {
    pub momentum: f32,
    pub rate: f32,
    /// The weight decay factor.
    pub keep: f32,
    /// The gradient clipping factor.
    pub scale: f32,
}

/// Equal ranges of the optimizer's buffers: one tensor.
pub(crate) struct MuonValues<'a> {
    pub parameters: &'a mut [f32],
    pub momentum: &'a mut [f32],
    pub gradients: &'a [f32],
}

/// One thread's buffers.
pub(crate) struct Scratch {
    x: Buffer,
    next: Buffer,
    a: Buffer,
    b: Buffer,
}

impl Scratch {
    /// For the largest matrix of the blocks.
    pub(crate) fn new(blocks: &[Block]) -> Scratch {
        let largest = blocks.iter().map(|block| block.rows * block.columns).max().unwrap_or(0);
        let side = blocks.iter().map(|block| block.rows.min(block.columns)).max().unwrap_or(0);
        Scratch {
            x: Buffer::zeros(largest),
            next: Buffer::zeros(largest),
            a: Buffer::zeros(side * side),
            b: Buffer::zeros(side * side),
        }
    }
}

/// One step on a tensor.
pub(crate) fn update(step: MuonStep, block: &Block, values: MuonValues<'_>, scratch: &mut Scratch) {
    let Block { rows, columns, matrices, .. } = *block;
    let MuonValues { parameters, momentum, gradients } = values;
    let (stride, each) = (columns * matrices, tasks::rows_each(rows));
    let change = step.rate * SCALE * (rows.max(columns) as f32).sqrt();
    for matrix in 0..matrices {
        let place = matrix * columns..(matrix + 1) * columns;
        let inputs = momentum.chunks_mut(each * stride).zip(gradients.chunks(each * stride));
        tasks::run(inputs.zip(scratch.x.chunks_mut(each * columns)), |((momentum, gradients), u)| {
            let inputs = momentum.chunks_exact_mut(stride).zip(gradients.chunks_exact(stride));
            for ((momentum, gradients), u) in inputs.zip(u.chunks_exact_mut(columns)) {
                for ((u, m), g) in
                    u.iter_mut().zip(&mut momentum[place.clone()]).zip(&gradients[place.clone()])
                {
                    let g = g * step.scale;
                    *m = step.momentum * *m + g;
                    *u = g + step.momentum * *m;
                }
            }
        });
        orthogonalise(scratch, rows, columns);
        if ending::is_near() {
            // Products were skipped, so this is no update.
            return;
        }
        tasks::by_rows((&scratch.x, columns), (parameters, stride), |o, parameters| {
            for (parameters, o) in parameters.chunks_exact_mut(stride).zip(o.chunks_exact(columns)) {
                for (parameter, o) in parameters[place.clone()].iter_mut().zip(o) {
                    *parameter = step.keep * *parameter - change * o;
                }
            }
        });
    }
}

/// `scratch.x` (rows, columns) <- NS5 of it.
fn orthogonalise(scratch: &mut Scratch, rows: usize, columns: usize) {
    let (n, m) = (rows.min(columns), rows.max(columns));
    let tall = rows > columns;
    let Scratch { x, next, a, b } = scratch;
    if tall {
        transpose_dense(x, rows, columns, next);
        std::mem::swap(x, next);
    }
    let norm = sum_of_squares(&x[..n * m]).sqrt();
    if norm < SMALLEST_NORM {
        return x[..n * m].fill(0.0);
    }
    let scale = (1.0 / norm) as f32;
    x[..n * m].iter_mut().for_each(|value| *value *= scale);
    for count in iterations(n, m, mixed::kernel_for([n; 3]).is_some()) {
        let (a, b, view) = (&mut a[..n * n], &mut b[..n * n], Matrix::new(x, n, m, m));
        multiply_symmetric(a, 1.0, view, view.transposed());
        polynomial(a, b, n);
        if *count > 1 {
            iterate(count - 1, a, b, &mut next[..2 * n * n], n);
        }
        multiply(&mut next[..n * m], m, Write::Replace, 1.0, Matrix::new(b, n, n, n), view);
        std::mem::swap(x, next);
    }
    if tall {
        transpose_dense(x, n, m, next);
        std::mem::swap(x, next);
    }
}

/// `into` (N, N) = the polynomial of `a` (N, N).
fn polynomial(a: &[f32], into: &mut [f32], n: usize) {
    let ([first, second, third], square) = (COEFFICIENTS, Matrix::new(a, n, n, n));
    multiply_symmetric(into, third, square, square);
    tasks::by_rows((a, n), (into, n), |a, into| {
        into.iter_mut().zip(a).for_each(|(into, a)| *into += second * a)
    });
    into.iter_mut().step_by(n + 1).for_each(|diagonal| *diagonal += first);
}

/// Multiplies `total`, the polynomial of `a`, by those of `count` further iterations. `spare` holds two more (N, N) matrices.
fn iterate(count: usize, a: &mut [f32], total: &mut [f32], spare: &mut [f32], n: usize) {
    let product = |into: &mut [f32], left: &[f32], right: &[f32]| {
        multiply_symmetric(into, 1.0, Matrix::new(left, n, n, n), Matrix::new(right, n, n, n));
    };
    let (latest, result) = spare.split_at_mut(n * n);
    for index in 0..count {
        let applied = if index == 0 { &*total } else { &*latest };
        product(result, a, applied);
        product(a, applied, result);
        polynomial(a, latest, n);
        product(result, latest, total);
        tasks::by_rows((result, n), (total, n), |result, total| total.copy_from_slice(result));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An orthogonal matrix by Gram-Schmidt on numbers of a linear congruential generator; rows are its vectors.
    fn orthogonal(n: usize, mut seed: u64) -> Vec<Vec<f64>> {
        let mut rows: Vec<Vec<f64>> = Vec::new();
        while rows.len() < n {
            let mut row: Vec<f64> = (0..n)
                .map(|_| {
                    seed =
                        seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    (seed >> 40) as f64 / f64::from(1 << 24) - 0.5
                })
                .collect();
            // Twice: once leaves errors of the size of the cancellation.
            for _ in 0..2 {
                for other in &rows {
                    let dot: f64 = row.iter().zip(other).map(|(a, b)| a * b).sum();
                    row.iter_mut().zip(other).for_each(|(a, b)| *a -= dot * b);
                }
            }
            let norm = row.iter().map(|a| a * a).sum::<f64>().sqrt();
            rows.push(row.into_iter().map(|a| a / norm).collect());
        }
        rows
    }

    /// U S V^T with singular values from 1 down to 1 / `condition`, evenly on a logarithmic scale.
    fn with_condition(
        rows: usize,
        columns: usize,
        condition: f64,
    ) -> (Vec<f32>, Vec<Vec<f64>>, Vec<Vec<f64>>) {
        let (u, v) = (orthogonal(rows, 1), orthogonal(columns, 2));
        let n = rows.min(columns);
        let s: Vec<f64> = (0..n).map(|k| condition.powf(-(k as f64) / (n - 1) as f64)).collect();
        let value = |i: usize, j: usize| (0..n).map(|k| u[k][i] * s[k] * v[k][j]).sum::<f64>() as f32;
        let x = (0..rows * columns).map(|place| value(place / columns, place % columns)).collect();
        (x, u, v)
    }

    fn ns5(x: &[f32], rows: usize, columns: usize) -> Vec<f32> {
        let block = Block { range: 0..x.len(), rows, columns, matrices: 1 };
        let mut scratch = Scratch::new(&[block]);
        scratch.x.copy_from_slice(x);
        orthogonalise(&mut scratch, rows, columns);
        scratch.x.to_vec()
    }

    /// u^T O v
    fn between(o: &[f32], u: &[f64], v: &[f64]) -> f64 {
        let rows = o.chunks_exact(v.len()).zip(u);
        rows.map(|(row, u)| u * row.iter().zip(v).map(|(o, v)| f64::from(*o) * v).sum::<f64>()).sum()
    }

    /// Newton-Schulz as Jordan et al. 2024 describe it.
    #[test]
    fn singular_values_come_near_one_and_the_scale_of_the_gradient_does_not_matter() {
        for (rows, columns) in [(48, 48), (32, 128), (128, 32)] {
            let (x, u, v) = with_condition(rows, columns, 100.0);
            let o = ns5(&x, rows, columns);
            for k in 0..rows.min(columns) {
                let value = between(&o, &u[k], &v[k]);
                assert!((0.67..=1.21).contains(&value), "{rows} x {columns}, singular value {k}: {value}");
                let across = between(&o, &u[k], &v[(k + 1) % rows.min(columns)]);
                assert!(across.abs() < 1e-4, "{rows} x {columns}, {k}: {across}");
            }
            // Powers of two scale without rounding.
            let larger: Vec<f32> = x.iter().map(|value| value * 1024.0).collect();
            assert_eq!(ns5(&larger, rows, columns), o);
            // Five iterations are not enough to raise a singular value of 0.001.
            let (x, u, v) = with_condition(rows, columns, 1000.0);
            let last = rows.min(columns) - 1;
            let smallest = between(&ns5(&x, rows, columns), &u[last], &v[last]);
            assert!((0.1..0.67).contains(&smallest), "{rows} x {columns}: {smallest}");
        }
    }

    /// Each singular value follows the scalar iteration, also where the matrix is nearly singular.
    #[test]
    fn iterations_that_are_taken_at_once_or_in_16_bits_have_the_values_of_the_formula() {
        for (kernel, tolerance) in
            [(None, 1e-3), (Some(mixed::Kernel::EMULATED), 0.1), (mixed::Kernel::int16(), 0.1)]
        {
            for (rows, columns, condition) in [(70, 70, 1e2), (70, 140, 1e2), (280, 70, 1e4), (70, 280, 1e30)]
            {
                let (x, u, v) = with_condition(rows, columns, condition);
                let (o, norm) = (mixed::with(kernel, || ns5(&x, rows, columns)), sum_of_squares(&x).sqrt());
                for (u, v) in u.iter().zip(&v) {
                    let next = |s: f64, _| 3.4445 * s - 4.7750 * s.powi(3) + 2.0315 * s.powi(5);
                    let (found, expected) = (between(&o, u, v), (0..5).fold(between(&x, u, v) / norm, next));
                    assert!(
                        (found - expected).abs() < tolerance,
                        "{kernel:?}, {rows} x {columns}: {found} instead of {expected}"
                    );
                }
            }
        }
    }

    /// Two matrices side by side are updated as two matrices are.
    #[test]
    fn matrices_side_by_side_are_matrices_of_their_own() {
        let (rows, columns) = (6, 4);
        let side_by_side: Vec<f32> =
            (0..rows * columns * 2).map(|i| ((i * 37 % 23) as f32 - 11.0) * 0.1).collect();
        let left = |values: &[f32]| -> Vec<f32> {
            values.chunks_exact(2 * columns).flat_map(|row| row[..columns].to_vec()).collect()
        };
        let step = MuonStep { momentum: 0.95, rate: 0.5, keep: 0.9, scale: 0.25 };
        let run = |gradients: &[f32], matrices: usize| {
            let block = Block { range: 0..gradients.len(), rows, columns, matrices };
            let mut scratch = Scratch::new(std::slice::from_ref(&block));
            let (mut parameters, mut momentum) = (vec![1.0; gradients.len()], vec![0.5; gradients.len()]);
            for _ in 0..2 {
                let values = MuonValues { parameters: &mut parameters, momentum: &mut momentum, gradients };
                update(step, &block, values, &mut scratch);
            }
            (parameters, momentum)
        };
        let (both, both_momentum) = run(&side_by_side, 2);
        let (alone, alone_momentum) = run(&left(&side_by_side), 1);
        assert_eq!((left(&both), left(&both_momentum)), (alone, alone_momentum));
    }

    /// A rank-one gradient has a closed form: u v^T becomes f(1) u v^T.
    #[test]
    fn a_step_is_the_formulas() {
        let (rows, columns) = (2, 8);
        // Unit vectors (0.6, 0.8) and eight times 8^-1/2, times 5.
        let gradients: Vec<f32> = [3.0, 4.0].iter().flat_map(|u| vec![u / 8.0_f32.sqrt(); columns]).collect();
        let block = Block { range: 0..16, rows, columns, matrices: 1 };
        let (mut parameters, mut momentum) = (vec![2.0; 16], vec![0.0; 16]);
        let step = MuonStep { momentum: 0.95, rate: 0.1, keep: 0.99, scale: 1.0 };
        let values =
            MuonValues { parameters: &mut parameters, momentum: &mut momentum, gradients: &gradients };
        update(step, &block, values, &mut Scratch::new(std::slice::from_ref(&block)));
        let [a, b, c] = [3.4445_f64, -4.7750, 2.0315];
        let f = (0..5).fold(1.0_f64, |s, _| a * s + b * s.powi(3) + c * s.powi(5));
        for (row, u) in [0.6, 0.8].into_iter().enumerate() {
            let expected = 0.99 * 2.0 - 0.1 * 0.2 * 8.0_f64.sqrt() * f * u / 8.0_f64.sqrt();
            let found = f64::from(parameters[row * columns]);
            assert!((found - expected).abs() < 1e-6, "{found}, {expected}");
        }
        assert_eq!(momentum, gradients);
    }

    #[test]
    fn no_gradient_or_next_to_none_is_no_change_but_decay() {
        let block = Block { range: 0..4, rows: 2, columns: 2, matrices: 1 };
        for gradient in [0.0, 1e-40, 1e-30, 1e-23, 1e-18] {
            let (mut parameters, mut momentum) = (vec![2.0; 4], vec![0.0; 4]);
            let step = MuonStep { momentum: 0.95, rate: 0.1, keep: 0.5, scale: 1.0 };
            let gradients = [gradient, 0.0, -gradient, gradient];
            let values =
                MuonValues { parameters: &mut parameters, momentum: &mut momentum, gradients: &gradients };
            update(step, &block, values, &mut Scratch::new(std::slice::from_ref(&block)));
            assert_eq!(parameters, [1.0; 4], "{gradient}");
        }
    }
}
