//! Tests Llama models through the public API: determinism across thread counts, both optimizers, checkpoints and
//! sampling.

use driftless_compute::{
    AdamW, Batch, CheckpointError, CpuEngine, EngineOptions, LlamaShape, Muon, Optimizer, rng,
};

const SHAPE: LlamaShape = LlamaShape {
    layers: 2,
    heads: 4,
    kv_heads: 2,
    width: 24,
    hidden: 40,
    context: 12,
    vocabulary: 40,
    theta: 10_000,
    epsilon: 10_000,
    tied: false,
};

fn engine(shape: LlamaShape, optimizer: Optimizer, threads: usize) -> CpuEngine {
    let mut engine = CpuEngine::new(shape, EngineOptions { threads, batch: 5, optimizer }).unwrap();
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 5));
    engine
}

/// Tokens with some structure, different for every step.
fn tokens(rows: usize, step: usize) -> Vec<u32> {
    (0..rows * (SHAPE.context + 1)).map(|i| ((i * i + 7 * step + i / 13) % SHAPE.vocabulary) as u32).collect()
}

fn optimizers() -> [Optimizer; 2] {
    let adamw = AdamW::default();
    [Optimizer::AdamW(adamw), Optimizer::Muon { muon: Muon { rate: 5.0, momentum: 0.95 }, adamw }]
}

fn bits(values: &[f32]) -> Vec<u32> {
    values.iter().map(|value| value.to_bits()).collect()
}

#[test]
fn any_number_of_threads_gives_the_same_bits_and_a_checkpoint_continues_with_them() {
    for (optimizer, tied) in optimizers().into_iter().flat_map(|o| [(o, false), (o, true)]) {
        let shape = LlamaShape { tied, ..SHAPE };
        let run = |threads| {
            let mut engine = engine(shape, optimizer, threads);
            let mut saved = Vec::new();
            for step in 0..6 {
                if step == 3 {
                    saved = engine.save();
                }
                engine.step(Batch::Tokens(&tokens(5, step)), 1e-2).unwrap();
            }
            let loss = engine.loss(Batch::Tokens(&tokens(7, 99))).unwrap();
            (bits(engine.parameters()), loss.to_bits(), saved)
        };
        let first = run(1);
        assert!([2, 3, 8].iter().all(|threads| run(*threads) == first), "{optimizer:?}, tied {tied}");
        let mut again = engine(shape, optimizer, 2);
        again.load(&first.2).unwrap();
        for step in 3..6 {
            again.step(Batch::Tokens(&tokens(5, step)), 1e-2).unwrap();
        }
        assert_eq!(bits(again.parameters()), first.0);
        for other in [LlamaShape { theta: 500_000, ..shape }, LlamaShape { epsilon: 1_000, ..shape }] {
            assert_eq!(engine(other, optimizer, 1).load(&first.2), Err(CheckpointError::Shape));
        }
    }
}

/// One step from the same start: AdamW's tensors move as they do without Muon.
#[test]
fn muon_moves_the_matrices_of_the_blocks_and_nothing_else() {
    let [adamw, muon] = optimizers().map(|optimizer| {
        let mut engine = engine(SHAPE, optimizer, 2);
        engine.step(Batch::Tokens(&tokens(5, 0)), 1e-2).unwrap();
        engine
    });
    let start = rng::initialise(SHAPE, 5);
    for tensor in adamw.tensors() {
        let of = |engine: &CpuEngine| bits(&engine.parameters()[tensor.range()]);
        let is_blocks = tensor.name.ends_with("_proj.weight");
        assert_eq!(of(&adamw) != of(&muon), is_blocks, "{}", tensor.name);
        if is_blocks {
            // rate 0.05, scaled so that a value of a full-rank update is 0.2 of it.
            let moved: f64 = tensor.range().map(|i| f64::from(muon.parameters()[i] - start[i]).powi(2)).sum();
            let size = (moved / tensor.len() as f64).sqrt() / (0.05 * 0.2);
            assert!((0.1..1.3).contains(&size), "{}: {size}", tensor.name);
        }
    }
}

/// Sampling reads the weights as they are stored, losses read transposed copies.
#[test]
fn logits_agree_with_the_loss() {
    for tied in [false, true] {
        let mut engine = engine(LlamaShape { tied, ..SHAPE }, Optimizer::default(), 2);
        let row = tokens(1, 3);
        let mut nats = 0.0;
        for length in 1..=SHAPE.context {
            let logits = engine.logits_last(&row[..length]).unwrap();
            let sum: f64 = logits.iter().map(|logit| f64::from(*logit).exp()).sum();
            nats += sum.ln() - f64::from(logits[row[length] as usize]);
        }
        let loss = engine.loss(Batch::Tokens(&row)).unwrap() * SHAPE.context as f64;
        assert!((loss - nats).abs() < 1e-4 * nats, "{loss} and {nats}");
    }
}
