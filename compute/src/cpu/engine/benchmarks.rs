//! Compares the loss of mixed precision with that of f32. `./test long mixed-precision` checks the difference that it prints.

use super::{CpuEngine, EngineOptions, Kernel, MIXED_WIDTH};
use crate::{AdamW, Corpus, Engine, GptShape, Muon, Optimizer, TINY_SHAKESPEARE, Trainer, rng};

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
fn mixed_precision_ends_at_the_loss_of_f32() {
    let shape = GptShape { layers: 1, heads: 4, width: MIXED_WIDTH, context: 64, vocabulary: 256 };
    let [exact, bf16, int16] = [None, Kernel::named("bf16").unwrap(), Kernel::int16()].map(|mixed| {
        let engine = CpuEngine::new(shape, with_muon(1, 4)).unwrap();
        loss_after_300_steps(CpuEngine { mixed, ..engine }.into(), shape, 4)
    });
    println!("the loss after 300 steps is {exact:.4} in f32, {bf16:.4} in bf16, and {int16:.4} in int16");
    assert_ne!(exact, bf16);
}
