use super::*;
use crate::cpu::gelu::{bias_gelu, bias_gelu_backward};
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::cpu::mlp::{relu, relu_backward};
use crate::cpu::reduce::{add_bias, add_column_sums};
use crate::gpu::Array;
use crate::gpu::adapters::upload_packed;
use crate::gpu::testing::{array, assert_close, cooperative, emulating, gpu, halves, random, values};
use crate::huggingface::{Packing, Quantization};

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

impl Product {
    fn dispatch_with(
        self,
        gpu: &Gpu,
        tiling: Tiling,
        a: View<'_>,
        b: View<'_>,
        epilogue: Epilogue<'_>,
    ) -> Dispatch {
        let job = Multiplication { product: self, operands: [a, b], thin: None, epilogue };
        job.dispatch(gpu, tiling, &job.buffers())
    }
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
    let halves = gpu().with_f16().operands("halves", x.len());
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
    let epilogue = Epilogue::Add { into: into.all() };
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

/// The device with the tiles that a real GPU gets.
fn as_real(gpu: &Gpu) -> std::sync::Arc<Gpu> {
    gpu.with(|gpu| gpu.adapter.software = false)
}

/// The values in the number type that this device's products read.
fn operand(gpu: &Gpu, values: &[f32]) -> Array {
    if gpu.f16 { halves(values) } else { array(values) }
}

fn default_tiling(gpu: &Gpu, product: Product) -> Tiling {
    let tiling = product.tilings(gpu, gpu.f16)[0];
    assert_eq!(matches!(tiling.tile, Tile::Units(..)), gpu.cooperative.is_some(), "{product:?}");
    tiling
}

/// Checks a product to the bit. One with a transposed a comes with the sums of that, and any other with a thin product of this depth.
fn check(gpu: &Gpu, tiling: Tiling, product: Product, thin_depth: usize) {
    let Product { rows, columns, depth, .. } = product;
    let (a, b) = (eighths(1, rows * depth), eighths(2, depth * columns));
    let thin = Product { b_transposed: thin_depth % 8 == 4, ..Product::new(rows, columns, thin_depth) };
    let (thin_a, thin_b) = (eighths(3, rows * thin_depth), eighths(4, thin_depth * columns));
    let there = [&a, &b, &thin_a, &thin_b].map(|values| operand(gpu, values));
    let [into, sums] = [rows * columns, rows].map(|len| array(&vec![f32::NAN; len]));
    let job = Multiplication {
        product,
        operands: [there[0].all(), there[1].all()],
        thin: (thin_depth > 0).then(|| Thin {
            operands: [there[2].all(), there[3].all()],
            depth: thin_depth,
            b_transposed: thin.b_transposed,
        }),
        epilogue: match product.a_transposed {
            true => Epilogue::WithRowSums { into: into.all(), sums: sums.all() },
            false => Epilogue::Replace { into: into.all(), scale: 1.0 },
        },
    };
    gpu.run([&job.dispatch(gpu, tiling, &job.buffers())]);
    gpu.wait().unwrap();
    let mut all = expected(product, &a, &b);
    if thin_depth > 0 {
        crate::cpu::reduce::add(&mut all, &expected(thin, &thin_a, &thin_b));
    }
    assert!(values(&into, rows * columns) == all, "{product:?}, {tiling:?}");
    if product.a_transposed {
        let mut expected = vec![0.0; rows];
        add_column_sums(&a, &mut expected);
        assert_eq!(values(&sums, rows), expected, "{product:?}, {tiling:?}");
    }
}

#[test]
fn a_split_depth_and_a_thin_product_give_the_same_sums() {
    for (gpu, product, thin) in [
        (gpu().clone(), Product::new(37, 8, 780), 36),
        (gpu().clone(), Product::new(37, 8, 20).b_transposed(), 8),
        (gpu().clone(), Product::new(68, 12, 777).a_transposed(), 0),
        (cooperative(), Product::new(21, 8, 776), 12),
    ] {
        check(&gpu, Tiling { splits: 3, ..default_tiling(&gpu, product) }, product, thin);
    }
}

#[test]
fn a_symmetric_product_is_complete() {
    let gpu = cooperative();
    check_symmetric(&gpu, |product| {
        vec![Tiling::whole(Tile::Floats(32)), Tiling::whole(Tile::Floats(128)), default_tiling(&gpu, product)]
    });
}

fn check_symmetric(gpu: &Gpu, tilings: impl Fn(Product) -> Vec<Tiling>) {
    let product = Product { batch: 2, is_symmetric: true, ..Product::new(140, 140, 8).b_transposed() };
    let x = eighths(1, 2 * 140 * 8);
    let both: Vec<f32> = x.chunks(140 * 8).flat_map(|x| expected(product, x, x)).collect();
    let there = halves(&x);
    for tiling in tilings(product) {
        let into = halves(&vec![f32::NAN; both.len()]);
        run(&product.dispatch_with(
            gpu,
            tiling,
            there.all(),
            there.all(),
            Epilogue::Replace { into: into.all(), scale: 1.0 },
        ));
        assert!(values(&into, both.len()) == both, "{tiling:?}");
    }
}

#[test]
fn matrix_units_are_right_at_odd_sizes_for_both_units_and_several_sizes_of_subgroups() {
    for (unit, lanes, product, thin) in [
        (16, 32, Product::new(67, 20, 72).b_transposed(), 8),
        (16, 64, Product::new(72, 24, 69).a_transposed(), 0),
        (8, 32, Product::new(35, 24, 40), 0),
    ] {
        let gpu = as_real(&emulating(unit, lanes));
        check(&gpu, default_tiling(&gpu, product), product, thin);
    }
}

#[test]
fn frozen_weights_are_decoded_while_their_tile_is_loaded() {
    let (product, a) = (Product::new(5, 24, 40).b_transposed(), eighths(1, 5 * 40));
    for packing in [
        Packing::F32,
        Packing::Bf16,
        Packing::Quantized(Quantization::Int8),
        Packing::Quantized(Quantization::Nf4),
    ] {
        let (gpu, mut b) = (cooperative(), random(2, 24 * 40));
        let (frozen, into) =
            (gpu.array_of("frozen", std::iter::once(0..b.len()), packing), array(&[f32::NAN; 5 * 24]));
        upload_packed(&gpu, &frozen, &packing.round(&mut b));
        let tiling = default_tiling(&gpu, product);
        run(&product.dispatch_with(
            &gpu,
            tiling,
            halves(&a).all(),
            frozen.all(),
            Epilogue::Replace { into: into.all(), scale: 1.0 },
        ));
        // Each of 40 terms is off by up to 2^-11, with a random sign.
        assert_close(&values(&into, 5 * 24), &expected(product, &a, &b), 3e-3, &format!("{packing:?}"));
    }
}

#[test]
#[ignore = "compiles dozens of kernels; `./test long gpu-self-test` runs it"]
fn every_variant_of_a_product_is_right() {
    let scalars =
        cooperative().with(|gpu| gpu.cooperative.iter_mut().for_each(|units| units.has_vectors = false));
    let products = [
        (Product::new(131, 268, 72).b_transposed(), 48),
        (Product::new(131, 136, 520), 12),
        (Product::new(136, 24, 531).a_transposed(), 0),
        (Product::new(24, 136, 77).a_transposed(), 0),
    ];
    check_symmetric(&cooperative(), |product| product.tilings(&as_real(&cooperative()), true));
    for (product, thin) in products {
        check(&scalars, default_tiling(&scalars, product), product, thin);
        for tiling in product.tilings(&as_real(&cooperative()), true) {
            check(&cooperative(), tiling, product, thin);
        }
    }
}
