//! Matrix products whose operands are rounded to bfloat16 and whose sums are f32, as in mixed-precision training.
//!
//! The kernels multiply pairs of values: 32 bits hold two bfloat16 values from the inner dimension. Of a block of D values,
//! value k is paired with value k + ceil(D / 2), so that pairing needs no shuffles. Pairs are stored as the bits of an f32.

#[cfg(all(target_arch = "x86_64", target_os = "linux"))]
mod amx;
mod kernel;
#[cfg(test)]
mod tests;

use super::tiles::{columns, widen};
use super::{Matrix, Target, Write};
use crate::cpu::transpose::transpose;
use crate::cpu::{Buffer, tasks};
use crate::ending;
pub(crate) use kernel::Bf16;
use kernel::{COLUMNS, LANES, PAIRS, ROWS};
use std::cell::{Cell, RefCell};

/// The rows, columns and depth whose operands are packed at once. That takes 4 MiB, and each packed value is used this often.
const SLAB: usize = 1024;
/// The values of the inner dimension in a block.
const DEPTH: usize = 2 * PAIRS;
/// A product with a dimension below this, such as one with a LoRA matrix, gains less than its rounding costs.
const THIN: usize = 64;

thread_local! {
    static ACTIVE: Cell<Option<Bf16>> = const { Cell::new(None) };
    /// The packed operands of the product that this thread has started. Tasks never borrow them from here.
    static PACKED: RefCell<[Buffer; 2]> = RefCell::new([0, 0].map(Buffer::zeros));
    /// A task's own buffers.
    static SCRATCH: RefCell<[Buffer; 2]> = RefCell::new([0, 0].map(Buffer::zeros));
}

/// Runs `pass`. The tiled products that it starts on this thread use `kernel`, or f32 without one.
pub(crate) fn with<T>(kernel: Option<Bf16>, pass: impl FnOnce() -> T) -> T {
    let before = ACTIVE.replace(kernel);
    let result = pass();
    ACTIVE.set(before);
    result
}

/// The kernel for a product with these three sizes on this thread, unless it is computed in f32.
pub(crate) fn kernel_for(sizes: [usize; 3]) -> Option<Bf16> {
    ACTIVE.get().filter(|_| sizes.iter().all(|size| *size >= THIN))
}

/// `into` = or += scale x a b.
pub(super) fn multiply(
    kernel: Bf16,
    mut into: Target<'_>,
    write: Write,
    scale: f32,
    a: Matrix<'_>,
    b: Matrix<'_>,
) {
    PACKED.with_borrow_mut(|[left, right]| {
        for first in (0..b.rows).step_by(SLAB) {
            let (depth, write) = (SLAB.min(b.rows - first), if first == 0 { write } else { Write::Add });
            let (a, b, mut packed) = (columns(a, first, depth), b.band(first, depth), [None; 2]);
            for (row, column, slab) in into.tiles(SLAB, SLAB).take_while(|_| !ending::is_near()) {
                if packed[0].replace(row) != Some(row) {
                    pack_left(a.band(row, slab.rows), left);
                }
                if packed[1].replace(column) != Some(column) {
                    pack_right(columns(b, column, slab.columns), right);
                }
                multiply_packed(kernel, slab, write, scale, [left, right], depth);
            }
        }
    });
}

/// The values of each block of this depth.
fn blocks(depth: usize) -> impl Iterator<Item = usize> {
    (0..depth).step_by(DEPTH).map(move |first| DEPTH.min(depth - first))
}

/// The rows of a packed left operand. Kernels compute whole groups of rows, and those beyond the product are discarded.
fn padded(rows: usize) -> usize {
    rows + ROWS
}

/// `into` (blocks, padded rows, [`PAIRS`]) = the pairs of `a`, followed by zeros.
fn pack_left(a: Matrix<'_>, into: &mut Buffer) {
    let size = padded(a.rows) * PAIRS;
    let all =
        into.at_least(a.columns.div_ceil(DEPTH) * size).chunks_mut(size).zip(blocks(a.columns)).enumerate();
    let pieces = all.flat_map(|(block, (into, depth))| {
        let bands = into[..a.rows * PAIRS].chunks_mut(ROWS * PAIRS).enumerate();
        bands.map(move |(band, into)| {
            (columns(a.band(band * ROWS, into.len() / PAIRS), block * DEPTH, depth), into)
        })
    });
    tasks::run(pieces, |(piece, into)| {
        SCRATCH.with_borrow_mut(|[_, spare]| pair_columns(piece, into, PAIRS, spare));
        into.chunks_mut(PAIRS).for_each(|row| row[piece.columns.div_ceil(2)..].fill(0.0));
    });
}

/// `into` (panels, blocks, [`PAIRS`], [`COLUMNS`]) = the pairs of `b`, followed by zeros.
fn pack_right(b: Matrix<'_>, into: &mut Buffer) {
    let into = into.at_least(b.columns.div_ceil(COLUMNS) * b.rows.div_ceil(DEPTH) * PAIRS * COLUMNS);
    let pieces = (0..b.columns).step_by(COLUMNS).flat_map(|first| {
        let panel = columns(b, first, COLUMNS.min(b.columns - first));
        blocks(b.rows).enumerate().map(move |(block, depth)| panel.band(block * DEPTH, depth))
    });
    tasks::run(pieces.zip(into.chunks_mut(PAIRS * COLUMNS)), |(piece, into)| {
        SCRATCH.with_borrow_mut(|[widened, spare]| pair_rows(widen(piece, widened), into, COLUMNS, spare));
        into[piece.rows.div_ceil(2) * COLUMNS..].fill(0.0);
    });
}

fn multiply_packed(
    kernel: Bf16,
    mut into: Target<'_>,
    write: Write,
    scale: f32,
    [left, right]: [&[f32]; 2],
    depth: usize,
) {
    let (left, right, rows) = (left.as_chunks().0, right.as_chunks().0, padded(into.rows));
    tasks::run(into.tiles(ROWS, COLUMNS), |(row, column, mut tile)| {
        SCRATCH.with_borrow_mut(|[sums, _]| {
            let sums = sums.at_least(tile.rows.next_multiple_of(kernel.rows) * COLUMNS).as_chunks_mut().0;
            let panel = &right[column / COLUMNS * depth.div_ceil(DEPTH) * PAIRS..];
            sums.as_flattened_mut().fill(0.0);
            for (block, depth) in blocks(depth).enumerate() {
                let right = &panel[block * PAIRS..][..depth.div_ceil(2).next_multiple_of(LANES)];
                kernel.add_product(&left[block * rows + row..], right, sums);
            }
            for (row, sums) in (0..tile.rows).zip(sums) {
                store(tile.row(row), write, scale, sums);
            }
        });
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
