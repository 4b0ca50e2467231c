//! Compares training in f16 with the CPU engine in f32.

use super::tests::{GPT, LLAMA, engines, muon, near_loss_and_gradient, same_curve_on, samples};
use super::*;
use crate::cpu::CpuEngine;
use crate::gpu::testing::{cooperative, gpu, on_units_if_real};
use crate::model::{Adapters, DecoderShape, Family, LanguageShape};

const OPTIONS: EngineOptions = EngineOptions { threads: 1, batch: 4, optimizer: Optimizer::Sgd(SGD) };
const SGD: crate::optimizer::Sgd = crate::optimizer::Sgd { weight_decay: 0.0, clip: 1.0 };

/// Relative to the largest gradient. Some twenty operands on a gradient's way are each rounded by up to 2^-11.
const TOLERANCE: f32 = 1e-2;

fn lora(family: Family) -> Shape {
    LanguageShape { window: 16, adapters: Some(Adapters { rank: 8, alpha: 16 }), family }.into()
}

#[test]
fn a_loss_and_a_gradient_are_near_to_those_of_the_cpu_engine() {
    let decoder = DecoderShape { layers: 1, head_width: 16, hidden: 48, ..LLAMA.into() };
    near_loss_and_gradient(&cooperative(), lora(Family::Decoder(decoder)), TOLERANCE);
    for shape in [GPT.into(), LLAMA.into(), DecoderShape { head_norms: true, biases: true, ..decoder }.into()]
    {
        near_loss_and_gradient(&on_units_if_real(), shape, TOLERANCE);
    }
    near_loss_and_gradient(&on_units_if_real().binding(64 * 32 * 4), GPT.into(), TOLERANCE);
}

#[test]
fn models_learn_as_on_the_cpu_engine() {
    same_curve_on(&on_units_if_real(), GPT.into(), Optimizer::default(), 4e-3, 50);
    same_curve_on(&on_units_if_real(), LLAMA.into(), muon(), 4e-3, 8);
}

#[test]
fn every_product_and_attention_of_a_model_runs_on_the_matrix_units() {
    let decoder = DecoderShape { head_width: 16, hidden: 48, ..LLAMA.into() };
    let trained = TrainedShape::from(lora(Family::Decoder(decoder))).with_token_rows(Some(1..2));
    for (shape, optimizer) in [(GPT.into(), muon()), (trained, Optimizer::default())] {
        let gpu = cooperative().rehearsing();
        GpuEngine::in_parts(&gpu, shape, EngineOptions { optimizer, ..OPTIONS }, 4, Keep::Everything)
            .unwrap();
        let kernels = gpu.rehearse(|rehearsal| std::mem::take(&mut rehearsal.kernels)).unwrap();
        let costly = kernels
            .iter()
            .filter(|kernel| kernel.name.starts_with("matmul") || kernel.name.starts_with("attention"));
        assert!(
            costly.clone().count() > 15
                && costly.clone().all(|kernel| kernel.source.starts_with("enable f16"))
        );
    }
}

/// Both engines, with the tensors whose names contain these words multiplied by these factors.
fn scaled(factors: &[(&str, f32)]) -> (CpuEngine, GpuEngine) {
    let (mut cpu, mut there) = engines(&on_units_if_real(), LLAMA.into(), OPTIONS, 3.0);
    let mut values = cpu.parameters().to_vec();
    for tensor in Shape::from(LLAMA).tensors() {
        for (_, factor) in factors.iter().filter(|(words, _)| tensor.name.contains(words)) {
            values[tensor.range()].iter_mut().for_each(|value| *value *= factor);
        }
    }
    cpu.write(0..values.len(), &values);
    there.write(0..values.len(), &values);
    (cpu, there)
}

/// Each tensor's error is within 1% of that tensor's own gradient.
fn assert_same_gradient(cpu: &mut CpuEngine, there: &mut GpuEngine) {
    let (batch, n) = (samples(&LLAMA.into(), 1, 4), cpu.parameter_count());
    let (mut expected, mut found) = (vec![0.0; n], vec![0.0; n]);
    cpu.gradient(batch.batch(), &mut expected).unwrap();
    there.gradient(batch.batch(), &mut found).unwrap();
    for tensor in cpu.tensors() {
        let norm = |of: &dyn Fn(usize) -> f32| {
            tensor.range().map(|at| f64::from(of(at)).powi(2)).sum::<f64>().sqrt()
        };
        let (error, own) = (norm(&|at| found[at] - expected[at]), norm(&|at| expected[at]));
        assert!(error < 0.01 * own, "{}: {error} of {own}", tensor.name);
    }
}

/// More steps than the GPU holds results for. None may be lost or taken twice.
fn assert_same_steps(cpu: &mut CpuEngine, there: &mut GpuEngine, rate: f32) {
    let batches: Vec<_> = (0..MOST_STEPS as u64 + 3).map(|step| samples(&LLAMA.into(), step, 4)).collect();
    batches.iter().for_each(|batch| there.begin_step(batch.batch(), rate).unwrap());
    let found = there.finish_steps().unwrap();
    assert_eq!((found.len(), there.optimizer_steps()), (batches.len(), batches.len() as u64));
    for (batch, found) in batches.iter().zip(found) {
        let expected = cpu.step(batch.batch(), rate).unwrap();
        let errors = [found.loss / expected.loss - 1.0, found.gradient_norm / expected.gradient_norm - 1.0];
        assert!(errors[0].abs() < 1e-3 && errors[1].abs() < 1e-2, "{found:?} instead of {expected:?}");
    }
}

/// Without the loss scale, the gradients behind the last norm would be below 1e-8, and f16 would hold none of them.
#[test]
fn tiny_gradients_keep_their_precision() {
    let (mut cpu, mut there) = scaled(&[("model.norm", 1e-3), ("lm_head", 0.03)]);
    assert_same_gradient(&mut cpu, &mut there);
    assert!(there.is_f16());
}

#[test]
fn a_step_whose_gradients_overflow_is_repeated_with_a_smaller_scale() {
    for is_step in [false, true] {
        let (mut cpu, mut there) = scaled(&[("model.norm", 30.0)]);
        if is_step {
            assert_same_steps(&mut cpu, &mut there, 1e-3)
        } else {
            assert_same_gradient(&mut cpu, &mut there)
        }
        assert!(there.is_f16() && there.loss_scale.value < 1000.0, "{:?}", there.loss_scale);
    }
}

/// SwiGLU's outputs are about 1e6 here, and the next matrix brings them back.
#[test]
fn a_model_whose_activations_do_not_fit_f16_trains_in_f32() {
    let large = || scaled(&[("layers.1.post_attention_layernorm", 3000.0), ("layers.1.mlp.down_proj", 1e-6)]);
    let (mut cpu, mut there) = large();
    assert_same_steps(&mut cpu, &mut there, 1e-9);
    assert!(!there.is_f16() && there.cooperative_matrices().contains("exceed the range of float16"));

    let (mut cpu, mut there) = large();
    assert_same_gradient(&mut cpu, &mut there);
    let ((mut cpu, mut there), batch) = (large(), samples(&LLAMA.into(), 1, 4));
    assert!((there.loss(batch.batch()).unwrap() - cpu.loss(batch.batch()).unwrap()).abs() < 1e-4);
}

/// AMD's GPUs convert like this.
#[test]
fn an_overflow_is_noticed_if_the_driver_saturates() {
    const SATURATING: &str = "fn saturated(value: vec2f) -> u32 { return pack2x16float(clamp(value, vec2f(-65504.0), vec2f(65504.0))); }";
    let gpu = gpu()
        .with_f16()
        .compiling(|kernel| kernel.source.replace("(pack2x16float(value)", "(saturated(value)") + SATURATING);
    let (mut cpu, _) = scaled(&[("model.norm", 30.0)]);
    let mut there = GpuEngine::in_parts(&gpu, LLAMA, OPTIONS, 4, Keep::Everything).unwrap();
    there.write(0..cpu.parameter_count(), cpu.parameters());
    assert_same_gradient(&mut cpu, &mut there);
}
