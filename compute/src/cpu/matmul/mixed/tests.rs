//! Tests the emulated kernels, and the CPU's own where it has one.

use super::super::tiles;
use super::kernel::{Format, LANES};
use super::*;
use rand_chacha::rand_core::Rng;

/// The kernels for bfloat16.
fn kernels() -> impl Iterator<Item = Kernel> {
    let emulated = [
        Kernel::EMULATED,
        #[cfg(all(target_arch = "x86_64", target_os = "linux"))]
        amx::IN_SOFTWARE,
    ];
    emulated.into_iter().chain(Kernel::amx()).chain(Kernel::avx512())
}

/// A view of `values` with padded rows or, if it `is_transposed`, padded columns.
fn view(values: &[f32], rows: usize, columns: usize, is_transposed: bool) -> Matrix<'_> {
    match is_transposed {
        true => Matrix::new(values, columns, rows, rows + 1).transposed(),
        false => Matrix::new(values, rows, columns, columns + 1),
    }
}

fn product(kernel: Kernel, into: &mut [f32], stride: usize, write: Write, a: Matrix<'_>, b: Matrix<'_>) {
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
    for kernel in kernels().chain(Kernel::int16()) {
        for (bits, layout) in [0x7f80_0001, 0x7fff_ffff, 0xffff_ffff, 0xff80_0000].into_iter().zip(0..) {
            let (mut values, mut into) = (vec![1.0; 64 * 65], vec![0.0; 64 * 64]);
            values[0] = f32::from_bits(bits);
            let (a, b) = (view(&values, 64, 64, layout & 1 > 0), view(&values, 64, 64, layout & 2 > 0));
            product(kernel, &mut into, 64, Write::Replace, a, b);
            for (at, sum) in into.iter().enumerate() {
                assert_eq!(sum.is_finite(), at >= 64 && at % 64 > 0, "{bits:x}, value {at}");
            }
        }
    }
}

/// Each of a block's 256 values is off by a uniform share of at most half a unit, and a unit is 1 / 16,380 of the block's norm. The
/// error's standard deviation is then 2.5e-5 of the product of the two norms, and 2e-4 is eight times that.
#[test]
fn products_of_16_bit_integers_are_accurate_at_any_scale_and_in_every_layout() {
    let Some(kernel) = Kernel::int16() else { return };
    let mut random = crate::rng::stream([1; 32], 0);
    let mut draw = |len: usize, scale: f32| -> Vec<f32> {
        // Some values are outliers, as in a language model's activations.
        let value = |bits: u32| {
            scale * (bits as i32) as f32 / 2e9 * if bits.is_multiple_of(512) { 1000.0 } else { 1.0 }
        };
        (0..len).map(|_| value(random.next_u32())).collect()
    };
    let line = |matrix: Matrix<'_>, row: usize| -> Vec<f64> {
        let at = |column| matrix.floats()[row * matrix.row_stride + column * matrix.column_stride];
        (0..matrix.columns).map(|column| f64::from(at(column))).collect()
    };
    let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
    for (rows, depth, columns, scale) in [(1029, 65, 67, 1.0), (65, 257, 197, 1e-12), (64, 1300, 64, 1e9)] {
        let (left, right) = (draw(100_000, scale), draw(100_000, 0.02));
        for layout in 0..4 {
            let (a, b) =
                (view(&left, rows, depth, layout & 1 > 0), view(&right, depth, columns, layout & 2 > 0));
            let mut into = vec![f32::NAN; rows * columns];
            product(kernel, &mut into, columns, Write::Replace, a, b);
            let b: Vec<_> = (0..columns).map(|column| line(b.transposed(), column)).collect();
            for (row, found) in into.chunks(columns).enumerate() {
                let a = line(a, row);
                for (found, b) in found.iter().zip(&b) {
                    let error = (f64::from(*found) / 2.0 - dot(&a, b)) / (dot(&a, &a) * dot(b, b)).sqrt();
                    assert!(error.abs() < 2e-4, "layout {layout}, row {row}: {error}");
                }
            }
        }
    }
}

/// A block with a single value has the largest integer, and two equal blocks have the largest product.
#[test]
fn no_integer_overflows_and_zeros_stay_zeros() {
    let Some(kernel) = Kernel::int16() else { return };
    let (mut values, mut into) = (vec![0.0; 257 * 256], vec![f32::NAN; 257 * 257]);
    values.iter_mut().step_by(257).take(256).for_each(|value| *value = -3.0);
    let a = Matrix::new(&values, 257, 256, 256);
    product(kernel, &mut into, 257, Write::Replace, a, a.transposed());
    for (at, found) in into.into_iter().enumerate() {
        let expected = if at % 258 == 0 && at < 256 * 257 { 2.0 * 9.0 } else { 0.0 };
        assert!((found - expected).abs() <= 1e-6 * expected, "value {at}: {found}");
    }
}

#[test]
fn a_precision_is_chosen_by_name() {
    assert!(Kernel::named("f32").unwrap().is_none() && Kernel::named("bf16").unwrap().is_some());
    assert!(Kernel::named("").unwrap().is_none_or(|kernel| kernel.rows > Kernel::EMULATED.rows));
    assert!(Kernel::named("fp16").unwrap_err().to_string().contains("f32 or bf16"));
}

#[test]
fn a_product_is_not_affected_by_what_an_earlier_one_packed() {
    for kernel in kernels().chain(Kernel::int16()) {
        let [first, _, again] = [(1.0, 67), (f32::NAN, 256), (1.0, 67)].map(|(value, depth)| {
            let (values, mut into) = (vec![value; 64 * depth], vec![0.0; 64 * 64]);
            let a = Matrix::new(&values, 64, depth, depth);
            product(kernel, &mut into, 64, Write::Replace, a, a.transposed());
            into
        });
        assert_eq!(first, again);
        assert!(kernel.format == Format::Int16 || again.iter().all(|sum| *sum == 2.0 * 67.0));
    }
}

#[test]
fn the_self_test_refuses_a_kernel_that_is_wrong() {
    assert!(kernels().all(Kernel::agrees_with_emulation));
    let faults: [fn(&kernel::Left, &kernel::Right, &kernel::Units, &mut kernel::Sums); 3] = [
        |left, right, units, sums| Kernel::EMULATED.add_product(left, &right[..PAIRS - LANES], units, sums),
        |left, right, units, sums| Kernel::EMULATED.add_product(left, right, units, &mut sums[..ROWS - 1]),
        |left, right, units, sums| {
            sums.fill([0.0; COLUMNS]);
            Kernel::EMULATED.add_product(left, right, units, sums);
        },
    ];
    assert!(
        faults.into_iter().all(|function| !Kernel { function, ..Kernel::EMULATED }.agrees_with_emulation())
    );
}
