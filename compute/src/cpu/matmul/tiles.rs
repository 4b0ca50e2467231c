//! Computes a product in tiles, which threads can share. A mapped operand is widened to f32 one tile at a time.

use super::{Data, Matrix, Target, Write, bf16};
use crate::cpu::{Buffer, tasks};
use std::cell::RefCell;

/// The rows and columns of a tile. It is tall because the library packs the second operand again for every tile.
const TALL: (usize, usize) = (1024, 64);
/// A second operand with at most this many values, such as a LoRA matrix, is cheap to pack and is not split.
const SMALL: usize = 1 << 17;
/// The rows of a tile in that case.
const FLAT_ROWS: usize = 128;
/// The most rows of a mapped operand that are widened at once.
const DEPTH: usize = 4096;

thread_local! {
    /// The widened piece of a mapped operand.
    static WIDENED: RefCell<Buffer> = RefCell::new(Buffer::zeros(0));
}

/// `into` = or += scale x a b.
pub(super) fn multiply(into: Target<'_>, write: Write, scale: f32, a: Matrix<'_>, b: Matrix<'_>) {
    assert_eq!(a.columns, b.rows, "inner dimensions of a matrix product");
    let kernel = bf16::kernel_for(a, b);
    let (height, width) = match kernel {
        Some(_) => bf16::TILE,
        None if b.rows * b.columns <= SMALL => (FLAT_ROWS, b.columns.max(1)),
        None => TALL,
    };
    tasks::run(into.tiles(height, width), |(row, column, mut tile)| {
        let (a, b) = (a.band(row, tile.rows), columns(b, column, tile.columns));
        if let Some(kernel) = kernel {
            return bf16::multiply(kernel, &mut tile, write, scale, a, b);
        }
        if let Data::Floats(_) = b.data {
            return tile.multiply(write, scale, a, b);
        }
        WIDENED.with_borrow_mut(|widened| {
            for first in (0..b.rows).step_by(DEPTH) {
                let depth = DEPTH.min(b.rows - first);
                let write = if first == 0 { write } else { Write::Add };
                tile.multiply(write, scale, columns(a, first, depth), widen(b.band(first, depth), widened));
            }
        });
    });
}

pub(super) fn columns(matrix: Matrix<'_>, first: usize, count: usize) -> Matrix<'_> {
    matrix.transposed().band(first, count).transposed()
}

/// The matrix in f32, with the same orientation. It is copied only if it is mapped.
pub(super) fn widen<'a>(matrix: Matrix<'a>, into: &'a mut Buffer) -> Matrix<'a> {
    let Data::Mapped(model, start) = matrix.data else { return matrix };
    if matrix.column_stride != 1 {
        return widen(matrix.transposed(), into).transposed();
    }
    let into = into.at_least(matrix.rows * matrix.columns);
    model.read_rows(start, matrix.row_stride, matrix.columns, into);
    Matrix::new(into, matrix.rows, matrix.columns, matrix.columns)
}
