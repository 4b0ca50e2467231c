//! Tests the emulated kernel, and the CPU's own where it has one.

use super::super::tiles;
use super::*;

fn kernels() -> impl Iterator<Item = Bf16> {
    [Bf16::EMULATED].into_iter().chain(Bf16::native())
}

/// A view of `values` with padded rows or, if it `is_transposed`, padded columns.
fn view(values: &[f32], rows: usize, columns: usize, is_transposed: bool) -> Matrix<'_> {
    match is_transposed {
        true => Matrix::new(values, columns, rows, rows + 1).transposed(),
        false => Matrix::new(values, rows, columns, columns + 1),
    }
}

fn product(kernel: Bf16, into: &mut [f32], stride: usize, write: Write, a: Matrix<'_>, b: Matrix<'_>) {
    with(Some(kernel), || tiles::multiply(Target::new(into, stride, a, b), write, 2.0, a, b));
}

#[test]
fn products_of_small_integers_are_exact_in_every_layout() {
    let values: Vec<f32> = (0..100_000_usize).map(|at| (at * at % 31) as f32 - 15.0).collect();
    let at = |matrix: Matrix<'_>, row: usize, column: usize| {
        matrix.floats()[row * matrix.row_stride + column * matrix.column_stride]
    };
    // Sizes just beyond a tile, a block and a pair.
    for (rows, depth, columns) in [(517, 65, 67), (65, 257, 197), (64, 300, 64)] {
        for (kernel, layout) in kernels().flat_map(|kernel| (0..8).map(move |layout| (kernel, layout))) {
            let a = view(&values, rows, depth, layout & 1 > 0);
            let b = view(&values[7..], depth, columns, layout & 2 > 0);
            let (write, kept) = if layout & 4 > 0 { (Write::Add, 0.5) } else { (Write::Replace, 0.0) };
            let mut into = vec![0.5; rows * (columns + 2)];
            product(kernel, &mut into, columns + 2, write, a, b);
            for (index, found) in into.iter().enumerate() {
                let (row, column) = (index / (columns + 2), index % (columns + 2));
                let sum = || (0..depth).map(|k| at(a, row, k) * at(b, k, column)).sum::<f32>();
                let expected = if column < columns { kept + 2.0 * sum() } else { 0.5 };
                assert_eq!(*found, expected, "layout {layout}, row {row}, column {column}");
            }
        }
    }
}

#[test]
fn operands_are_rounded_to_eight_bits_and_sums_are_not() {
    // Between 256 and 512, bfloat16 holds the even numbers. A tie goes to a multiple of four.
    for (value, nearest) in [(256.9, 256.0), (257.0, 256.0), (257.1, 258.0), (-259.0, -260.0)] {
        for kernel in kernels() {
            let (a, b, mut into) = (vec![value; 64 * 99], vec![3.0; 99 * 64], vec![0.0; 64 * 64]);
            product(
                kernel,
                &mut into,
                64,
                Write::Replace,
                Matrix::new(&a, 64, 99, 99),
                Matrix::new(&b, 99, 64, 64),
            );
            assert!(into.iter().all(|sum| *sum == 2.0 * 99.0 * 3.0 * nearest), "{value}: {}", into[0]);
        }
    }
}

#[test]
fn values_that_are_not_finite_stay_so() {
    for bits in [0x7f80_0001, 0x7fff_ffff, 0xffff_ffff] {
        assert!(f32::from_bits(rounded(f32::from_bits(bits))).is_nan());
    }
    assert_eq!(f32::from_bits(rounded(f32::NEG_INFINITY)), f32::NEG_INFINITY);
}

#[test]
fn a_precision_is_chosen_by_name() {
    assert!(Bf16::named("f32").unwrap().is_none() && Bf16::named("bf16").unwrap().is_some());
    assert!(Bf16::named("").unwrap().is_none() || Bf16::native().is_some());
    assert!(Bf16::named("fp16").unwrap_err().to_string().contains("f32 or bf16"));
}
