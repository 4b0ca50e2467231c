//! Tests what large models need, with small models and lowered limits.

use super::tests::{GPT, LLAMA, MLP, engines, muon, same_curve_on, samples};
use super::*;
use crate::cpu::CpuEngine;
use crate::cpu::benchmarks::{loss_after_300_steps, with_muon};
use crate::cpu::tuning_tests::{assert_near, base, engine, loss_and_gradient, models, packed, with_rows};
use crate::gpu::array::footprint;
use crate::gpu::testing::{assert_close, cooperative, gpu, has_matrix_units};
use crate::huggingface::{Quantization, save_weights};
use crate::model::{GptShape, LlamaShape};

const OPTIONS: EngineOptions = EngineOptions { threads: 1, batch: 4, optimizer: Optimizer::None };

/// A buffer holds 64 rows of a token table, so most matrices have one of their own.
fn with_small_buffers() -> Arc<Gpu> {
    gpu().with(|gpu| gpu.limits.max_buffer_size = 64 * 32 * 4)
}

#[test]
fn parameters_in_many_buffers_learn_as_on_the_cpu() {
    let gpu = with_small_buffers();
    same_curve_on(&gpu, GPT.into(), Optimizer::default(), 4e-3, 6);
    same_curve_on(&gpu, LLAMA.into(), muon(), 4e-3, 6);
}

#[test]
fn parameters_in_many_buffers_are_merged_perturbed_and_read() {
    for shape in [GPT.into(), MLP.into()] {
        let gpu = gpu().with(|gpu| gpu.limits.max_buffer_size = 4096);
        let (cpu, mut there) = engines(&gpu, shape, OPTIONS, 1.0);
        assert!(there.state.parameters.ranges().count() > 1);
        let all = 0..shape.parameter_count();
        let mut found = vec![0.0; all.end];
        there.perturb(&Perturbation { key: [7; 32], normal: false, size: 0.5 }).unwrap();
        there.merge(std::slice::from_ref(&all), cpu.parameters(), 0.25);
        there.read(all, &mut found).unwrap();
        let moved: Vec<f32> = found.iter().zip(cpu.parameters()).map(|(a, b)| (a - b).abs()).collect();
        assert_close(&moved, &vec![0.125; moved.len()], 1e-6, "a quarter of the perturbation");
    }
}

#[test]
fn kernels_in_several_submissions_give_the_same_bits() {
    let options = EngineOptions { optimizer: Optimizer::default(), ..OPTIONS };
    let shape = Shape::from(LLAMA);
    let [(whole, few), (cut, many)] = [1e11, 2e4].map(|most| {
        let gpu = gpu().with(|gpu| (gpu.submission, gpu.speed.bytes) = (most / gpu.speed.flops, 1e15));
        let mut gradient = vec![0.0; shape.parameter_count()];
        let (_, mut there) = engines(&gpu, shape, options, 3.0);
        there.gradient(samples(&shape, 1, 4).batch(), &mut gradient).unwrap();
        let costly = there.program.step().filter(|dispatch| dispatch.flops > 0.0).count() as u32;
        (gradient, f64::from(*gpu.counter().submitted()) / f64::from(costly))
    });
    assert!(whole == cut && few < 0.1 && many > 2.0, "{few} and {many} submissions per product");
}

#[test]
fn a_budget_leads_to_smaller_passes_and_then_to_a_refusal() {
    let options = EngineOptions { batch: 16, optimizer: Optimizer::default(), ..OPTIONS };
    let shape = GptShape { layers: 4, heads: 4, width: 256, context: 512, vocabulary: 256 }.into();
    let gpu = gpu().compiling(|_| unreachable!("sizing compiles nothing")).with(|gpu| gpu.is_shared = true);
    let within = |preferred: u64, limit: u64| {
        let budget = SharedBudget::new(preferred << 20, limit << 20);
        let size = sizing::preferred(sizing::sizes(&gpu, &shape, options, None).unwrap(), budget).remove(0);
        size.try_on(&gpu, budget).map(|()| (size.sequences, size.keep))
    };
    // Five values per parameter, the exchange and the reserve take 190 MiB. A sample keeps 16 values for each block, channel
    // and position, which are 32 MiB, and has 5 MiB of scratch space.
    assert_eq!(within(1000, 1000), Ok((16, Keep::Everything)));
    assert_eq!(within(420, 1000), Ok((4, Keep::Everything)));
    assert_eq!(within(0, 1000), Ok((1, Keep::Blocks)));
    let refused = within(1000, 100).unwrap_err().to_string();
    assert!(refused.contains("`driftless set --memory` leaves it 104 MB"), "{refused}");
}

#[test]
fn small_buffers_share_blocks_of_memory() {
    assert_eq!(footprint(&[3, 3, 9, 1, 1, 1].map(|mebibytes| mebibytes << 20)), (9 + 3 * 4) << 20);
}

#[test]
fn a_base_model_is_held_once_in_its_own_format() {
    let folder = tempfile::tempdir().unwrap();
    let (source, saved) = (folder.path().join("source"), folder.path().join("saved"));
    let [gpt, llama] = models();
    for (model, quantization, bytes) in
        [(gpt, None, 2.0), (gpt, Some(Quantization::Int8), 1.0625), (llama, Some(Quantization::Nf4), 0.5625)]
    {
        let (trained, whole) = (with_rows(model), Shape::from(model));
        // bfloat16 holds these exactly, so the file has 16 bits where it is not quantized.
        let values: Vec<f32> =
            base(&trained).iter().map(|value| f32::from_bits(value.to_bits() & !0xffff)).collect();
        save_weights(&source, &whole, &values).unwrap();
        let mapped =
            MappedModel::of_file(&source, &whole).unwrap().save_base(&saved, 0, quantization).unwrap();
        let mut cpu = engine(&trained, 1);
        let on = |gpu: Arc<Gpu>, base| {
            let small = gpu.binding(64 * 32 * 4);
            GpuEngine::with_base(&small, trained.clone(), *cpu.options(), 4, Keep::Blocks, base).unwrap()
        };
        let checking = Gpu::checking(wgpu::Limits::default(), wgpu::Features::empty());
        let (mut there, in_f32) = (on(gpu().clone(), Some(&mapped)), on(checking, None));
        let in_blocks: usize = model.family.matrices().iter().flatten().map(|range| range.len()).sum();
        // The vocabulary of 67 is padded, and each quantized matrix has a table of levels.
        let in_tables = 128 * 32 * if model == gpt { 1 } else { 2 };
        let levels = quantization.map_or(0, |_| 64 * 4 * model.family.layers());
        let saving = (4.0 - bytes) * in_blocks as f64 + 2.0 * f64::from(in_tables) - levels as f64;
        assert_eq!((in_f32.allocated().1 - there.allocated().1) as f64, saving, "{quantization:?}");

        there.write(0..cpu.parameter_count(), cpu.parameters());
        cpu.map_base(mapped.into());
        let (loss, expected) = loss_and_gradient(&mut cpu, &packed());
        let mut found = vec![0.0; expected.len()];
        assert_near(&[there.gradient(Batch::Tokens(&packed()), &mut found).unwrap()], &[loss], "loss");
        assert_near(&found, &expected, "gradient");
    }
}

#[test]
fn a_matrix_that_the_driver_cannot_bind_is_named() {
    let limits = wgpu::Limits { max_storage_buffer_binding_size: 1 << 20, ..wgpu::Limits::default() };
    let (gpu, wide) = (Gpu::checking(limits, wgpu::Features::empty()), LlamaShape { hidden: 8192, ..LLAMA });
    let refused = GpuEngine::in_parts(&gpu, wide, OPTIONS, 1, Keep::Latest).unwrap_err().to_string();
    assert!(refused.contains("needs 3 MB in one piece, and the driver allows 2 MB"), "{refused}");
}

#[test]
fn a_shared_gpu_rests_after_every_submission_of_a_step() {
    thread_local!(static RESTS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    let gpu = gpu().with(|gpu| {
        (gpu.submission, gpu.share, gpu.sleep) = (1e6 / gpu.speed.flops, 0.5, |_| RESTS.set(RESTS.get() + 1))
    });
    let (_, mut there) =
        engines(&gpu, GPT.into(), EngineOptions { optimizer: Optimizer::default(), ..OPTIONS }, 1.0);
    there.begin_step(samples(&GPT.into(), 1, 4).batch(), 1e-3).unwrap();
    // The step has 10^7 operations.
    assert!(RESTS.get() > 5 && RESTS.get() == *gpu.counter().submitted(), "{}", RESTS.get());
}

#[test]
fn a_pass_is_no_larger_than_its_speed_needs() {
    let per_pass =
        |width, context, batch| sizing::samples_per_pass(&GptShape { width, context, ..GPT }.into(), batch);
    assert_eq!([1, 8, 10, 512].map(|batch| per_pass(768, 1024, batch)), [1, 8, 5, 8]);
    assert_eq!([per_pass(128, 64, 512), per_pass(4096, 512, 64), per_pass(4096, 8192, 64)], [512, 4, 1]);
}

#[test]
#[ignore = "needs a driver with cooperative matrices; `./test long gpu-self-test` runs it"]
fn cooperative_matrices_end_at_the_loss_of_f32() {
    assert!(has_matrix_units());
    let (shape, options) =
        (GptShape { layers: 2, heads: 2, width: 64, context: 32, vocabulary: 256 }, with_muon(1, 4));
    let there = GpuEngine::in_parts(&cooperative(), shape, options, 4, Keep::Everything).unwrap();
    let [exact, mixed] = [CpuEngine::new(shape, options).unwrap().into(), there.into()]
        .map(|engine| loss_after_300_steps(engine, shape, 4));
    println!("the loss after 300 steps is {exact:.4} in f32, and {mixed:.4} with cooperative matrices");
    assert!((exact - mixed).abs() < 0.01);
}
