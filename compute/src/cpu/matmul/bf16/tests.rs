//! Tests the emulated kernels, and the CPU's own where it has one.

use super::super::tiles;
use super::*;

fn kernels() -> impl Iterator<Item = Bf16> {
    let emulated = [
        Bf16::EMULATED,
        #[cfg(all(target_arch = "x86_64", target_os = "linux"))]
        amx::IN_SOFTWARE,
    ];
    emulated.into_iter().chain(Bf16::amx()).chain(Bf16::avx512())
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
    // Sizes just beyond a slab, a block and a pair.
    for (rows, depth, columns) in [(1029, 65, 67), (65, 257, 197), (64, 1300, 64), (97, 64, 1030)] {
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
    assert!(Bf16::named("").unwrap().is_none() || Bf16::amx().or(Bf16::avx512()).is_some());
    assert!(Bf16::named("fp16").unwrap_err().to_string().contains("f32 or bf16"));
}

#[test]
fn a_product_is_not_affected_by_what_an_earlier_one_packed() {
    for kernel in kernels() {
        let mut into = vec![0.0; 64 * 64];
        for (value, depth) in [(f32::NAN, 256), (1.0, 67)] {
            let values = vec![value; 64 * depth];
            let a = Matrix::new(&values, 64, depth, depth);
            product(kernel, &mut into, 64, Write::Replace, a, a.transposed());
        }
        assert!(into.iter().all(|sum| *sum == 2.0 * 67.0));
    }
}

#[test]
fn the_self_test_refuses_a_kernel_that_is_wrong() {
    assert!(kernels().all(Bf16::agrees_with_emulation));
    let faults: [fn(&kernel::Left, &kernel::Right, &mut kernel::Sums); 3] = [
        |left, right, sums| Bf16::EMULATED.add_product(left, &right[..PAIRS - LANES], sums),
        |left, right, sums| Bf16::EMULATED.add_product(left, right, &mut sums[..ROWS - 1]),
        |left, right, sums| {
            sums.fill([0.0; COLUMNS]);
            Bf16::EMULATED.add_product(left, right, sums);
        },
    ];
    assert!(faults.into_iter().all(|function| !Bf16 { function, rows: 1 }.agrees_with_emulation()));
}
