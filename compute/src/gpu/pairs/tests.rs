use super::{Pairs, angles};
use crate::cpu::Rotary;
use crate::cpu::Rows;
use crate::cpu::matmul::{Matrix, Write, multiply};
use crate::cpu::rotary::Rotation;
use crate::cpu::swiglu::{swiglu, swiglu_backward};
use crate::gpu::attention::{Attention, Passed};
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::Product;
use crate::gpu::testing::{array, assert_close, gpu, random, values};
use crate::model::Rope;

/// Relative to 1 + the value, for products of a depth of 20 and other exponentials; the largest error found is 7e-7.
const TOLERANCE: f32 = 1e-5;

/// Rows of values in the order in which the device has them.
fn in_pairs(rows: &[f32], width: usize, Pairs { end, span }: Pairs) -> Vec<f32> {
    let stored = |column: usize| {
        let place = column % span;
        match column < end {
            true => column - place + place / 4 * 2 + place % 2 + place % 4 / 2 * (span / 2),
            false => column,
        }
    };
    rows.chunks_exact(width).flat_map(|row| (0..width).map(|column| row[stored(column)])).collect()
}

fn product(a: Matrix<'_>, b: Matrix<'_>, rows: usize, columns: usize) -> Vec<f32> {
    let mut out = vec![0.0; rows * columns];
    multiply(&mut out, columns, Write::Replace, 1.0, a, b);
    out
}

#[test]
fn rope_rotates_queries_and_keys_and_their_gradients_back() {
    let heads = Attention { sequences: 2, length: 7, heads: 6, key_heads: 2, depth: 8, rotated: 8 };
    let (rows, inputs, width) = (14, 20, heads.stride());
    let pairs = Pairs { end: 64, span: 8 };
    let (x, weights) = (random(1, rows * inputs), random(2, width * inputs));
    let transposed_weights = Matrix::new(&weights, width, inputs, inputs).transposed();
    let mut expected = product(Matrix::new(&x, rows, inputs, inputs), transposed_weights, rows, width);
    let rotary = Rotary::new(&Rope::plain(100), 8, 7);
    rotary.rotate(&mut expected, width, 8, Rows::new(&[7, 14]), Rotation::Forward);

    let angles = array(&angles(&Rope::plain(100), 8, 7));
    let [qkv, outputs, logarithms, means, straight, back] =
        [rows * width, rows * 48, heads.kept(), heads.kept(), rows * width, rows * width]
            .map(|len| array(&vec![f32::NAN; len]));
    let epilogue = Epilogue::Rotary { into: qkv.all(), angles: angles.all(), heads };
    let forward = Product::new(rows, width, inputs).b_transposed().paired(pairs);
    let output_gradients = array(&random(3, rows * 48));
    let (firsts, ends) = (array(&[0_u32; 14]), array(&[7_u32; 14]));
    let passed = Passed {
        qkv: qkv.all(),
        firsts: firsts.all(),
        ends: ends.all(),
        outputs: outputs.all(),
        logarithms: logarithms.all(),
        output_gradients: output_gradients.all(),
    };
    gpu().run(&[
        forward.dispatch(gpu(), array(&x).all(), array(&weights).all(), epilogue),
        heads.forward(gpu(), qkv.all(), firsts.all(), outputs.all(), logarithms.all()),
    ]);
    gpu().run(&heads.backward(gpu(), passed, None, means.all(), straight.all()));
    gpu().run(&heads.backward(gpu(), passed, Some(angles.all()), means.all(), back.all()));
    assert_close(&values(&qkv, rows * width), &in_pairs(&expected, width, pairs), TOLERANCE, "rotated");

    // The gradients of a model without RoPE, reordered and rotated back.
    let straight = values(&straight, rows * width);
    let mut plain = vec![0.0; rows * width];
    let order = in_pairs(&(0..width).map(|i| i as f32).collect::<Vec<_>>(), width, pairs);
    for (plain, straight) in plain.chunks_exact_mut(width).zip(straight.chunks_exact(width)) {
        for (place, value) in order.iter().zip(straight) {
            plain[*place as usize] = *value;
        }
    }
    rotary.rotate(&mut plain, width, 8, Rows::new(&[7, 14]), Rotation::Back);
    assert_close(&values(&back, rows * width), &plain, TOLERANCE, "rotated back");
}

#[test]
fn swiglu_and_its_gradients_are_those_of_the_cpu() {
    let (rows, inputs, hidden) = (67, 20, 36);
    let pairs = Pairs { end: 72, span: 72 };
    let (x, weights) = (random(1, rows * inputs), random(2, 72 * inputs));
    let (contract, running) = (random(3, inputs * hidden), random(4, rows * inputs));
    let x_matrix = Matrix::new(&x, rows, inputs, inputs);
    let weights_matrix = Matrix::new(&weights, 72, inputs, inputs);
    let expanded = product(x_matrix, weights_matrix.transposed(), rows, 72);
    let mut active = vec![0.0; rows * hidden];
    swiglu(&expanded, hidden, &mut active);

    let there = [&x, &weights, &contract, &running].map(|values| array(values));
    let [x_there, weights_there, contract_there, running_there] = &there;
    let [expanded_there, active_there, wide, again] =
        [72, hidden, 72, hidden].map(|width| array(&vec![f32::NAN; rows * width]));
    let forward = Epilogue::SwiGlu { expanded: expanded_there.all(), active: active_there.all() };
    let backward =
        Epilogue::SwiGluBackward { into: wide.all(), expanded: expanded_there.all(), active: again.all() };
    let (expand, derivative) =
        (Product::new(rows, 72, inputs).b_transposed().paired(pairs), Product::new(rows, hidden, inputs));
    gpu().run(&[
        expand.dispatch(gpu(), x_there.all(), weights_there.all(), forward),
        derivative.dispatch(gpu(), running_there.all(), contract_there.all(), backward),
    ]);
    assert_close(&values(&active_there, active.len()), &active, TOLERANCE, "SwiGLU");
    assert_close(&values(&again, active.len()), &active, TOLERANCE, "SwiGLU again");

    let mut expected = vec![0.0; rows * 72];
    let (running, contract) =
        (Matrix::new(&running, rows, inputs, inputs), Matrix::new(&contract, inputs, hidden, hidden));
    multiply(&mut expected[hidden..], 72, Write::Replace, 1.0, running, contract);
    swiglu_backward(&expanded, hidden, &mut active, &mut expected);
    assert_close(&values(&wide, rows * 72), &expected, TOLERANCE, "SwiGLU backward");
}
