//! Matrix products: a bounds-checked wrapper around the `gemm-f32` crate.

pub(crate) mod mixed;
mod tiles;

use super::transpose::{transpose, transpose_dense};
use super::{Buffer, tasks};
use crate::ending;
use crate::huggingface::MappedModel;
use gemm_common::Parallelism;
use gemm_f32::gemm::f32::get_gemm_fn;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::ops::RangeInclusive;

/// Rows of a, and values of b, with which the library's packing of a transposed b takes about as long as the product.
const FEW_ROWS: RangeInclusive<usize> = 16..=192;
const LARGE: usize = 1 << 18;
/// Columns of such a product that are made at once: they stay in the cache.
const BAND: usize = 384;
/// The side of the blocks on a symmetric product's diagonal, which are computed whole. Tiles are multiples of it.
const DIAGONAL: usize = 32;

thread_local! {
    /// Scratch space for [`Target::multiply_transposes`]. It grows to the largest size that the thread needs.
    static SCRATCH: RefCell<Buffer> = RefCell::new(Buffer::zeros(0));
}

/// Where a matrix's values begin.
#[derive(Clone, Copy)]
enum Data<'a> {
    Floats(&'a [f32]),
    /// At this parameter of a model that is widened to f32 piece by piece. Only a product's second operand can be.
    Mapped(&'a MappedModel, usize),
}

/// A view of a matrix.
#[derive(Clone, Copy)]
pub(crate) struct Matrix<'a> {
    data: Data<'a>,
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
        Matrix { data: Data::Floats(data), rows, columns, row_stride: stride, column_stride: 1 }
    }

    /// A row-major view of a mapped model's parameters from `start` on.
    pub(crate) fn mapped(model: &'a MappedModel, start: usize, rows: usize, columns: usize) -> Matrix<'a> {
        Matrix { data: Data::Mapped(model, start), rows, columns, row_stride: columns, column_stride: 1 }
    }

    /// # Panics
    /// If the matrix is mapped.
    #[inline]
    fn floats(&self) -> &'a [f32] {
        let Data::Floats(data) = self.data else { panic!("a mapped matrix must be widened first") };
        data
    }

    /// Copies one row of a row-major matrix.
    pub(crate) fn copy_row(&self, row: usize, into: &mut [f32]) {
        debug_assert!(self.column_stride == 1 && into.len() == self.columns);
        match self.band(row, 1).data {
            Data::Floats(data) => into.copy_from_slice(&data[..self.columns]),
            Data::Mapped(model, start) => model.read(start, into),
        }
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
        let data = match self.data {
            Data::Floats(data) => Data::Floats(&data[first * self.row_stride..]),
            Data::Mapped(model, start) => Data::Mapped(model, start + first * self.row_stride),
        };
        Matrix { data, rows, ..self }
    }

    /// All values, if they are stored as f32, row by row without gaps.
    pub(crate) fn contiguous(self) -> Option<&'a [f32]> {
        let is_dense = self.column_stride == 1 && self.row_stride == self.columns;
        let Data::Floats(data) = self.data else { return None };
        is_dense.then(|| &data[..self.rows * self.columns])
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

/// `into` (row-major, rows `stride` apart) = or += scale x a b. The pool's threads share the work.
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
    let is_mixed = mixed::kernel_for([a.rows, a.columns, b.columns]).is_some();
    if is_mixed || tasks::are_split() || matches!(b.data, Data::Mapped(..)) {
        tiles::multiply(Target::new(into, stride, a, b), write, scale, a, b);
    } else {
        multiply_here(into, stride, write, scale, a, b);
    }
}

/// `into` (M, N) = or += the transpose of `a` (R, M) times `b` (R, N), as for a matrix's gradient. `spare` is as long as `a`.
pub(crate) fn multiply_transposed(
    into: &mut [f32],
    write: Write,
    a: &[f32],
    b: Matrix<'_>,
    spare: &mut [f32],
) {
    let (depth, rows) = (b.rows, a.len() / b.rows);
    // Mixed precision copies its operands anyway.
    let a = if mixed::kernel_for([rows, depth, b.columns]).is_some() {
        Matrix::new(a, depth, rows, rows).transposed()
    } else {
        transpose_dense(a, depth, rows, spare);
        Matrix::new(spare, rows, depth, depth)
    };
    multiply(into, b.columns, write, 1.0, a, b);
}

/// `into` (N, N) = scale x a b, for a product that is known to be symmetric. It computes little more than the lower triangle.
pub(crate) fn multiply_symmetric(into: &mut [f32], scale: f32, a: Matrix<'_>, b: Matrix<'_>) {
    let side = a.rows;
    tiles::multiply(Target { is_lower: true, ..Target::new(into, side, a, b) }, Write::Replace, scale, a, b);
    for end in (DIAGONAL..side).step_by(DIAGONAL) {
        let (first, (upper, lower)) = (end - DIAGONAL, into.split_at_mut(end * side));
        transpose(&lower[first..], side - end, DIAGONAL, side, &mut upper[first * side + end..], side);
    }
}

/// As [`multiply`], on the calling thread and for operands in f32.
#[inline]
pub(crate) fn multiply_here(
    into: &mut [f32],
    stride: usize,
    write: Write,
    scale: f32,
    a: Matrix<'_>,
    b: Matrix<'_>,
) {
    Target::new(into, stride, a, b).multiply(write, scale, a, b);
}

/// Exclusive access to a row-major matrix. Unlike a slice, it does not cover the gaps between its rows, so it can be
/// split by columns.
struct Target<'a> {
    start: *mut f32,
    rows: usize,
    columns: usize,
    stride: usize,
    /// Whether only the lower triangle is needed.
    is_lower: bool,
    borrowed: PhantomData<&'a mut [f32]>,
}

// SAFETY: a target is an exclusive borrow of f32 values, like `&mut [f32]`.
unsafe impl Send for Target<'_> {}

impl<'a> Target<'a> {
    /// Space for the product a b.
    #[inline]
    fn new(into: &'a mut [f32], stride: usize, a: Matrix<'_>, b: Matrix<'_>) -> Target<'a> {
        assert!(b.columns <= stride || a.rows <= 1, "rows of a matrix product overlap");
        assert!(extent(a.rows, b.columns, stride, 1) <= into.len(), "matrix product beyond its slice");
        Target {
            start: into.as_mut_ptr(),
            rows: a.rows,
            columns: b.columns,
            stride,
            is_lower: false,
            borrowed: PhantomData,
        }
    }

    /// Disjoint tiles of at most this size, each with its first row and column. Those of a lower triangle begin at the diagonal.
    fn tiles(&mut self, height: usize, width: usize) -> impl Iterator<Item = (usize, usize, Target<'_>)> {
        let Target { start, rows, columns, stride, is_lower, borrowed } = *self;
        (0..rows).step_by(height).flat_map(move |first| {
            (0..columns).step_by(width).filter_map(move |column| {
                let row = first + if is_lower { column } else { 0 };
                let (rows, columns) = (height.min(rows.saturating_sub(row)), width.min(columns - column));
                let (start, is_lower) = (start.wrapping_add(row * stride + column), is_lower && first == 0);
                (rows > 0).then_some((
                    row,
                    column,
                    Target { start, rows, columns, stride, is_lower, borrowed },
                ))
            })
        })
    }

    fn row(&mut self, row: usize) -> &mut [f32] {
        assert!(row < self.rows, "a row beyond its matrix");
        // SAFETY: the row is part of this target, which is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.start.add(row * self.stride), self.columns) }
    }

    /// This = or += scale x a b.
    #[inline]
    fn multiply(&mut self, write: Write, scale: f32, a: Matrix<'_>, b: Matrix<'_>) {
        assert_eq!(a.columns, b.rows, "inner dimensions of a matrix product");
        assert_eq!((a.rows, b.columns), (self.rows, self.columns), "outer dimensions of a matrix product");
        if ending::is_near() {
            return;
        }
        let is_transposed = a.column_stride == 1 && b.column_stride > 1;
        if is_transposed
            && write == Write::Replace
            && FEW_ROWS.contains(&a.rows)
            && b.rows * b.columns >= LARGE
        {
            return self.multiply_transposes(scale, a, b.transposed());
        }
        // The kernel wants a column-major target, so it computes the transpose, b^T a^T. With a stride of 1 either order is
        // column-major, and the target is passed as it is.
        let (a, b, row_stride, column_stride) = match self.stride {
            0 | 1 => (a, b, self.stride, 1),
            stride => (b.transposed(), a.transposed(), 1, stride),
        };
        // SAFETY: the assertions here, in `Target::new` and in `Matrix::new` keep every element of the three views inside
        // its slice (strides are not negative). The target is borrowed exclusively, so it overlaps neither operand, and its
        // elements are distinct. The kernel reads and writes nothing else.
        unsafe {
            get_gemm_fn()(
                a.rows,
                b.columns,
                a.columns,
                self.start,
                column_stride as isize,
                row_stride as isize,
                write == Write::Add,
                a.floats().as_ptr(),
                a.column_stride as isize,
                a.row_stride as isize,
                b.floats().as_ptr(),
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

    /// This = scale x a w^T, computed as (w a^T)^T so that the library reads the weights without packing them.
    fn multiply_transposes(&mut self, scale: f32, a: Matrix<'_>, weights: Matrix<'_>) {
        let (rows, depth) = (a.rows, a.columns);
        SCRATCH.with_borrow_mut(|scratch_space| {
            let (products, transposed) =
                scratch_space.at_least((depth + 2 * BAND) * rows).split_at_mut(2 * BAND * rows);
            let (product, result) = products.split_at_mut(BAND * rows);
            transpose(a.floats(), rows, depth, a.row_stride, transposed, rows);
            for first in (0..weights.rows).step_by(BAND) {
                let band = weights.band(first, BAND.min(weights.rows - first));
                multiply_here(
                    product,
                    rows,
                    Write::Replace,
                    scale,
                    band,
                    Matrix::new(transposed, depth, rows, rows),
                );
                transpose(product, band.rows, rows, rows, result, BAND);
                for (row, result) in result.chunks_exact(BAND).enumerate() {
                    self.row(row)[first..][..band.rows].copy_from_slice(&result[..band.rows]);
                }
            }
        });
    }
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
    fn symmetric_products_are_complete() {
        for (side, kernel) in [1, 32, 33, 130, 333, 1100]
            .into_iter()
            .flat_map(|side| [None, Some(mixed::Kernel::EMULATED)].map(|kernel| (side, kernel)))
        {
            let x: Vec<f32> = (0..side * 64).map(|at| (at * at % 13) as f32 - 6.0).collect();
            let (view, mut into) = (Matrix::new(&x, side, 64, 64), vec![f32::NAN; side * side]);
            mixed::with(kernel, || multiply_symmetric(&mut into, 2.0, view, view.transposed()));
            for (at, found) in into.iter().enumerate() {
                let sum: f32 = (0..64).map(|k| x[at / side * 64 + k] * x[at % side * 64 + k]).sum();
                assert_eq!(*found, 2.0 * sum, "side {side}, value {at}");
            }
        }
    }

    #[test]
    #[should_panic(expected = "matrix view beyond its slice")]
    fn a_view_beyond_its_slice_panics() {
        let _ = Matrix::new(&[0.0; 5], 2, 3, 3);
    }
}
