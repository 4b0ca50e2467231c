//! Computes a product in tiles, which threads can share. A mapped operand is widened to f32 one tile at a time.

use super::{DIAGONAL, Data, Matrix, Target, Write, mixed};
use crate::cpu::transpose::transpose;
use crate::cpu::{Buffer, tasks};
use std::cell::RefCell;

/// The columns of a tile. It is narrow and tall because the library packs the second operand again for every tile.
const WIDTH: usize = 64;
/// Tiles are made flatter until there are this many, as long as they keep [`MIN_HEIGHT`] rows.
const ENOUGH: usize = 48;
const MIN_HEIGHT: usize = 256;
/// The rows of a tile if the second operand is thin, such as a LoRA matrix. That is cheap to pack, and is not split.
const FLAT_ROWS: usize = 64;
/// A symmetric product up to this side has narrower tiles, so that they reach less far above the diagonal.
const SMALL_SIDE: usize = 256;
/// The most rows of the second operand that are widened or transposed at once.
const DEPTH: usize = 1024;
/// From this many rows of a tile on, a transposed copy of the second operand costs less than the library's own packing.
const TRANSPOSED_FROM: usize = 8;

thread_local! {
    /// A piece of the second operand, widened and then transposed.
    static PIECE: RefCell<[Buffer; 2]> = RefCell::new([0, 0].map(Buffer::zeros));
}

/// `into` = or += scale x a b.
pub(super) fn multiply(mut into: Target<'_>, write: Write, scale: f32, a: Matrix<'_>, b: Matrix<'_>) {
    assert_eq!(a.columns, b.rows, "inner dimensions of a matrix product");
    if let Some(kernel) = mixed::kernel_for([a.rows, a.columns, b.columns]) {
        return mixed::multiply(kernel, into, write, scale, a, b);
    }
    let (height, width) = tile_size(&into, b.rows);
    tasks::run(into.tiles(height, width), |(row, column, mut tile)| {
        let (a, b) = (a.band(row, tile.rows), columns(b, column, tile.columns));
        PIECE.with_borrow_mut(|[widened, transposed]| {
            for first in (0..b.rows.max(1)).step_by(DEPTH) {
                let depth = DEPTH.min(b.rows - first);
                let write = if first == 0 { write } else { Write::Add };
                let piece = widen(b.band(first, depth), widened);
                let piece = if a.rows < TRANSPOSED_FROM { piece } else { row_major(piece, transposed) };
                tile.multiply(write, scale, columns(a, first, depth), piece);
            }
        });
    });
}

fn tile_size(of: &Target<'_>, depth: usize) -> (usize, usize) {
    if of.is_lower {
        return (MIN_HEIGHT, if of.rows <= SMALL_SIDE { DIAGONAL } else { WIDTH });
    }
    if depth.min(of.columns) < WIDTH {
        return (FLAT_ROWS, DEPTH);
    }
    let bands = ENOUGH.div_ceil(of.columns.div_ceil(WIDTH)).min(of.rows / MIN_HEIGHT).max(1);
    (of.rows.div_ceil(bands).clamp(1, 4 * MIN_HEIGHT), WIDTH)
}

/// The matrix with contiguous rows. It is copied only if it is a transposed view.
fn row_major<'a>(matrix: Matrix<'a>, into: &'a mut Buffer) -> Matrix<'a> {
    let Matrix { rows, columns, column_stride: stride @ 2.., .. } = matrix else { return matrix };
    let into = into.at_least(rows * columns);
    transpose(matrix.floats(), columns, rows, stride, into, columns);
    Matrix::new(into, rows, columns, columns)
}

pub(super) fn columns(matrix: Matrix<'_>, first: usize, count: usize) -> Matrix<'_> {
    matrix.transposed().band(first, count).transposed()
}

/// Brings a mapped matrix into the cache in the order in which it is stored, which is faster than tile by tile.
pub(super) fn prefetch(matrix: Matrix<'_>) {
    const ROWS: usize = 64;
    let Data::Mapped(model, start) = matrix.data else { return };
    let Matrix { rows, columns, row_stride, .. } =
        if matrix.column_stride == 1 { matrix } else { matrix.transposed() };
    tasks::run((0..rows).step_by(ROWS), |first| {
        model.prefetch(start + first * row_stride, row_stride, ROWS.min(rows - first), columns);
    });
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
