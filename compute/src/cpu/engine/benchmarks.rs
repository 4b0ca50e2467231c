//! Measurements that need the engine's internals. `./test long bf16 threads` runs them, and compares what they print with its bounds.

use super::pool::Pool;
use super::{Batch, Bf16, CpuEngine, EngineOptions, MIXED_WIDTH};
use crate::cpu::tasks::{Mode, forecast};
use crate::{AdamW, Corpus, Engine, GptShape, Muon, Optimizer, TINY_SHAKESPEARE, Trainer, rng};
use std::time::Instant;

pub(crate) fn with_muon(threads: usize, batch: usize) -> EngineOptions {
    EngineOptions {
        threads,
        batch,
        optimizer: Optimizer::Muon { muon: Muon::new(2.0), adamw: AdamW::default() },
    }
}

/// Trains on Shakespeare for 300 steps with a linear decay, and returns the mean loss of the last 30.
pub(crate) fn loss_after_300_steps(mut engine: Engine, shape: GptShape, batch: u64) -> f32 {
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
    let text = Corpus::embedded(TINY_SHAKESPEARE, shape.context, [0; 32]).unwrap();
    let rates: Vec<f32> =
        (1..=300_u16).map(|step| 2e-3 * f32::from((9 * step).min(301 - step)) / 270.0).collect();
    let samples: Vec<u64> = (0..300 * batch).collect();
    let losses = Trainer::new(engine, text).unwrap().train(&samples, &rates).unwrap().losses;
    losses[270..].iter().sum::<f32>() / 30.0
}

#[test]
#[ignore = "trains for a minute"]
fn bf16_ends_at_the_loss_of_f32() {
    let shape = GptShape { layers: 1, heads: 4, width: MIXED_WIDTH, context: 64, vocabulary: 256 };
    let [exact, mixed] = ["f32", "bf16"].map(|precision| {
        let engine = CpuEngine::new(shape, with_muon(1, 4)).unwrap();
        loss_after_300_steps(CpuEngine { bf16: Bf16::named(precision).unwrap(), ..engine }.into(), shape, 4)
    });
    println!("the loss after 300 steps is {exact:.4} in f32, and {mixed:.4} in bf16");
    assert_ne!(exact, mixed);
}

#[test]
#[ignore = "is a benchmark"]
fn speedups_are_predicted_from_task_times() {
    let named = |name| GptShape::named(name, 256).unwrap();
    let wide = GptShape { layers: 2, heads: 12, width: 768, context: 256, vocabulary: 256 };
    for (name, shape, batch) in [
        ("gpt:tiny", named("gpt:tiny"), 12),
        ("gpt:small", named("gpt:small"), 8),
        ("gpt:2-12-768-256", wide, 4),
    ] {
        let mut engine =
            CpuEngine { pool: Pool::Caller(Mode::Serial), ..initialized(shape, with_muon(16, batch)) };
        let tokens = first_batch(shape, batch);
        // The first step touches the buffers.
        let [_, two, sixteen] = [1, 2, 16].map(|cores| {
            let begun = Instant::now();
            let predicted =
                forecast::seconds_on(cores, || _ = engine.step(Batch::Tokens(&tokens), 1e-3).unwrap());
            begun.elapsed().as_secs_f64() / predicted
        });
        println!("{name} is predicted to be {two:.2} times as fast on 2 cores, and {sixteen:.2} on 16");
    }
}

/// Steps follow each other without a pause, as in a session. After one, the system may wake both threads on the same core.
#[test]
#[ignore = "is a benchmark"]
fn speedups_are_measured_on_two_threads() {
    for (name, batch, steps) in [("gpt:tiny", 12, 40), ("gpt:small", 8, 2)] {
        let shape = GptShape::named(name, 256).unwrap();
        let (tokens, mut times) = (first_batch(shape, batch), [Vec::new(), Vec::new()]);
        let mut engines = [1, 2].map(|threads| initialized(shape, with_muon(threads, batch)));
        for turn in [0, 1, 1, 0].into_iter().flat_map(|turn| std::iter::repeat_n(turn, steps)) {
            let begun = Instant::now();
            engines[turn].step(Batch::Tokens(&tokens), 1e-3).unwrap();
            times[turn].push(begun.elapsed());
        }
        let [one, two] = times.map(|mut times| *times.select_nth_unstable(steps).1);
        println!("{name} is {:.2} times as fast on two threads", one.div_duration_f64(two));
    }
}

fn initialized(shape: GptShape, options: EngineOptions) -> CpuEngine {
    let mut engine = CpuEngine::new(shape, options).unwrap();
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
    engine
}

fn first_batch(shape: GptShape, batch: usize) -> Vec<u32> {
    TINY_SHAKESPEARE[..batch * (shape.context + 1)].iter().map(|byte| u32::from(*byte)).collect()
}
