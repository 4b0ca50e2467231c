use super::{Attention, Passed};
use crate::cpu::{HeadShape, Heads, Rows, Scratch, attention, attention_backward};
use crate::gpu::testing::{array, assert_close, gpu, random, values};

/// Allows for a different summation order and exponential. The largest errors seen against the f64 definition are
/// 1.1e-6 (outputs), 2.6e-7 (logarithms) and 9.1e-7 (gradients), and against the CPU engine 4.7e-7 and 5.7e-7.
const TOLERANCE: f32 = 5e-6;

/// What both passes compute.
#[derive(Debug, PartialEq)]
struct Results {
    outputs: Vec<f32>,
    logarithms: Vec<f32>,
    qkv_gradients: Vec<f32>,
}

/// Both passes on the device.
fn on_the_gpu(shape: &Attention, qkv: &[f32], output_gradients: &[f32]) -> Results {
    packed_on_the_gpu(shape, qkv, output_gradients, &vec![0; shape.sequences * shape.length])
}

fn packed_on_the_gpu(shape: &Attention, qkv: &[f32], output_gradients: &[f32], firsts: &[u32]) -> Results {
    let [outputs, logarithms, means, qkv_gradients] =
        [output_gradients.len(), shape.kept(), shape.kept(), qkv.len()]
            .map(|len| array(&vec![f32::NAN; len]));
    let (qkv, output_gradients) = (array(qkv), array(output_gradients));
    let firsts = array(firsts);
    let forward = shape.forward(gpu(), qkv.all(), firsts.all(), outputs.all(), logarithms.all());
    let passed = Passed {
        qkv: qkv.all(),
        firsts: firsts.all(),
        outputs: outputs.all(),
        logarithms: logarithms.all(),
        output_gradients: output_gradients.all(),
    };
    let [queries, keys] = shape.backward(gpu(), passed, None, means.all(), qkv_gradients.all());
    gpu().run([&forward, &queries, &keys]);
    let rows = shape.sequences * shape.length;
    Results {
        outputs: values(&outputs, rows * shape.heads * shape.depth),
        logarithms: values(&logarithms, shape.kept()),
        qkv_gradients: values(&qkv_gradients, rows * shape.stride()),
    }
}

/// Random queries, keys and values, large enough for uneven probabilities, and gradients of the outputs.
fn inputs(shape: &Attention) -> (Vec<f32>, Vec<f32>) {
    let rows = shape.sequences * shape.length;
    let qkv = random(1, rows * shape.stride()).iter().map(|value| 2.0 * value).collect();
    (qkv, random(2, rows * shape.heads * shape.depth))
}

/// Both passes on the CPU engine.
fn on_the_cpu(shape: &Attention, qkv: &[f32], output_gradients: &[f32]) -> (Vec<f32>, Vec<f32>) {
    let &Attention { sequences, length, heads, depth, .. } = shape;
    let ends: Vec<usize> = (1..=sequences).map(|count| count * length).collect();
    let (rows, width) = (Rows::new(&ends), heads * depth);
    let head_shape = HeadShape { heads, kv_heads: shape.key_heads, depth };
    let mut scratch = Scratch::new(head_shape, length);
    let (mut largest, mut inverse_sum) = (vec![0.0; heads * rows.count()], vec![0.0; heads * rows.count()]);
    let mut outputs = vec![0.0; rows.count() * width];
    let mut qkv_gradients = vec![0.0; qkv.len()];
    for backward in [false, true] {
        let (largest, inverse_sum, scratch) = (&mut largest, &mut inverse_sum, &mut scratch);
        let heads = Heads { qkv, largest, inverse_sum, scratch, shape: head_shape };
        if backward {
            attention_backward(heads, rows, &outputs, output_gradients, &mut qkv_gradients);
        } else {
            attention(heads, rows, &mut outputs);
        }
    }
    (outputs, qkv_gradients)
}

/// Both passes of the definition, query by query in f64.
fn by_definition(shape: &Attention, qkv: &[f32], output_gradients: &[f32]) -> Results {
    let &Attention { sequences, length, heads, key_heads, depth, .. } = shape;
    let (stride, scale) = (shape.stride(), 1.0 / (depth as f64).sqrt());
    let mut outputs = vec![0.0; output_gradients.len()];
    let mut logarithms = Vec::new();
    let mut gradients = vec![0.0; qkv.len()];
    let product =
        |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum::<f64>();
    for (sequence, head, query) in (0..sequences)
        .flat_map(|sequence| (0..heads).map(move |head| (sequence, head)))
        .flat_map(|(sequence, head)| (0..length).map(move |query| (sequence, head, query)))
    {
        let row = sequence * length + query;
        let (q, out) = (row * stride + head * depth, (row * heads + head) * depth);
        let key_head = head / (heads / key_heads);
        let key = |key: usize| (sequence * length + key) * stride + (heads + key_head) * depth;
        let value = |place: usize| key(place) + key_heads * depth;
        let part = |place: usize| &qkv[place..place + depth];

        let scores: Vec<f64> = (0..=query).map(|k| scale * product(part(q), part(key(k)))).collect();
        let sum: f64 = scores.iter().map(|score| score.exp()).sum();
        logarithms.push(sum.log2() as f32);
        let gradient = &output_gradients[out..out + depth];
        let of_probabilities: Vec<f64> = (0..=query).map(|k| product(gradient, part(value(k)))).collect();
        let probabilities: Vec<f64> = scores.iter().map(|score| score.exp() / sum).collect();
        let mean: f64 = probabilities.iter().zip(&of_probabilities).map(|(p, gradient)| p * gradient).sum();
        for (k, probability) in probabilities.iter().enumerate() {
            let of_score = scale * probability * (of_probabilities[k] - mean);
            for i in 0..depth {
                outputs[out + i] += probability * f64::from(qkv[value(k) + i]);
                gradients[q + i] += of_score * f64::from(qkv[key(k) + i]);
                gradients[key(k) + i] += of_score * f64::from(qkv[q + i]);
                gradients[value(k) + i] += probability * f64::from(gradient[i]);
            }
        }
    }
    let narrow = |values: Vec<f64>| values.into_iter().map(|value| value as f32).collect();
    Results { outputs: narrow(outputs), logarithms, qkv_gradients: narrow(gradients) }
}

#[test]
fn both_passes_agree_with_the_cpu_engine() {
    for (sequences, length, heads, depth) in [(2, 1, 2, 4), (3, 33, 2, 32), (1, 67, 2, 64)] {
        let shape = Attention { sequences, length, heads, key_heads: heads, depth, rotated: depth };
        let (qkv, output_gradients) = inputs(&shape);
        let found = on_the_gpu(&shape, &qkv, &output_gradients);
        let (outputs, qkv_gradients) = on_the_cpu(&shape, &qkv, &output_gradients);
        assert_close(&found.outputs, &outputs, TOLERANCE, &format!("outputs, {shape:?}"));
        assert_close(&found.qkv_gradients, &qkv_gradients, TOLERANCE, &format!("gradients, {shape:?}"));
    }
}

#[test]
fn heads_that_share_keys_agree_with_the_definition_and_repeat_their_bits() {
    for (sequences, length, heads, key_heads, depth) in
        [(2, 7, 6, 2, 8), (1, 70, 2, 1, 128), (1, 135, 1, 1, 160)]
    {
        let shape = Attention { sequences, length, heads, key_heads, depth, rotated: depth };
        let (qkv, output_gradients) = inputs(&shape);
        let found = on_the_gpu(&shape, &qkv, &output_gradients);
        let expected = by_definition(&shape, &qkv, &output_gradients);
        assert_close(&found.outputs, &expected.outputs, TOLERANCE, &format!("outputs, {shape:?}"));
        assert_close(&found.logarithms, &expected.logarithms, TOLERANCE, &format!("logarithms, {shape:?}"));
        assert_close(
            &found.qkv_gradients,
            &expected.qkv_gradients,
            TOLERANCE,
            &format!("gradients, {shape:?}"),
        );
        assert!(found == on_the_gpu(&shape, &qkv, &output_gradients), "other bits, {shape:?}");
    }
}

/// A masked NaN would still spoil the sums that it is multiplied into, unless its tile is skipped.
#[test]
fn tiles_of_another_packed_sequence_are_never_read() {
    let half = Attention { sequences: 1, length: 64, heads: 1, key_heads: 1, depth: 8, rotated: 8 };
    let (qkv, output_gradients) = inputs(&half);
    let expected = by_definition(&half, &qkv, &output_gradients);
    for own in 0..2 {
        let packed = |values: &[f32]| {
            [0, 1]
                .map(|part| if part == own { values.to_vec() } else { vec![f32::NAN; values.len()] })
                .concat()
        };
        let found = packed_on_the_gpu(
            &Attention { length: 128, ..half },
            &packed(&qkv),
            &packed(&output_gradients),
            &[[0; 64], [64; 64]].concat(),
        );
        for (found, expected) in
            [(&found.outputs, &expected.outputs), (&found.qkv_gradients, &expected.qkv_gradients)]
        {
            assert_close(
                &found[own * expected.len()..][..expected.len()],
                expected,
                TOLERANCE,
                "one of two sequences",
            );
        }
    }
}
