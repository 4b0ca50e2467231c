//! Matrix products whose operands are rounded to bfloat16 and whose sums are f32, as in mixed-precision training.
//!
//! The kernels multiply pairs of values: 32 bits hold two bfloat16 values from the inner dimension. Of a block of D values,
//! value k is paired with value k + ceil(D / 2), so that pairing needs no shuffles. Pairs are stored as the bits of an f32.

mod kernel;
#[cfg(test)]
mod tests;

use super::tiles::{columns, widen};
use super::{Matrix, Target, Write};
use crate::cpu::Buffer;
use crate::cpu::transpose::transpose;
use crate::ending;
pub(crate) use kernel::Bf16;
use kernel::{COLUMNS, PAIRS, ROWS};
use std::cell::{Cell, RefCell};

/// The rows and columns of one task. Both operands are rounded again for every task, so it is large in both directions.
pub(super) const TILE: (usize, usize) = (512, 3 * COLUMNS);
/// A product with a dimension below this, such as one with a LoRA matrix, gains less than its rounding costs.
const THIN: usize = 64;

thread_local! {
    static ACTIVE: Cell<Option<Bf16>> = const { Cell::new(None) };
    static SCRATCH: RefCell<[Buffer; 4]> = RefCell::new(std::array::from_fn(|_| Buffer::zeros(0)));
}

/// Runs `pass`. The tiled products that it starts on this thread use `kernel`, or f32 without one.
pub(crate) fn with<T>(kernel: Option<Bf16>, pass: impl FnOnce() -> T) -> T {
    let before = ACTIVE.replace(kernel);
    let result = pass();
    ACTIVE.set(before);
    result
}

/// The kernel for the product a b on this thread, unless it is computed in f32.
pub(super) fn kernel_for(a: Matrix<'_>, b: Matrix<'_>) -> Option<Bf16> {
    ACTIVE.get().filter(|_| a.rows.min(a.columns).min(b.columns) >= THIN)
}

/// `into` = or += scale x a b.
pub(super) fn multiply(
    kernel: Bf16,
    into: &mut Target<'_>,
    write: Write,
    scale: f32,
    a: Matrix<'_>,
    b: Matrix<'_>,
) {
    SCRATCH.with_borrow_mut(|[left, right, widened, spare]| {
        let left = left.at_least(a.rows.next_multiple_of(ROWS) * PAIRS);
        let right = right.at_least(PAIRS * COLUMNS);
        for first in (0..b.rows).step_by(2 * PAIRS).take_while(|_| !ending::is_near()) {
            let depth = (2 * PAIRS).min(b.rows - first);
            let write = if first == 0 { write } else { Write::Add };
            pair_columns(columns(a, first, depth), left, PAIRS, spare);
            for column in (0..b.columns).step_by(COLUMNS) {
                let panel = columns(b.band(first, depth), column, COLUMNS.min(b.columns - column));
                pair_rows(widen(panel, widened), right, COLUMNS, spare);
                let right = &right.as_chunks().0[..depth.div_ceil(2)];
                // A kernel always computes a whole block. Its rows and columns beyond the product are discarded.
                for (block, left) in left.as_chunks().0.as_chunks().0.iter().enumerate() {
                    let sums = kernel.multiply(left, right);
                    for (row, sums) in (block * ROWS..a.rows).zip(&sums) {
                        store(&mut into.row(row)[column..][..panel.columns], write, scale, sums);
                    }
                }
            }
        }
    });
}

/// `into` (rows, pairs), rows `stride` apart = the pairs of `matrix` (rows, depth).
fn pair_columns(matrix: Matrix<'_>, into: &mut [f32], stride: usize, spare: &mut Buffer) {
    let (rows, pairs) = (matrix.rows, matrix.columns.div_ceil(2));
    if matrix.column_stride != 1 {
        let paired = spare.at_least(pairs * rows);
        pair_rows(matrix.transposed(), paired, rows, &mut Buffer::zeros(0));
        return transpose(paired, pairs, rows, rows, into, stride);
    }
    for (index, into) in into.chunks_mut(stride).take(rows).enumerate() {
        let (low, high) = row(matrix, index).split_at(pairs);
        pair(low, high, into);
    }
}

/// `into` (pairs, columns), rows `stride` apart = the pairs of `matrix` (depth, columns).
fn pair_rows(matrix: Matrix<'_>, into: &mut [f32], stride: usize, spare: &mut Buffer) {
    let (pairs, columns) = (matrix.rows.div_ceil(2), matrix.columns);
    if matrix.column_stride != 1 {
        let paired = spare.at_least(columns * pairs);
        pair_columns(matrix.transposed(), paired, pairs, &mut Buffer::zeros(0));
        return transpose(paired, columns, pairs, pairs, into, stride);
    }
    for (index, into) in into.chunks_mut(stride).take(pairs).enumerate() {
        let high = if index + pairs < matrix.rows { row(matrix, index + pairs) } else { &[] };
        pair(row(matrix, index), high, into);
    }
}

fn row(matrix: Matrix<'_>, index: usize) -> &[f32] {
    &matrix.floats()[index * matrix.row_stride..][..matrix.columns]
}

/// The nearest bfloat16 in the high 16 bits, with ties to even. A NaN stays a NaN.
#[inline(always)]
fn rounded(value: f32) -> u32 {
    let bits = if value.is_nan() { f32::NAN } else { value }.to_bits();
    (bits + 0x7fff + (bits >> 16 & 1)) & 0xffff_0000
}

vectorised! {
    /// Rounds and pairs values. Where `high` is shorter than `low`, it counts as zero.
    fn pair(low: &[f32], high: &[f32], into: &mut [f32]) {
        for ((into, low), high) in into.iter_mut().zip(low).zip(high) {
            *into = f32::from_bits(rounded(*low) >> 16 | rounded(*high));
        }
        for (into, low) in into.iter_mut().zip(low).skip(high.len()) {
            *into = f32::from_bits(rounded(*low) >> 16);
        }
    }
}

vectorised! {
    fn store(into: &mut [f32], write: Write, scale: f32, sums: &[f32; COLUMNS]) {
        match write {
            Write::Replace => into.iter_mut().zip(sums).for_each(|(into, sum)| *into = scale * sum),
            Write::Add => into.iter_mut().zip(sums).for_each(|(into, sum)| *into += scale * sum),
        }
    }
}
