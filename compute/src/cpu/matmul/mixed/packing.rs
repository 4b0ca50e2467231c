//! Rounds the operands of a product to 16 bits, and lays them out for the kernels.
//!
//! The kernels multiply pairs of values: 32 bits hold two values from the inner dimension. Of a block of D values, value k is paired
//! with value k + ceil(D / 2), so that pairing needs no shuffles. Pairs are stored as the bits of an f32.

use super::super::Matrix;
use super::super::tiles::{columns, prefetch, widen};
use super::kernel::{COLUMNS, Format, LANES, LEFT_ROW, PAIRS, ROWS};
use crate::cpu::math::{dot, fused};
use crate::cpu::transpose::transpose;
use crate::cpu::{Buffer, tasks};
use std::cell::RefCell;

/// The values of the inner dimension in a block.
pub(super) const DEPTH: usize = 2 * PAIRS;
/// The rows of a block of the right operand: its pairs, and the units of its columns.
pub(super) const RIGHT_BLOCK: usize = PAIRS + 1;
/// The Euclidean norm of a block's integers. The sum of two of them then fits 16 bits, and a block's product fits 32 bits.
const NORM: f32 = 16_380.0;
/// The most that a block's squares can lose by underflow.
const UNDERFLOW: f32 = DEPTH as f32 * f32::MIN_POSITIVE;

thread_local! {
    /// A task's own buffers.
    static SCRATCH: RefCell<[Buffer; 2]> = RefCell::new([0, 0].map(Buffer::zeros));
}

/// The values of each block of this depth.
pub(super) fn blocks(depth: usize) -> impl Iterator<Item = usize> {
    (0..depth).step_by(DEPTH).map(move |first| DEPTH.min(depth - first))
}

/// The pairs that a kernel reads of a block with this many values.
pub(super) fn padded_pairs(depth: usize) -> usize {
    depth.div_ceil(2).next_multiple_of(LANES)
}

/// The rows of a packed left operand. Kernels compute whole groups of rows, and those beyond the product are discarded.
pub(super) fn padded_rows(rows: usize) -> usize {
    rows + ROWS
}

/// `into` (blocks, padded rows, [`LEFT_ROW`]) = the pairs of `a`, followed by zeros, and what else a row holds.
pub(super) fn pack_left(format: Format, a: Matrix<'_>, into: &mut Buffer) {
    let size = padded_rows(a.rows) * LEFT_ROW;
    let all =
        into.at_least(a.columns.div_ceil(DEPTH) * size).chunks_mut(size).zip(blocks(a.columns)).enumerate();
    let pieces = all.flat_map(|(block, (into, depth))| {
        let bands = into[..a.rows * LEFT_ROW].chunks_mut(ROWS * LEFT_ROW).enumerate();
        bands.map(move |(band, into)| {
            (columns(a.band(band * ROWS, into.len() / LEFT_ROW), block * DEPTH, depth), into)
        })
    });
    tasks::run(pieces, |(piece, into)| {
        let (pairs, mut units) = (piece.columns.div_ceil(2), [0.0; ROWS]);
        SCRATCH.with_borrow_mut(|[_, spare]| match piece.column_stride {
            1 => pair_columns(format, piece, into, LEFT_ROW, &mut units),
            _ => {
                let paired = spare.at_least(pairs * piece.rows);
                pair_rows(format, piece.transposed(), paired, piece.rows, &mut units);
                transpose(paired, pairs, piece.rows, piece.rows, into, LEFT_ROW);
            }
        });
        for (row, unit) in into.chunks_mut(LEFT_ROW).zip(units) {
            row[pairs..padded_pairs(piece.columns)].fill(0.0);
            row[PAIRS] = unit;
        }
        if format == Format::Int16 {
            multiply_halves(into, padded_pairs(piece.columns));
        }
    });
}

vectorised! {
    fn multiply_halves(rows: &mut [f32], pairs: usize) {
        let _ = FMA;
        for row in rows.chunks_mut(LEFT_ROW) {
            let (first, second) = bytemuck::cast_slice::<f32, i16>(&row[..pairs]).split_at(pairs);
            let products = first.iter().zip(second).map(|(a, c)| i32::from(*a) * i32::from(*c));
            row[PAIRS + 1] = bytemuck::cast(products.fold(0, i32::wrapping_add));
        }
    }
}

/// `into` (panels, blocks, [`RIGHT_BLOCK`], [`COLUMNS`]) = the pairs of `b`, followed by zeros, and each column's unit.
pub(super) fn pack_right(format: Format, b: Matrix<'_>, into: &mut Buffer) {
    prefetch(b);
    let into = into.at_least(b.columns.div_ceil(COLUMNS) * b.rows.div_ceil(DEPTH) * RIGHT_BLOCK * COLUMNS);
    let pieces = (0..b.columns).step_by(COLUMNS).flat_map(|first| {
        let panel = columns(b, first, COLUMNS.min(b.columns - first));
        blocks(b.rows).enumerate().map(move |(block, depth)| panel.band(block * DEPTH, depth))
    });
    tasks::run(pieces.zip(into.chunks_mut(RIGHT_BLOCK * COLUMNS)), |(piece, into)| {
        let (pairs, (into, units)) = (piece.rows.div_ceil(2), into.split_at_mut(PAIRS * COLUMNS));
        SCRATCH.with_borrow_mut(|[widened, spare]| match widen(piece, widened) {
            piece @ Matrix { column_stride: 1, .. } => pair_rows(format, piece, into, COLUMNS, units),
            piece => {
                let paired = spare.at_least(piece.columns * pairs);
                pair_columns(format, piece.transposed(), paired, pairs, units);
                transpose(paired, piece.columns, pairs, pairs, into, COLUMNS);
            }
        });
        into[pairs * COLUMNS..padded_pairs(piece.rows) * COLUMNS].fill(0.0);
    });
}

vectorised! {
    /// `into` (rows, pairs), rows `stride` apart = the pairs of a row-major `matrix` (rows, depth).
    fn pair_columns(format: Format, matrix: Matrix<'_>, into: &mut [f32], stride: usize, units: &mut [f32]) {
        let (units, mut factors) = (&mut units[..matrix.rows], [0.0; ROWS]);
        if format == Format::Int16 {
            for (index, squares) in units.iter_mut().enumerate() {
                *squares = dot::<FMA>(row(matrix, index), row(matrix, index));
            }
            scales(units, &mut factors);
        }
        for (index, into) in into.chunks_mut(stride).take(matrix.rows).enumerate() {
            let (low, high) = row(matrix, index).split_at(matrix.columns.div_ceil(2));
            pair::<FMA>(format, low, high, |_| factors[index], into);
        }
    }
}

vectorised! {
    /// `into` (pairs, columns), rows `stride` apart = the pairs of a row-major `matrix` (depth, columns).
    fn pair_rows(format: Format, matrix: Matrix<'_>, into: &mut [f32], stride: usize, units: &mut [f32]) {
        let (pairs, units, mut factors) = (matrix.rows.div_ceil(2), &mut units[..matrix.columns], [0.0; ROWS]);
        if format == Format::Int16 {
            units.fill(0.0);
            for index in 0..matrix.rows {
                let values = units.iter_mut().zip(row(matrix, index));
                values.for_each(|(squares, value)| *squares = fused::<FMA>(*value, *value, *squares));
            }
            scales(units, &mut factors);
        }
        let factors = &factors[..matrix.columns];
        for (index, into) in into.chunks_mut(stride).take(pairs).enumerate() {
            let high = if index + pairs < matrix.rows { row(matrix, index + pairs) } else { &[] };
            pair::<FMA>(format, row(matrix, index), high, |at| factors[at], into);
        }
    }
}

#[inline(always)]
fn row(matrix: Matrix<'_>, index: usize) -> &[f32] {
    &matrix.floats()[index * matrix.row_stride..][..matrix.columns]
}

/// Turns sums of squares into the values of the integer 1, and writes their inverses. A value that is not finite passes that on to
/// its unit, and so to the product.
#[inline(always)]
fn scales(units: &mut [f32], factors: &mut [f32]) {
    for (unit, factor) in units.iter_mut().zip(factors) {
        *unit = (*unit + UNDERFLOW).sqrt() / NORM;
        *factor = 1.0 / *unit;
    }
}

/// Rounds and pairs values. Where `high` is shorter than `low`, it counts as zero.
#[inline(always)]
fn pair<const FMA: bool>(
    format: Format,
    low: &[f32],
    high: &[f32],
    factor: impl Fn(usize) -> f32,
    into: &mut [f32],
) {
    #[inline(always)]
    fn with(low: &[f32], high: &[f32], into: &mut [f32], bits: impl Fn(f32, usize) -> u32) {
        let (both, into) = (high.len(), &mut into[..low.len()]);
        for (at, ((into, low), high)) in into.iter_mut().zip(low).zip(high).enumerate() {
            *into = f32::from_bits(bits(*low, at) & 0xffff | bits(*high, at) << 16);
        }
        for at in both..low.len() {
            into[at] = f32::from_bits(bits(low[at], at) & 0xffff);
        }
    }
    /// 1.5 x 2^23: adding it rounds to an integer in the low bits.
    const TO_INTEGER: f32 = 12_582_912.0;
    match format {
        Format::Bf16 => with(low, high, into, |value, _| bfloat16(value)),
        Format::Int16 => {
            with(low, high, into, |value, at| fused::<FMA>(value, factor(at), TO_INTEGER).to_bits())
        }
    }
}

/// The nearest bfloat16, with ties to even. A NaN stays a NaN.
#[inline(always)]
fn bfloat16(value: f32) -> u32 {
    let bits = if value.is_nan() { f32::NAN } else { value }.to_bits();
    (bits + 0x7fff + (bits >> 16 & 1)) >> 16
}
