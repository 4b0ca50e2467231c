use super::*;
use crate::cpu::CpuEngine;
use crate::data::Gathered;
use crate::gpu::testing::{assert_close, gpu, random};
use crate::model::{
    Adapters, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, MlpShape, Rope, RopeScaling,
    RowShape,
};
use crate::optimizer::{Muon, Sgd};
use crate::rng;

pub(super) const GPT: GptShape = GptShape { layers: 2, heads: 2, width: 32, context: 16, vocabulary: 67 };
/// Uses grouped-query attention, and all its widths differ.
pub(super) const LLAMA: LlamaShape = LlamaShape {
    layers: 2,
    heads: 4,
    kv_heads: 2,
    width: 32,
    hidden: 44,
    context: 16,
    vocabulary: 67,
    theta: 10_000,
    epsilon: 10_000,
    tied: false,
};

/// No width is a multiple of four.
pub(super) const MLP: MlpShape = MlpShape { inputs: 13, hidden: 30, layers: 2, classes: 3 };

/// Relative to 1 + the value, of losses, and of gradients over the largest of them; the largest error found is 3e-6.
const TOLERANCE: f32 = 1e-5;
/// Norms of small heads make differences larger: the largest found is 3e-5.
const WITH_HEAD_NORMS: f32 = 1e-4;

/// Samples with something to learn.
pub(super) fn samples(shape: &Shape, step: u64, count: usize) -> Gathered {
    let Some(RowShape { inputs, classes }) = shape.rows() else {
        return Gathered::Tokens(texts(step, count));
    };
    let features = random(step, count * inputs);
    // The largest of the first features tells the class.
    let likeliest =
        |row: &[f32]| (1..classes).fold(0, |best, next| if row[next] > row[best] { next } else { best });
    let labels = features.chunks_exact(inputs).map(|row| likeliest(row) as u32).collect();
    Gathered::Rows { features, labels }
}

fn texts(step: u64, batch: usize) -> Vec<u32> {
    let mut state = step.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u32
    };
    // Something to learn: a token mostly follows from the one before it.
    let mut token = 0;
    (0..batch * 17)
        .map(|_| {
            token = if next() % 4 == 0 { next() % 67 } else { (token * 5 + 1) % 67 };
            token
        })
        .collect()
}

/// Both engines with the same parameters.
pub(super) fn engines(
    gpu: &Arc<Gpu>,
    shape: Shape,
    options: EngineOptions,
    times: f32,
) -> (CpuEngine, GpuEngine) {
    let start: Vec<f32> = match shape.base_count() {
        0 => rng::initialise(shape, 1).iter().map(|value| times * value).collect(),
        // Adapters start at zero, which would make half of their gradient zero.
        _ => random(3, shape.parameter_count()).iter().map(|value| 0.1 * value).collect(),
    };
    let mut cpu = CpuEngine::new(shape, options).unwrap();
    cpu.write(0..start.len(), &start);
    let keep = if options.optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
    let mut there = GpuEngine::in_parts(gpu, shape, options, options.batch, keep).unwrap();
    there.write(0..start.len(), &start);
    if shape.base_count() > 0 {
        let whole = shape.language().map(|language| LanguageShape::whole(language.family)).unwrap();
        let base: Vec<f32> = rng::initialise(whole, 2).iter().map(|value| times * value).collect();
        there.set_base(&base);
        cpu.set_base(base.into());
    }
    (cpu, there)
}

fn same_loss_and_gradient(gpu: &Arc<Gpu>, shape: Shape) {
    near_loss_and_gradient(gpu, shape, TOLERANCE);
}

pub(super) fn near_loss_and_gradient(gpu: &Arc<Gpu>, shape: Shape, tolerance: f32) {
    // The head has rows for more than one part where its table is in slices.
    let options = EngineOptions { threads: 1, batch: 5, optimizer: Optimizer::default() };
    let (mut cpu, mut there) = engines(gpu, shape, options, 3.0);
    let n = shape.parameter_count();
    for count in [5, 2, 7] {
        let samples = samples(&shape, 7, count);
        let (mut expected, mut found) = (vec![0.0; n], vec![0.0; n]);
        let loss = cpu.gradient(samples.batch(), &mut expected).unwrap();
        let same = there.gradient(samples.batch(), &mut found).unwrap();
        assert_close(&[same], &[loss], tolerance, "loss");
        let largest = expected.iter().fold(0.0_f32, |largest, value| largest.max(value.abs()));
        for tensor in shape.tensors() {
            let scaled = |values: &[f32]| {
                values[tensor.range()].iter().map(|value| value / largest).collect::<Vec<_>>()
            };
            assert_close(&scaled(&found), &scaled(&expected), tolerance, &tensor.name);
        }
        assert_close(&[there.loss(samples.batch()).unwrap() as f32], &[loss], tolerance, "loss alone");
        let right = [there.score(samples.batch()), cpu.score(samples.batch())].map(|it| it.unwrap().correct);
        assert_eq!(right[0], right[1], "correct predictions");
    }
}

#[test]
fn a_gpt_has_the_loss_and_the_gradient_of_the_cpu_engine() {
    same_loss_and_gradient(gpu(), GPT.into());
}

#[test]
fn llamas_have_the_loss_and_the_gradient_of_the_cpu_engine() {
    for (tied, epsilon) in [(false, 10_000), (true, 1_000_000)] {
        same_loss_and_gradient(gpu(), LlamaShape { tied, epsilon, ..LLAMA }.into());
    }
}

/// Covers the settings of Qwen2, Qwen3, SmolLM3 and Phi-3, a head size that does not divide the width, and a short window.
#[test]
fn every_setting_has_the_loss_and_the_gradient_of_the_cpu_engine() {
    let plain = DecoderShape { head_width: 12, ..LLAMA.into() };
    for shape in [
        DecoderShape { biases: true, ..plain },
        DecoderShape { head_norms: true, ..plain },
        DecoderShape { biases: true, head_norms: true, rope: Rope { skipped: 2, ..plain.rope }, ..plain },
        DecoderShape { rope: Rope { skipped: 2, ..plain.rope }, ..plain },
        DecoderShape {
            rope: Rope { scaling: Some(RopeScaling::Partial { channels: 8 }), ..plain.rope },
            ..plain
        },
    ] {
        near_loss_and_gradient(
            gpu(),
            shape.into(),
            if shape.head_norms { WITH_HEAD_NORMS } else { TOLERANCE },
        );
    }
    for family in [Family::Gpt(GptShape { context: 21, ..GPT }), Family::Decoder(plain)] {
        same_loss_and_gradient(gpu(), LanguageShape { window: 16, ..LanguageShape::whole(family) }.into());
    }
}

#[test]
fn adapters_have_the_loss_and_the_gradient_of_the_cpu_engine() {
    let adapters = Some(Adapters { rank: 4, alpha: 8 });
    let decoder = DecoderShape { head_norms: true, hidden: 48, ..LLAMA.into() };
    for (family, tolerance) in [
        (Family::Gpt(GPT), TOLERANCE),
        (Family::Decoder(decoder), WITH_HEAD_NORMS),
        (Family::Decoder(LLAMA.into()), TOLERANCE),
    ] {
        near_loss_and_gradient(gpu(), LanguageShape { window: 16, adapters, family }.into(), tolerance);
    }
}

/// Some drivers bind at most 128 MiB, which is less than GPT-2's token embedding.
#[test]
fn a_table_of_tokens_is_bound_in_slices_where_it_is_too_large() {
    // 64 tokens to a slice.
    let small = gpu().binding(64 * 32 * 4);
    same_loss_and_gradient(&small, GPT.into());
    same_loss_and_gradient(&small, LLAMA.into());

    let gpt2 = GptShape { layers: 1, heads: 12, width: 768, context: 16, vocabulary: 50_257 };
    let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
    let gpu = Gpu::checking(wgpu::Limits::default(), wgpu::Features::empty());
    GpuEngine::in_parts(&gpu, gpt2, options, 2, Keep::Everything).unwrap();
}

/// The head has blocks of 64 rows here. Passes with many learned rows come before those with few, whose results they must not change.
#[test]
fn the_head_skips_the_rows_that_are_not_learned() {
    use crate::data::chats::UNLEARNED;
    let (small, options) =
        (gpu().binding(64 * 32 * 4), EngineOptions { threads: 1, batch: 8, optimizer: Optimizer::default() });
    let (mut cpu, mut there) = engines(&small, GPT.into(), options, 3.0);
    let (n, mut dispatches) = (Shape::from(GPT).parameter_count(), Vec::new());
    for every in [1, 2, 16] {
        let mask = |(place, token): (usize, u32)| if place % every == 0 { token } else { token | UNLEARNED };
        let tokens: Vec<u32> = texts(7, 8).into_iter().enumerate().map(mask).collect();
        let (mut expected, mut found) = (vec![0.0; n], vec![0.0; n]);
        let loss = cpu.gradient(Batch::Tokens(&tokens), &mut expected).unwrap();
        assert_close(
            &[there.gradient(Batch::Tokens(&tokens), &mut found).unwrap()],
            &[loss],
            TOLERANCE,
            "loss",
        );
        crate::cpu::tuning_tests::assert_near(&found, &expected, "gradient");
        dispatches.push(there.dispatches());
    }
    assert!(dispatches[2] < dispatches[0], "{dispatches:?}");
}

/// Also of the digits.
#[test]
fn mlps_have_the_loss_and_the_gradient_of_the_cpu_engine() {
    same_loss_and_gradient(gpu(), MLP.into());
    same_loss_and_gradient(gpu(), MlpShape { inputs: 64, hidden: 32, layers: 1, classes: 10 }.into());
}

/// The loss curves of some steps, each on the same batches, within a thousandth.
fn same_curve(shape: Shape, optimizer: Optimizer, rate: f32, steps: u64) {
    same_curve_on(gpu(), shape, optimizer, rate, steps);
}

pub(super) fn same_curve_on(gpu: &Arc<Gpu>, shape: Shape, optimizer: Optimizer, rate: f32, steps: u64) {
    let options = EngineOptions { threads: 1, batch: 4, optimizer };
    let (mut cpu, mut there) = engines(gpu, shape, options, 1.0);
    let mut expected = Vec::new();
    for step in 1..=steps {
        let samples = samples(&shape, step, 4);
        expected.push(cpu.step(samples.batch(), rate).unwrap().loss);
        there.begin_step(samples.batch(), rate).unwrap();
    }
    let found: Vec<f32> = there.finish_steps().unwrap().iter().map(|report| report.loss).collect();
    for (step, (found, expected)) in found.iter().zip(&expected).enumerate() {
        let error = (found - expected).abs() / expected;
        assert!(error < 1e-3, "{optimizer:?}, step {step}: {found} instead of {expected}");
    }
    assert!(found.len() == steps as usize && expected[steps as usize - 1] < expected[0]);
}

pub(super) fn muon() -> Optimizer {
    Optimizer::Muon { muon: Muon::new(5.0), adamw: AdamW::default() }
}

#[test]
fn a_gpt_learns_as_on_the_cpu_engine() {
    same_curve(GPT.into(), Optimizer::default(), 4e-3, 50);
    same_curve(GPT.into(), muon(), 4e-3, 12);
    same_curve(GPT.into(), Optimizer::Sgd(Sgd { clip: 1.0, ..Sgd::default() }), 0.3, 12);
}

#[test]
fn a_llama_learns_as_on_the_cpu_engine() {
    same_curve(LLAMA.into(), Optimizer::default(), 4e-3, 20);
    same_curve(LLAMA.into(), muon(), 4e-3, 8);
}

#[test]
fn an_mlp_learns_as_on_the_cpu_engine() {
    same_curve(MLP.into(), Optimizer::default(), 1e-2, 50);
    same_curve(MLP.into(), Optimizer::Sgd(Sgd { weight_decay: 0.1, clip: 1.0 }), 0.3, 50);
}

/// Needs no driver: validates every kernel and its bindings under the limits that all GPUs support.
#[test]
fn kernels_are_valid_and_few() {
    let (without, with) = (wgpu::Features::empty(), wgpu::Features::SUBGROUP);
    // Muon's engine has every kernel that differs with subgroups.
    let devices = [
        (Optimizer::default(), with),
        (muon(), with),
        (muon(), without),
        (Optimizer::Sgd(Sgd::default()), without),
    ];
    let layers = 12;
    let shapes: [Shape; 3] = [
        GptShape { layers, ..GPT }.into(),
        LlamaShape { layers, ..LLAMA }.into(),
        MlpShape { layers, ..MLP }.into(),
    ];
    let cases = shapes.into_iter().flat_map(|shape| devices.map(|(optimizer, has)| (shape, optimizer, has)));
    for (shape, optimizer, features) in cases {
        if shape.text().is_none() && optimizer.muon().is_some() {
            continue;
        }
        let options = EngineOptions { threads: 1, batch: 2, optimizer };
        let gpu = Gpu::checking(wgpu::Limits::default(), features);
        GpuEngine::in_parts(&gpu.with_f16(), shape, options, 2, Keep::Everything).unwrap();
        let mut engine = GpuEngine::in_parts(&gpu, shape, options, 2, Keep::Everything).unwrap();
        let made = engine.allocated();
        engine.begin_step(samples(&shape, 1, 2).batch(), 1e-3).unwrap();
        gpu.check().unwrap();
        assert_eq!(engine.allocated(), made, "memory of the device after the engine is made");
        // Muon's part grows with the shapes of matrices, not with the layers: GPTs have three, this Llama four. An oblong one takes 21 dispatches.
        let most = 19 * 12 + 15 + if optimizer.muon().is_some() { 4 * 21 } else { 0 };
        assert!(engine.dispatches() <= most, "{}", engine.dispatches());
    }
    for shape in shapes {
        let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::None };
        let gpu = Gpu::checking(wgpu::Limits::default(), wgpu::Features::empty());
        let mut engine = GpuEngine::in_parts(&gpu, shape, options, 2, Keep::Latest).unwrap();
        let by = Perturbation { key: [0; 32], normal: false, size: 0.1 };
        engine.perturb(&by).unwrap();
        gpu.check().unwrap();
    }
}

/// Simulates GPUs with less and less memory.
#[test]
fn a_batch_in_parts_trains_like_a_whole_one() {
    let options = EngineOptions { threads: 1, batch: 5, optimizer: Optimizer::default() };
    let sample_buffer = [(5, Keep::Everything), (2, Keep::Everything), (2, Keep::Blocks)];
    let cases: [(_, Shape); 3] =
        [(gpu().clone(), GPT.into()), (gpu().with_f16(), GPT.into()), (gpu().clone(), MLP.into())];
    for (gpu, shape) in cases {
        let start = rng::initialise(shape, 1);
        let curves = sample_buffer.map(|(sequences, keep)| {
            let mut engine = GpuEngine::in_parts(&gpu, shape, options, sequences, keep).unwrap();
            engine.write(0..start.len(), &start);
            for step in 1..=5 {
                engine.begin_step(samples(&shape, step, 5).batch(), 4e-3).unwrap();
            }
            engine.finish_steps().unwrap().iter().map(|report| report.loss).collect::<Vec<_>>()
        });
        assert_close(&curves[1], &curves[0], TOLERANCE, "losses");
        assert_eq!(curves[2], curves[1], "what is computed twice comes out the same");
    }
}

/// The GPU's padding is not part of a checkpoint.
#[test]
fn engines_resume_from_each_others_checkpoints() {
    let options = EngineOptions { threads: 1, batch: 4, optimizer: Optimizer::default() };
    let (mut cpu, mut there) = engines(gpu(), MLP.into(), options, 1.0);
    let samples = samples(&MLP.into(), 1, 4);
    there.begin_step(samples.batch(), 1e-2).unwrap();
    there.finish_steps().unwrap();
    let mut there = crate::Engine::from(there);
    let saved = there.save().unwrap();
    cpu.load(&saved).unwrap();
    assert_eq!(cpu.save(), saved);
    let expected = cpu.step(samples.batch(), 1e-2).unwrap();
    there.load(&cpu.save()).unwrap();
    assert_eq!(there.save().unwrap(), cpu.save());
    there.load(&saved).unwrap();
    let crate::Engine::Gpu(mut there) = there else { panic!("a GPU engine") };
    there.begin_step(samples.batch(), 1e-2).unwrap();
    assert_close(&[there.finish_steps().unwrap()[0].loss], &[expected.loss], TOLERANCE, "loss");
}

#[test]
fn widths_that_are_not_multiples_of_four_are_rejected() {
    let odd: [Shape; 3] = [
        GptShape { width: 30, heads: 3, ..GPT }.into(),
        LlamaShape { width: 24, ..LLAMA }.into(),
        LlamaShape { hidden: 42, ..LLAMA }.into(),
    ];
    for shape in odd {
        assert!(shape.check().is_ok() && !GpuEngine::trains(&shape));
        let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
        let refused =
            GpuEngine::in_parts(gpu(), shape, options, options.batch, Keep::Everything).unwrap_err();
        assert!(matches!(refused, EngineError::Gpu(GpuError::Unfit { .. })), "{refused}");
    }
    assert!(GpuEngine::trains(&LLAMA.into()) && GpuEngine::trains(&MLP.into()));
}

/// A step with a non-finite loss is reported. It changes nothing, and neither do the steps started after it.
#[test]
fn a_broken_step_is_found_when_it_is_asked_for() {
    let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::Sgd(Sgd::default()) };
    let (_, mut there) = engines(gpu(), GPT.into(), options, 1.0);
    for (step, rate) in [(1, 1e-3), (2, 1e30), (3, 1e-3), (4, 1e-3)] {
        there.begin_step(Batch::Tokens(&texts(step, 1)), rate).unwrap();
    }
    let (place, error) = there.finish_steps().unwrap_err();
    assert!(place == 2 && matches!(error, EngineError::NonFinite(_)), "{place}: {error}");
    assert_eq!(there.optimizer_steps(), 2);
    let start = rng::initialise(GPT, 1);
    there.write(0..start.len(), &start);
    there.begin_step(Batch::Tokens(&texts(5, 1)), 1e-3).unwrap();
    assert_eq!(there.finish_steps().unwrap().len(), 1);
}

/// As in SPSA: only forward passes, with parameters that are perturbed on the GPU.
#[test]
fn forward_passes_alone_have_the_loss_of_the_cpu_engine() {
    let options = EngineOptions { threads: 1, batch: 3, optimizer: Optimizer::None };
    for shape in [GPT.into(), LLAMA.into(), MLP.into()] {
        let (mut cpu, mut there) = engines(gpu(), shape, options, 3.0);
        let mut moved = vec![0.0; shape.parameter_count()];
        there.perturb(&Perturbation { key: [7; 32], normal: false, size: 0.01 }).unwrap();
        there.read(0..moved.len(), &mut moved).unwrap();
        assert!(moved.iter().zip(cpu.parameters()).all(|(moved, value)| moved != value));
        cpu.write(0..moved.len(), &moved);
        let some = samples(&shape, 3, 5);
        let [expected, found] = [cpu.loss(some.batch()), there.loss(some.batch())];
        assert_close(&[found.unwrap() as f32], &[expected.unwrap() as f32], TOLERANCE, "loss");

        let some = samples(&shape, 4, 3);
        assert!(matches!(there.begin_step(some.batch(), 0.1), Err(EngineError::ForwardOnly)));
        assert!(matches!(there.gradient(some.batch(), &mut moved), Err(EngineError::ForwardOnly)));
    }
}
