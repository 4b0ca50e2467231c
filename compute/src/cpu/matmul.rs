//! Single-threaded matrix products: a bounds-checked wrapper around the `gemm` crate.

use super::Buffer;
use super::transpose::transpose;
use crate::ending;
use gemm::{Parallelism, gemm};
use std::cell::RefCell;
use std::ops::RangeInclusive;

/// Rows of a, and values of b, with which the library's packing of a transposed b takes about as long as the product.
const FEW_ROWS: RangeInclusive<usize> = 16..=192;
const LARGE: usize = 1 << 18;
/// Columns of such a product that are made at once: they stay in the cache.
const BAND: usize = 384;

thread_local! {
    /// Scratch space for [`multiply_transposes`]. It grows to the largest size that the thread needs.
    static SCRATCH: RefCell<Buffer> = RefCell::new(Buffer::zeros(0));
}

/// A view of a matrix inside a slice.
#[derive(Clone, Copy)]
pub(crate) struct Matrix<'a> {
    data: &'a [f32],
    rows: usize,
    columns: usize,
    row_stride: usize,
    column_stride: usize,
}

/// The index past the last element that such a view reaches.
fn extent(rows: usize, columns: usize, row_stride: usize, column_stride: usize) -> usize {
    if rows == 0 || columns == 0 { 0 } else { (rows - 1) * row_stride + (columns - 1) * column_stride + 1 }
}

impl<'a> Matrix<'a> {
    /// A row-major view whose rows are `stride` apart.
    ///
    /// # Panics
    /// If the view reaches beyond the slice.
    #[inline]
    pub(crate) fn new(data: &'a [f32], rows: usize, columns: usize, stride: usize) -> Matrix<'a> {
        assert!(extent(rows, columns, stride, 1) <= data.len(), "matrix view beyond its slice");
        Matrix { data, rows, columns, row_stride: stride, column_stride: 1 }
    }

    /// Number of rows.
    #[inline]
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Number of columns.
    #[inline]
    pub(crate) fn columns(&self) -> usize {
        self.columns
    }

    /// The view of `rows` rows from `first` on.
    ///
    /// # Panics
    /// If they are not all in this view.
    pub(crate) fn band(self, first: usize, rows: usize) -> Matrix<'a> {
        assert!(first + rows <= self.rows, "rows beyond their matrix");
        Matrix { data: &self.data[first * self.row_stride..], rows, ..self }
    }

    /// All values, if they are stored row by row without gaps.
    pub(crate) fn contiguous(self) -> Option<&'a [f32]> {
        let is_dense = self.column_stride == 1 && self.row_stride == self.columns;
        is_dense.then(|| &self.data[..self.rows * self.columns])
    }

    /// The transposed view.
    #[inline]
    pub(crate) fn transposed(self) -> Matrix<'a> {
        Matrix {
            data: self.data,
            rows: self.columns,
            columns: self.rows,
            row_stride: self.column_stride,
            column_stride: self.row_stride,
        }
    }
}

/// What happens to the values that the destination held.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    /// They are overwritten, without being read.
    Replace,
    /// The product is added to them.
    Add,
}

/// `into` (row-major, rows `stride` apart) = or += scale x a b.
///
/// # Panics
/// If the inner dimensions differ or the product does not fit the slice.
#[inline]
pub(crate) fn multiply(
    into: &mut [f32],
    stride: usize,
    write: Write,
    scale: f32,
    a: Matrix<'_>,
    b: Matrix<'_>,
) {
    assert_eq!(a.columns, b.rows, "inner dimensions of a matrix product");
    assert!(b.columns <= stride || a.rows <= 1, "rows of a matrix product overlap");
    assert!(extent(a.rows, b.columns, stride, 1) <= into.len(), "matrix product beyond its slice");
    if ending::is_near() {
        return;
    }
    let is_transposed = a.column_stride == 1 && b.column_stride > 1;
    if is_transposed && write == Write::Replace && FEW_ROWS.contains(&a.rows) && b.rows * b.columns >= LARGE {
        return multiply_transposes(into, stride, scale, a, b.transposed());
    }
    // SAFETY: the assertions here and in `Matrix::new` keep every element of the three views inside its slice (strides
    // are not negative); `into` is borrowed exclusively, so it overlaps neither operand, and its elements are
    // distinct. `gemm` reads and writes nothing else.
    unsafe {
        gemm::<f32>(
            a.rows,
            b.columns,
            a.columns,
            into.as_mut_ptr(),
            1,
            stride as isize,
            write == Write::Add,
            a.data.as_ptr(),
            a.column_stride as isize,
            a.row_stride as isize,
            b.data.as_ptr(),
            b.column_stride as isize,
            b.row_stride as isize,
            1.0,
            scale,
            false,
            false,
            false,
            Parallelism::None,
        );
    }
}

/// `into` = scale x a w^T, computed as (w a^T)^T so that the library reads the weights without packing them.
fn multiply_transposes(into: &mut [f32], stride: usize, scale: f32, a: Matrix<'_>, weights: Matrix<'_>) {
    let (rows, depth) = (a.rows, a.columns);
    SCRATCH.with_borrow_mut(|scratch_space| {
        if scratch_space.len() < (depth + BAND) * rows {
            *scratch_space = Buffer::zeros((depth + BAND) * rows);
        }
        let (product, transposed) = scratch_space.split_at_mut(BAND * rows);
        transpose(a.data, rows, depth, a.row_stride, transposed, rows);
        for first in (0..weights.rows).step_by(BAND) {
            let data = &weights.data[first * weights.row_stride..];
            let band = Matrix::new(data, BAND.min(weights.rows - first), depth, weights.row_stride);
            multiply(product, rows, Write::Replace, scale, band, Matrix::new(transposed, depth, rows, rows));
            transpose(product, band.rows, rows, rows, &mut into[first..], stride);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn products_of_strided_and_transposed_views() {
        // a (2, 3) inside rows of 4; b (3, 2) as the transpose of (2, 3).
        let a = [1.0, 2.0, 3.0, 9.0, 4.0, 5.0, 6.0, 9.0];
        let b = [1.0, 0.0, 2.0, 0.0, 1.0, 1.0];
        let mut c = [10.0; 6];
        let (a, b) = (Matrix::new(&a, 2, 3, 4), Matrix::new(&b, 2, 3, 3).transposed());
        multiply(&mut c, 3, Write::Replace, 2.0, a, b);
        assert_eq!(c, [14.0, 10.0, 10.0, 32.0, 22.0, 10.0]);
        multiply(&mut c, 3, Write::Add, 1.0, a, b);
        assert_eq!(c, [21.0, 15.0, 10.0, 48.0, 33.0, 10.0]);
    }

    #[test]
    fn few_rows_times_large_transposed_weights() {
        // Small integers: every sum is exact. No size is a multiple of a tile or a band, and all rows have padding.
        let (rows, depth, columns) = (19, 333, 801);
        let values = |len: usize| (0..len).map(|at| (at * at % 7) as f32 - 3.0).collect::<Vec<_>>();
        let (a, w) = (values(rows * 335), values(columns * 334));
        let mut into = vec![0.5; rows * 803];
        let weights = Matrix::new(&w, columns, depth, 334).transposed();
        multiply(&mut into, 803, Write::Replace, 2.0, Matrix::new(&a, rows, depth, 335), weights);
        for (at, found) in into.iter().enumerate() {
            let (row, column) = (at / 803, at % 803);
            let sum = || (0..depth).map(|k| a[row * 335 + k] * w[column * 334 + k]).sum::<f32>();
            assert_eq!(*found, if column < columns { 2.0 * sum() } else { 0.5 }, "{row} {column}");
        }
    }

    #[test]
    #[should_panic(expected = "matrix view beyond its slice")]
    fn a_view_beyond_its_slice_panics() {
        let _ = Matrix::new(&[0.0; 5], 2, 3, 3);
    }
}
