use super::{Attention, Pass, Passed, Walk};
use crate::cpu::{HeadShape, Heads, Rows, Scratch, attention, attention_backward};
use crate::gpu::Gpu;
use crate::gpu::testing::{array, assert_close, cooperative, emulating, gpu, halves, random, values};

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

fn ends_of(firsts: &[u32], length: usize) -> Vec<u32> {
    let ends = |window: &[u32]| {
        window.iter().map(|own| window.partition_point(|first| first <= own) as u32).collect::<Vec<_>>()
    };
    firsts.chunks(length).flat_map(ends).collect()
}

fn packed_on_the_gpu(shape: &Attention, qkv: &[f32], output_gradients: &[f32], firsts: &[u32]) -> Results {
    let [outputs, logarithms, means, qkv_gradients] =
        [output_gradients.len(), shape.kept(), shape.kept(), qkv.len()]
            .map(|len| array(&vec![f32::NAN; len]));
    let (qkv, output_gradients) = (array(qkv), array(output_gradients));
    let (firsts, ends) = (array(firsts), array(&ends_of(firsts, shape.length)));
    let forward = shape.forward(gpu(), qkv.all(), firsts.all(), outputs.all(), logarithms.all());
    let passed = Passed {
        qkv: qkv.all(),
        firsts: firsts.all(),
        ends: ends.all(),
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

/// Compares one walk on matrix units with the definition, for a window that holds sequences of these `lengths`. Queries and keys
/// are multiplied by `spread`.
fn check_on_units(
    on: &Gpu,
    choice: usize,
    [heads, key_heads, depth]: [usize; 3],
    lengths: &[usize],
    spread: f32,
) {
    let shape =
        Attention { sequences: 1, length: lengths.iter().sum(), heads, key_heads, depth, rotated: depth };
    let (mut qkv, output_gradients) = inputs(&shape);
    qkv.chunks_mut(shape.stride())
        .for_each(|row| row[..(heads + key_heads) * depth].iter_mut().for_each(|value| *value *= spread));
    let [qkv, output_gradients] = [halves(&qkv), halves(&output_gradients)];
    let (mut firsts, mut outputs, mut gradients) = (Vec::new(), Vec::new(), Vec::new());
    for &length in lengths {
        let own = |array: &crate::gpu::Array| {
            values(array, array.len()).split_off(firsts.len() * array.len() / shape.length)
        };
        let expected = by_definition(
            &Attention { length, ..shape },
            &own(&qkv)[..length * shape.stride()],
            &own(&output_gradients)[..length * heads * depth],
        );
        outputs.extend(expected.outputs);
        gradients.extend(expected.qkv_gradients);
        firsts.extend(vec![firsts.len() as u32; length]);
    }
    let [found_outputs, found_gradients] =
        [outputs.len(), gradients.len()].map(|len| halves(&vec![f32::NAN; len]));
    let [logarithms, means] = [(); 2].map(|()| array(&vec![f32::NAN; shape.kept()]));
    let (firsts, ends) = (array(&firsts), array(&ends_of(&firsts, shape.length)));
    let buffers =
        [&qkv, &firsts, &found_outputs, &logarithms, &ends, &output_gradients, &means, &found_gradients]
            .map(|array| array.all());
    for pass in [Pass::Forward, Pass::Queries, Pass::Keys] {
        let walks: Vec<Walk> = Walk::all(on, &shape, pass).collect();
        on.run([&shape.dispatch(on, pass, Some(walks[choice % walks.len()]), &buffers)]);
    }
    on.wait().unwrap();
    let what = format!("{:?}, walk {choice}, {shape:?}", on.cooperative);
    // The results, the weights and the gradients of the scores are each rounded to 11 bits. Those gradients grow with the spread.
    assert_close(&values(&found_outputs, outputs.len()), &outputs, 2e-3, &format!("outputs, {what}"));
    assert_close(
        &values(&found_gradients, gradients.len()),
        &gradients,
        4e-3 * spread,
        &format!("gradients, {what}"),
    );
}

#[test]
fn matrix_units_agree_with_the_definition_for_grouped_heads_and_packed_sequences() {
    check_on_units(&cooperative(), 0, [4, 2, 16], &[3, 41, 1, 30], 1.0);
    check_on_units(&emulating(16, 32), 0, [2, 1, 16], &[37, 34], 1.0);
    check_on_units(&emulating(8, 32), 0, [1, 1, 24], &[35], 1.0);
}

/// Scores have a deviation of 21, so that the forward pass needs its second walk.
#[test]
fn matrix_units_cope_with_scores_far_above_the_first_ones() {
    check_on_units(&cooperative(), 0, [4, 2, 16], &[75], 4.0);
}

#[test]
#[ignore = "compiles dozens of kernels; `./test long gpu-self-test` runs it"]
fn every_variant_of_attention_agrees_with_the_definition() {
    let scalars =
        cooperative().with(|gpu| gpu.cooperative.iter_mut().for_each(|units| units.has_vectors = false));
    check_on_units(&scalars, 0, [4, 2, 16], &[3, 41, 1, 30], 1.0);
    for choice in 0..7 {
        check_on_units(&cooperative(), choice, [4, 2, 16], &[5, 150, 1, 30], 2.0);
    }
    check_on_units(&emulating(16, 64), 1, [2, 1, 16], &[5, 130], 2.0);
}
