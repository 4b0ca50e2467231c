use super::*;
use crate::cpu::gelu::{bias_gelu, bias_gelu_backward};
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::cpu::mlp::{relu, relu_backward};
use crate::cpu::reduce::{add_bias, add_column_sums};
use crate::gpu::Array;
use crate::gpu::testing::{array, assert_close, cooperative, emulating, gpu, random, values};

/// Products differ by the order of their sums: relative to 1 + the value, at a depth of up to 300 and inputs in [-1, 1]. The
/// largest difference found is 4e-6.
const TOLERANCE: f32 = 1e-5;

/// The product by the CPU's kernel.
fn expected(product: Product, a: &[f32], b: &[f32]) -> Vec<f32> {
    let Product { rows, columns, depth, .. } = product;
    let mut out = vec![0.0; rows * columns];
    let a = match product.a_transposed {
        true => Matrix::new(a, depth, rows, rows).transposed(),
        false => Matrix::new(a, rows, depth, depth),
    };
    let b = match product.b_transposed {
        true => Matrix::new(b, columns, depth, depth).transposed(),
        false => Matrix::new(b, depth, columns, columns),
    };
    multiply(&mut out, columns, Write::Replace, 1.0, a, b);
    out
}

fn run(dispatch: &Dispatch) {
    gpu().run([dispatch]);
    gpu().wait().unwrap();
}

/// Covers sizes next to tile borders, both operand layouts and all tile sizes. The two larger tiles sum in the
/// same order, so they give the same bits.
#[test]
fn products_are_those_of_the_cpu_at_odd_sizes() {
    let cases = [
        (Product::new(1, 4, 4), 1),
        (Product::new(65, 68, 36), 2),
        (Product::new(131, 132, 300), 3),
        (Product::new(68, 60, 33).a_transposed(), 4),
        (Product::new(132, 128, 77).a_transposed(), 5),
        (Product::new(63, 64, 100).b_transposed(), 6),
        (Product::new(129, 196, 20).b_transposed(), 7),
        (Product::new(64, 256, 64), 8),
    ];
    for (product, seed) in cases {
        let (a, b) =
            (random(seed, product.rows * product.depth), random(seed + 100, product.depth * product.columns));
        let (a_there, b_there) = (array(&a), array(&b));
        let into = array(&vec![f32::NAN; product.rows * product.columns]);
        let expected: Vec<f32> = expected(product, &a, &b).iter().map(|value| 2.0 * value).collect();
        let [_, medium, large] = [32, 64, 128].map(|side| {
            let epilogue = Epilogue::Replace { into: into.all(), scale: 2.0 };
            run(&product.dispatch_with(
                gpu(),
                Tiling::whole(Tile::Floats(side)),
                a_there.all(),
                b_there.all(),
                epilogue,
            ));
            let found = values(&into, product.rows * product.columns);
            // Tiles of 32 sum in another order than the CPU, whose own errors then show: a difference of 1e-5 was found where
            // they were 5e-6 from the exact product, and the CPU 9e-6.
            let tolerance = if side == 32 { 2.0 * TOLERANCE } else { TOLERANCE };
            assert_close(&found, &expected, tolerance, &format!("{product:?}, tiles of {side}"));
            found
        });
        assert_eq!(medium, large, "{product:?}");
    }
}

/// Times one, a value that is stored in 16 bits comes back rounded to 11 digits.
#[test]
fn operands_and_results_may_have_16_bits() {
    let product = Product::new(70, 68, 68);
    let one: Vec<f32> = (0..68 * 68).map(|place| f32::from(place % 69 == 0)).collect();
    let x: Vec<f32> = random(1, 70 * 68).iter().map(|value| 1e3 * value).collect();
    let (there, one, back) = (array(&x), array(&one), array(&x));
    let halves = gpu().with_f16().activations("halves", x.len());
    for (from, into) in [(&there, &halves), (&halves, &back)] {
        let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
        run(&product.dispatch(gpu(), from.all(), one.all(), epilogue));
    }
    // Drivers may truncate instead of rounding.
    let rounded = |x: f32| (x.abs() / 1024.0).max(1e-7);
    let found = values(&back, x.len());
    assert!(found.iter().zip(&x).all(|(found, x)| (found - x).abs() <= rounded(*x)));
    assert_ne!(found, x);

    // Once as the input of a layer, and once transposed as for the weights' gradient.
    let weights = random(2, 70 * 68);
    let transposed = Product::new(68, 68, 70).a_transposed();
    let into = array(&vec![0.0_f32; 68 * 68]);
    let epilogue = Epilogue::Replace { into: into.all(), scale: 1e-3 };
    run(&transposed.dispatch(gpu(), halves.all(), array(&weights).all(), epilogue));
    let expected: Vec<f32> =
        expected(transposed, &found, &weights).iter().map(|value| 1e-3 * value).collect();
    assert_close(&values(&into, 68 * 68), &expected, TOLERANCE, "transposed");
}

#[test]
fn tiles_are_the_largest_that_fill_all_compute_units() {
    assert_eq!(Product::new(1024, 1024, 64).side(), 128);
    assert_eq!(Product::new(768, 384, 64).side(), 64);
    assert_eq!(Product::new(128, 128, 64).side(), 32);
    assert_eq!(Product { batch: 64, ..Product::new(128, 128, 64) }.side(), 128);
}

#[test]
fn a_batch_is_products_one_behind_the_other() {
    let product = Product { batch: 3, ..Product::new(20, 12, 8) };
    let (a, b) = (random(1, 3 * 20 * 8), random(2, 3 * 8 * 12));
    let into = array(&vec![0.0_f32; 3 * 20 * 12]);
    let epilogue = Epilogue::Add { into: into.all(), scale: 1.0 };
    run(&product.dispatch(gpu(), array(&a).all(), array(&b).all(), epilogue));
    let found = values(&into, 3 * 20 * 12);
    for index in 0..3 {
        let expected = expected(product, &a[index * 160..], &b[index * 96..]);
        assert_close(&found[index * 240..][..240], &expected, TOLERANCE, "a batch");
    }
}

struct Operands {
    product: Product,
    plain: Vec<f32>,
    a: Array,
    b: Array,
    bias: Vec<f32>,
    beside: Vec<f32>,
}

fn operands() -> Operands {
    let product = Product::new(67, 76, 24);
    let (a, b) = (random(1, 67 * 24), random(2, 24 * 76));
    Operands {
        product,
        plain: expected(product, &a, &b),
        a: array(&a),
        b: array(&b),
        bias: random(3, 76),
        beside: random(4, 67 * 76),
    }
}

#[test]
fn bias_and_residual_are_added() {
    let Operands { product, plain, a, b, bias, beside } = operands();
    let (into, bias_there, before) = (array(&beside), array(&bias), array(&beside));
    let with_bias: Vec<f32> = plain.iter().enumerate().map(|(i, value)| value + bias[i % 76]).collect();
    let epilogue = Epilogue::Bias { into: into.all(), bias: bias_there.all() };
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    assert_close(&values(&into, plain.len()), &with_bias, TOLERANCE, "bias");
    let epilogue =
        Epilogue::Residual { into: into.all(), bias: Some(bias_there.all()), before: before.all() };
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    let expected: Vec<f32> = with_bias.iter().zip(&beside).map(|(a, b)| a + b).collect();
    assert_close(&values(&into, plain.len()), &expected, TOLERANCE, "residual");
}

#[test]
fn gelu_and_its_derivative_match_the_cpu() {
    let Operands { product, mut plain, a, b, bias, beside } = operands();
    let (expanded, active, into) = (array(&beside), array(&beside), array(&beside));
    let bias_there = array(&bias);
    let epilogue = Epilogue::Gelu { expanded: expanded.all(), bias: bias_there.all(), active: active.all() };
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    let (mut derivative, mut out) = (plain.clone(), vec![0.0; plain.len()]);
    bias_gelu(&mut plain, &bias, &mut out);
    assert_close(&values(&expanded, plain.len()), &plain, TOLERANCE, "before GELU");
    assert_close(&values(&active, plain.len()), &out, TOLERANCE, "GELU");

    let epilogue = Epilogue::GeluBackward { into: into.all(), expanded: expanded.all() };
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    bias_gelu_backward(&plain, &mut out, &mut derivative, &mut [0.0; 76]);
    assert_close(&values(&into, plain.len()), &derivative, TOLERANCE, "GELU backward");
}

#[test]
fn relu_and_its_derivative_match_the_cpu() {
    let Operands { product, plain, a, b, bias, beside } = operands();
    let (active, bias_there) = (array(&beside), array(&bias));
    let epilogue = Epilogue::Relu { into: active.all(), bias: bias_there.all() };
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    let mut expected = plain.clone();
    add_bias(&mut expected, &bias);
    relu(&mut expected);
    let mut found = values(&active, plain.len());
    assert_close(&found, &expected, TOLERANCE, "ReLU");

    run(&product.dispatch(gpu(), a.all(), b.all(), Epilogue::ReluBackward { active: active.all() }));
    relu_backward(&mut found, &plain);
    assert_close(&values(&active, plain.len()), &found, TOLERANCE, "ReLU backward");

    // NaN must not turn into zero.
    gpu().write(&bias_there, 5, &[f32::NAN]);
    run(&product.dispatch(gpu(), a.all(), b.all(), epilogue));
    assert!(values(&active, 76)[5].is_nan());
}

#[test]
fn the_gradient_of_weights_comes_with_that_of_their_bias() {
    let product = Product::new(72, 140, 45).a_transposed();
    let (a, b) = (random(1, 72 * 45), random(2, 140 * 45));
    let (a_there, b_there) = (array(&a), array(&b));
    for side in [32, 64, 128] {
        let (into, sums) = (array(&vec![9.0_f32; 72 * 140]), array(&[9.0_f32; 140]));
        let epilogue = Epilogue::WithSums { into: into.all(), sums: sums.all() };
        run(&product.dispatch_with(
            gpu(),
            Tiling::whole(Tile::Floats(side)),
            a_there.all(),
            b_there.all(),
            epilogue,
        ));
        assert_close(&values(&into, 72 * 140), &expected(product, &a, &b), TOLERANCE, "weights");
        let columns = |of: &[f32], width| {
            let mut sums = vec![0.0; width];
            add_column_sums(of, &mut sums);
            sums
        };
        assert_close(&values(&sums, 140), &columns(&b, 140), TOLERANCE, "bias");
        let epilogue = Epilogue::WithRowSums { into: into.all(), sums: sums.all() };
        run(&product.dispatch_with(
            gpu(),
            Tiling::whole(Tile::Floats(side)),
            a_there.all(),
            b_there.all(),
            epilogue,
        ));
        assert_close(&values(&into, 72 * 140), &expected(product, &a, &b), TOLERANCE, "transposed weights");
        assert_close(&values(&sums, 72), &columns(&a, 72), TOLERANCE, "bias of transposed weights");
    }
}

/// Multiples of 1/8 from -1 to 1. Their products and sums are exact, also with operands in f16.
fn eighths(seed: u64, len: usize) -> Vec<f32> {
    random(seed, len).iter().map(|value| (8.0 * value).round() / 8.0).collect()
}

fn computed(gpu: &Gpu, tiling: Tiling, product: Product, a: &[f32], b: &[f32]) -> Vec<f32> {
    let into = array(&vec![f32::NAN; product.batch * product.rows * product.columns]);
    let epilogue = Epilogue::Replace { into: into.all(), scale: 1.0 };
    run(&product.dispatch_with(gpu, tiling, array(a).all(), array(b).all(), epilogue));
    values(&into, into.len())
}

#[test]
fn a_split_depth_and_some_columns_of_an_operand_give_the_same_product() {
    let gpu = cooperative();
    for (product, tile) in [
        (Product::new(37, 8, 780), Tile::Floats(32)),
        (Product::new(68, 12, 780).a_transposed().b_transposed(), Tile::Floats(64)),
        (Product::new(20, 12, 780).b_transposed(), Tile::Cooperative),
    ] {
        let (tiling, [rows, columns]) = (Tiling { tile, is_split: true }, product.stored_a());
        assert_eq!(product.splits(&gpu, tiling), 3);
        let (a, b) = (eighths(1, rows * columns), eighths(2, 780 * product.columns));
        let wider: Vec<f32> =
            a.chunks(columns).flat_map(|row| [&[f32::NAN; 8], row, &[f32::NAN; 4]].concat()).collect();
        let found = computed(&gpu, tiling, product.a_within(8, columns + 12), &wider, &b);
        assert_eq!(found, expected(product, &a, &b), "{product:?}");
    }
}

#[test]
fn a_symmetric_product_is_complete() {
    let product = Product { batch: 2, is_symmetric: true, ..Product::new(140, 140, 8).b_transposed() };
    let x = eighths(1, 2 * 140 * 8);
    let both: Vec<f32> = x.chunks(140 * 8).flat_map(|x| expected(product, x, x)).collect();
    for tile in [Tile::Floats(32), Tile::Floats(128), Tile::Cooperative] {
        assert_eq!(computed(&cooperative(), Tiling::whole(tile), product, &x, &x), both, "{tile:?}");
    }
}

#[test]
fn cooperative_products_are_right_for_both_units_and_any_number_of_subgroups() {
    let plain = Product::new(132, 136, 36);
    let (a, b) = (eighths(1, 132 * 36), eighths(2, 36 * 136));
    for (unit, subgroups, product) in
        [(16, 4, plain), (16, 8, plain.a_transposed().b_transposed()), (8, 16, plain.a_transposed())]
    {
        let found = computed(&emulating(unit, subgroups), Tiling::whole(Tile::Cooperative), product, &a, &b);
        assert_eq!(found, expected(product, &a, &b), "{subgroups} subgroups with matrices of {unit}");
    }
}

#[test]
fn cooperative_products_scale_operands_that_are_outside_the_range_of_f16() {
    let (product, tiling) = (Product::new(68, 8, 100).a_transposed(), Tiling::whole(Tile::Cooperative));
    let b: Vec<f32> = random(2, 800).iter().map(|value| 1e6 * value).collect();
    // The size of the first half of the depth, and of the second.
    for sizes in [[1e-9, 1e-9], [0.0, 1e-20], [1e-12, 1e-5], [1.0, 500.0], [1.0, 3000.0], [1e9, 1.0_f32]] {
        let mut a: Vec<f32> =
            (0..).zip(random(1, 6800)).map(|(at, value)| sizes[at / 3400] * value).collect();
        let relative = |values: Vec<f32>| {
            values.iter().map(|value| value / 1e6 / sizes[0].max(sizes[1])).collect::<Vec<_>>()
        };
        let found = relative(computed(&cooperative(), tiling, product, &a, &b));
        // Each of 100 terms is off by up to 2^-9, with a random sign.
        assert_close(&found, &relative(expected(product, &a, &b)), 1e-2, &format!("{sizes:?}"));
        for wrong in [f32::NAN, f32::INFINITY] {
            a[68 * 70] = wrong;
            assert!(!computed(&cooperative(), tiling, product, &a, &b)[0].is_finite());
        }
    }
}
