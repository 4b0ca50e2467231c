//! Tests that language models learn Tiny Shakespeare as fast as independent PyTorch models.

use driftless_compute::{
    Corpus, CpuEngine, EngineOptions, GptShape, LlamaShape, Optimizer, Schedule, Shape, TINY_SHAKESPEARE,
    Trainer, rng,
};

/// PyTorch reached 2.385 and 2.402 nats per byte with two seeds.
#[test]
fn gpt_tiny_reaches_the_reference() {
    let loss = after_three_hundred_steps(GptShape::named("gpt:tiny", 256).unwrap().into());
    assert!(loss < 2.50, "validation loss {loss}");
}

/// `LlamaForCausalLM` of `transformers` reached 2.130 and 2.124 with two seeds.
#[test]
fn llama_tiny_reaches_the_reference() {
    let loss = after_three_hundred_steps(LlamaShape::named("llama:tiny").unwrap().into());
    assert!(loss < 2.20, "validation loss {loss}");
}

/// The validation loss after 300 steps of 768 tokens with their own cosine.
fn after_three_hundred_steps(shape: Shape) -> f64 {
    let options = EngineOptions { threads: 2, batch: 12, optimizer: Optimizer::default() };
    let mut engine = CpuEngine::new(shape, options).unwrap();
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
    let corpus = Corpus::embedded(TINY_SHAKESPEARE, shape.text().unwrap().context, [1; 32]).unwrap();
    let mut trainer = Trainer::new(engine, corpus).unwrap();
    let schedule = Schedule { peak: 1e-3, warm_up: 0.1, floor: 0.1 };
    let samples: Vec<u64> = (0..3600).collect();
    let rates: Vec<f32> = (1..=300).map(|step| schedule.learning_rate(f64::from(step) / 300.0)).collect();
    let report = trainer.train(&samples, &rates).unwrap();
    assert!((report.losses[0] - 256_f32.ln()).abs() < 0.1, "first loss {}", report.losses[0]);
    let loss = trainer.validation_loss(None).unwrap();
    println!("validation loss after 300 steps: {loss:.3}");
    loss
}
