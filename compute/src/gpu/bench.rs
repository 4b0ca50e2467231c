//! Benchmarks a training step on a GPU: time and throughput per kernel, next to the GPU's best measured throughput.

use super::epilogue::Epilogue;
use super::matmul::Product;
use super::{Adapter, AdapterChoice, Dispatch, Gpu, GpuEngine, GpuError, adapter};
use crate::engine::{Batch, EngineError};
use crate::rng;
use rand_chacha::rand_core::Rng;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The sizes of the square products that measure peak throughput. GPUs peak on large ones, which would take minutes on
/// a software renderer.
const SIDES: [usize; 4] = [256, 1024, 2048, 4096];
/// If a product takes longer than this, larger ones are skipped.
const TIME_LIMIT: Duration = Duration::from_millis(500);

/// The cost of one kernel's dispatches in a step.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct KernelReport {
    /// Dispatches in a step.
    pub count: usize,
    /// Seconds that they take, run one kernel after the other.
    pub seconds: f64,
    /// The GFLOP/s of a matrix product, and 0 for other kernels.
    pub gflops: f64,
}

/// The results of a GPU benchmark.
#[derive(Clone, Debug)]
pub struct GpuBenchReport {
    /// The GPU.
    pub adapter: Adapter,
    /// Tokens per second over whole steps.
    pub tokens_per_second: f64,
    /// The GFLOP/s of the fastest matrix product.
    pub ceiling_gflops: f64,
    /// The fraction of that which whole steps reach.
    pub ceiling_share: f64,
    /// The bytes per second that a copy reads plus writes.
    pub copy_bandwidth: f64,
    /// The overhead of one dispatch, in seconds.
    pub dispatch_seconds: f64,
    /// The CPU time to submit a step, in seconds.
    pub submit_seconds: f64,
    /// Dispatches of a step.
    pub dispatches: usize,
    /// The number of GPU buffers, and their total bytes.
    pub allocated: (u64, u64),
    /// By kernel.
    pub kernels: BTreeMap<&'static str, KernelReport>,
    /// The first steps' losses.
    pub losses: Vec<f32>,
}

/// Describes a GPU and its driver for a report.
///
/// # Errors
/// Fails if there is no such GPU.
pub fn describe(choice: &AdapterChoice) -> Result<serde_json::Value, GpuError> {
    let (found, adapter) = adapter::choose(choice, false)?;
    let (info, limits) = (found.get_info(), found.limits());
    let matrices = found.cooperative_matrix_properties().into_iter().map(|kind| {
        format!(
            "{} x {} x {}, {:?} to {:?}",
            kind.m_size, kind.n_size, kind.k_size, kind.ab_type, kind.cr_type
        )
    });
    Ok(serde_json::json!({
        "name": adapter.name,
        "backend": adapter.backend,
        "kind": format!("{:?}", info.device_type),
        "driver": format!("{} {}", info.driver, info.driver_info),
        "subgroup_sizes": [info.subgroup_min_size, info.subgroup_max_size],
        "workgroup_memory": limits.max_compute_workgroup_storage_size,
        "largest_binding": limits.max_storage_buffer_binding_size,
        "matrices": matrices.collect::<Vec<_>>(),
    }))
}

/// Trains a new engine on random tokens for about `seconds`, then measures its kernels one by one.
///
/// # Errors
/// Fails if the GPU does, or the model is not a language model.
pub fn measure(mut engine: GpuEngine, seconds: f64) -> Result<GpuBenchReport, EngineError> {
    let (shape, batch) = (*engine.shape(), engine.options().batch);
    let language = shape.language().ok_or(EngineError::Kind { model: shape.name() })?;
    let flops_per_token = language.training_flops_per_token();
    let text = shape.text().ok_or(EngineError::Kind { model: shape.name() })?;
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
    let mut random = rng::stream([2; 32], 0);
    let mut step = |engine: &mut GpuEngine| {
        let count = batch * (text.context + 1);
        let tokens: Vec<u32> = (0..count).map(|_| random.next_u32() % text.vocabulary as u32).collect();
        engine.begin_step(Batch::Tokens(&tokens), 1e-3)
    };
    // The first step compiles.
    step(&mut engine)?;
    let finish = |engine: &mut GpuEngine| engine.finish_steps().map_err(|(_, error)| error);
    let mut losses = finish(&mut engine)?;
    let (mut steps, mut submitting, begun) = (0, Duration::ZERO, Instant::now());
    while steps == 0 || begun.elapsed().as_secs_f64() < seconds {
        let submitted = Instant::now();
        step(&mut engine)?;
        submitting = if steps == 0 { submitted.elapsed() } else { submitting.min(submitted.elapsed()) };
        steps += 1;
    }
    losses.extend(finish(&mut engine)?);
    let step_seconds = begun.elapsed().as_secs_f64() / f64::from(steps);
    let tokens = (batch * text.context) as f64;
    let (gpu, allocated) = (engine.gpu(), engine.allocated());
    let ceiling_gflops = ceiling(gpu)?;
    Ok(GpuBenchReport {
        adapter: engine.adapter().clone(),
        tokens_per_second: tokens / step_seconds,
        ceiling_gflops,
        ceiling_share: tokens * flops_per_token / step_seconds / ceiling_gflops / 1e9,
        copy_bandwidth: copy_bandwidth(gpu)?,
        dispatch_seconds: dispatch_seconds(gpu)?,
        submit_seconds: submitting.as_secs_f64(),
        dispatches: engine.whole_step().count(),
        allocated,
        kernels: kernels(gpu, engine.whole_step())?,
        losses: losses.iter().map(|report| report.loss).collect(),
    })
}

/// The shorter of two times.
fn time(gpu: &Gpu, dispatches: &[&Dispatch]) -> Result<f64, GpuError> {
    Ok(gpu.seconds(dispatches)?.min(gpu.seconds(dispatches)?))
}

/// The dispatches of a step by kernel.
fn kernels<'a>(
    gpu: &Gpu,
    step: impl Iterator<Item = &'a Dispatch>,
) -> Result<BTreeMap<&'static str, KernelReport>, GpuError> {
    let mut by_name: BTreeMap<&'static str, Vec<&Dispatch>> = BTreeMap::new();
    for dispatch in step {
        by_name.entry(dispatch.name).or_default().push(dispatch);
    }
    let of = |(name, dispatches): (&'static str, Vec<&Dispatch>)| {
        let seconds = time(gpu, &dispatches)?;
        let flops: f64 = dispatches.iter().map(|dispatch| dispatch.flops).sum();
        Ok((name, KernelReport { count: dispatches.len(), seconds, gflops: flops / seconds / 1e9 }))
    };
    by_name.into_iter().map(of).collect()
}

/// The GFLOP/s of the fastest matrix product.
fn ceiling(gpu: &Gpu) -> Result<f64, GpuError> {
    let mut best = 0.0_f64;
    for side in SIDES {
        let [a, b, c] = ["a", "b", "c"].map(|name| gpu.operands(name, side * side));
        let epilogue = Epilogue::Replace { into: c.all(), scale: 1.0 };
        let product = Product::new(side, side, side).dispatch(gpu, a.all(), b.all(), epilogue);
        let seconds = time(gpu, &[&product])?;
        best = best.max(product.flops / seconds / 1e9);
        if seconds > TIME_LIMIT.as_secs_f64() / 64.0 {
            break;
        }
    }
    Ok(best)
}

/// The bytes per second that a copy of 64 MiB reads plus writes.
fn copy_bandwidth(gpu: &Gpu) -> Result<f64, GpuError> {
    let [from, into] = ["from", "into"].map(|name| gpu.array(name, 16 << 20));
    let copies = super::parts::sum(gpu, &from, &into, true);
    let seconds = time(gpu, &copies.iter().collect::<Vec<_>>())?;
    Ok(2.0 * 4.0 * f64::from(16 << 20) / seconds)
}

/// The overhead of one dispatch, in seconds.
fn dispatch_seconds(gpu: &Gpu) -> Result<f64, GpuError> {
    let [from, into] = ["from", "into"].map(|name| gpu.array(name, 4));
    let nothing = super::parts::sum(gpu, &from, &into, true);
    Ok(time(gpu, &[&nothing[0]; 1000])? / 1000.0)
}
