//! Measures training speed, relative to the time that the matrix products alone would take.
//!
//! Absolute times mean little on a busy machine. Training steps therefore alternate with bare matrix products of the
//! same shapes and precision, and the result is the median ratio of these pairs.

use crate::cpu::Buffer;
use crate::cpu::matmul::{Matrix, Write, mixed, multiply};
use crate::cpu::{CpuEngine, block_rows};
use crate::engine::{Batch, EngineError, EngineOptions};
use crate::huggingface::MappedModel;
use crate::model::{Family, Shape};
use crate::rng;
use rand_chacha::rand_core::Rng;
use std::time::{Duration, Instant};

/// The results of a benchmark, as medians over its pairs.
#[derive(Clone, Debug, PartialEq)]
pub struct BenchReport {
    /// Tokens trained per second of wall time.
    pub tokens_per_second: f64,
    /// Tokens trained per second of CPU time, all threads together.
    pub tokens_per_cpu_second: f64,
    /// Training throughput as a fraction of what the matrix products alone would allow, by wall time.
    pub ceiling_share: f64,
    /// The same fraction by CPU time, which is steadier on a busy machine.
    pub ceiling_share_cpu: f64,
    /// The speed of the bare products on all threads, in GFLOP/s.
    pub ceiling_gflops: f64,
    /// Threads used.
    pub threads: usize,
    /// The loss of each step, including warm-up. It does not depend on the number of threads.
    pub losses: Vec<f32>,
}

/// Steps before the first measured one.
const WARM_UP: usize = 2;

/// Passes of the forward products per training step. A step does three times their work, so both halves of a pair take
/// about as long and are disturbed equally by other programs.
const PASSES: usize = 3;

/// The sizes that determine a language model's matrix products.
struct Work {
    context: usize,
    vocabulary: usize,
    width: usize,
    layers: usize,
    /// (in, out) of a block's products, as the engine makes them.
    block: [[usize; 2]; 4],
    flops_per_token: f64,
}

impl Work {
    fn of(shape: &Shape) -> Result<Work, EngineError> {
        let language = shape.language().ok_or(EngineError::Kind { model: shape.name() })?;
        let c = language.family.width();
        let block = match language.family {
            Family::Gpt(_) => [[c, 3 * c], [c, c], [c, 4 * c], [4 * c, c]],
            Family::Decoder(shape) => {
                let (all, hidden) = (shape.attended(), shape.hidden);
                [[c, shape.qkv_width()], [all, c], [c, 2 * hidden], [hidden, c]]
            }
        };
        let (context, vocabulary) = (language.window, language.family.vocabulary());
        let (layers, flops_per_token) = (language.family.layers(), language.training_flops_per_token());
        Ok(Work { context, vocabulary, width: c, layers, block, flops_per_token })
    }
}

/// Trains a language model on random tokens for about `seconds`, alternating with bare products. `base` is the frozen model of LoRA adapters.
///
/// # Errors
/// Fails for invalid options, and for a model that is not a language model.
pub fn run(
    shape: Shape,
    base: Option<MappedModel>,
    options: EngineOptions,
    seconds: f64,
) -> Result<BenchReport, EngineError> {
    let (work, threads, batch) = (Work::of(&shape)?, options.threads, options.batch);
    let mut engine = CpuEngine::new(shape, options)?;
    engine.write(0..engine.parameter_count(), &rng::initialise(shape, 1));
    if let Some(base) = base {
        engine.map_base(base.into());
    }
    let kernel = engine.mixed_precision();
    let mut random = rng::stream([2; 32], 0);
    let mut losses = Vec::new();
    let mut step = || {
        let count = batch * (work.context + 1);
        let tokens: Vec<u32> = (0..count).map(|_| random.next_u32() % work.vocabulary as u32).collect();
        let clock = Clock::start();
        let report = engine.step(Batch::Tokens(&tokens), 1e-3)?;
        losses.push(report.loss);
        Ok::<_, EngineError>(clock.elapsed())
    };
    let mut products: Vec<Products> = (0..threads).map(|_| Products::new(&work, batch, kernel)).collect();
    let flops = products.iter().map(|products| products.flops).sum::<f64>();

    for _ in 0..WARM_UP {
        step()?;
        measure(&mut products);
    }
    let tokens = (batch * work.context) as f64;
    let step_flops = tokens * work.flops_per_token;
    let mut pairs: Vec<Pair> = Vec::new();
    let begin = Instant::now();
    while pairs.is_empty() || begin.elapsed().as_secs_f64() < seconds {
        pairs.push(Pair { step: step()?, products: measure(&mut products) });
    }
    let share = |step: f64, products: f64| step_flops / step / (flops / products);
    Ok(BenchReport {
        tokens_per_second: median(&pairs, |pair| tokens / pair.step.wall),
        tokens_per_cpu_second: median(&pairs, |pair| tokens / pair.step.cpu),
        ceiling_share: median(&pairs, |pair| share(pair.step.wall, pair.products.wall)),
        ceiling_share_cpu: median(&pairs, |pair| share(pair.step.cpu, pair.products.cpu)),
        ceiling_gflops: median(&pairs, |pair| flops / pair.products.wall / 1e9),
        threads,
        losses,
    })
}

/// One training step and one pass of bare products, next to each other in time.
struct Pair {
    step: Elapsed,
    products: Elapsed,
}

fn median(pairs: &[Pair], value: impl Fn(&Pair) -> f64) -> f64 {
    let mut values: Vec<f64> = pairs.iter().map(value).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs every thread's products at the same time.
fn measure(products: &mut [Products]) -> Elapsed {
    let clock = Clock::start();
    match products {
        [one] => one.run(),
        many => std::thread::scope(|scope| {
            for products in many {
                scope.spawn(|| products.run());
            }
        }),
    }
    clock.elapsed()
}

/// The forward products of one training step on one thread, at the model's shapes.
struct Products {
    /// The (rows, inner, columns) of each product, and how often it occurs.
    shapes: Vec<([usize; 3], usize)>,
    a: Buffer,
    b: Buffer,
    c: Buffer,
    flops: f64,
    kernel: Option<mixed::Kernel>,
}

impl Products {
    fn new(work: &Work, batch: usize, kernel: Option<mixed::Kernel>) -> Products {
        let rows = batch * work.context;
        // Split the head of a large vocabulary into blocks, as the engine does.
        let head_rows = rows.min(block_rows(work.vocabulary));
        let mut shapes: Vec<_> =
            work.block.iter().map(|[inner, out]| ([rows, *inner, *out], work.layers)).collect();
        shapes.push(([head_rows, work.width, work.vocabulary], rows.div_ceil(head_rows)));
        let largest = |size: fn([usize; 3]) -> usize| {
            let zeros = shapes.iter().map(|(product, _)| size(*product)).max().unwrap_or(0);
            let mut buffer = Buffer::zeros(zeros);
            buffer.fill(0.5);
            buffer
        };
        let flops = shapes.iter().map(|([m, k, n], count)| 2.0 * (m * k * n * count * PASSES) as f64).sum();
        let (a, b, c) = (largest(|[m, k, _]| m * k), largest(|[_, k, n]| k * n), largest(|[m, _, n]| m * n));
        Products { shapes, a, b, c, flops, kernel }
    }

    fn run(&mut self) {
        for ([m, k, n], count) in &self.shapes {
            for _ in 0..PASSES * count {
                let (a, b) = (Matrix::new(&self.a, *m, *k, *k), Matrix::new(&self.b, *k, *n, *n));
                mixed::with(self.kernel, || multiply(&mut self.c, *n, Write::Replace, 1.0, a, b));
            }
        }
    }
}

/// Wall and CPU time from a start.
struct Clock {
    wall: Instant,
    cpu: Option<Duration>,
}

/// Seconds.
struct Elapsed {
    wall: f64,
    cpu: f64,
}

impl Clock {
    fn start() -> Clock {
        Clock { cpu: process_cpu_time(), wall: Instant::now() }
    }

    /// Falls back to wall time if the system does not report CPU time.
    fn elapsed(&self) -> Elapsed {
        let wall = self.wall.elapsed().as_secs_f64();
        let cpu = self.cpu.zip(process_cpu_time()).map(|(from, to)| (to - from).as_secs_f64());
        Elapsed { wall, cpu: cpu.unwrap_or(wall) }
    }
}

/// CPU time of all threads of this process so far.
#[cfg(unix)]
fn process_cpu_time() -> Option<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one timespec to the pointer, which is to a local one.
    let answer = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) };
    (answer == 0).then(|| Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32))
}

/// CPU time of all threads of this process so far.
#[cfg(not(unix))]
fn process_cpu_time() -> Option<Duration> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_do_not_change_losses_and_the_numbers_make_sense() {
        let shape = crate::model::GptShape { layers: 1, heads: 2, width: 32, context: 16, vocabulary: 64 };
        let one = run(
            shape.into(),
            None,
            EngineOptions { threads: 1, batch: 4, optimizer: Default::default() },
            0.0,
        )
        .unwrap();
        let two = run(
            shape.into(),
            None,
            EngineOptions { threads: 2, batch: 4, optimizer: Default::default() },
            0.0,
        )
        .unwrap();
        assert_eq!(one.losses.len(), WARM_UP + 1);
        assert_eq!(one.losses, two.losses);
        assert!(one.tokens_per_second > 0.0 && one.ceiling_share > 0.0 && one.ceiling_gflops > 0.0);
    }
}
