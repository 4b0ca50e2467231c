//! Fine-tunes a model with the engine alone, for comparison with another framework. Prints each loss and the median
//! step time.
//!
//! `cargo run --release -p driftless-compute --example fine_tune -- DIR TOKENS 8 64 20 5e-5 2 16`
//!
//! The arguments are a Hugging Face folder, a file of little-endian u32 tokens, the batch size, sequence length,
//! steps, learning rate, threads and an optional LoRA rank. Each step takes the next tokens of the file.

use driftless_compute::huggingface::import;
use driftless_compute::{
    AdamW, Adapters, Batch, CpuEngine, EngineOptions, LanguageShape, Optimizer, Shape, rng,
};
use std::path::Path;
use std::time::Instant;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [folder, tokens, batch, context, steps, rate, threads, rank @ ..] = &arguments[..] else {
        return Err("usage: DIR TOKENS BATCH CONTEXT STEPS RATE THREADS [RANK]".into());
    };
    let [batch, context, steps, threads]: [usize; 4] =
        [batch.parse()?, context.parse()?, steps.parse()?, threads.parse()?];
    let rate: f32 = rate.parse()?;
    let bytes = std::fs::read(tokens)?;
    let tokens: Vec<u32> = bytes.as_chunks().0.iter().map(|token| u32::from_le_bytes(*token)).collect();
    let imported = import(Path::new(folder))?.with_context(context)?;
    let options = EngineOptions {
        threads,
        batch,
        optimizer: Optimizer::AdamW(AdamW { weight_decay: 0.01, ..AdamW::default() }),
    };
    let mut engine = match rank.first() {
        None => {
            let mut engine = CpuEngine::new(imported.shape, options)?;
            engine.write(0..imported.parameters.len(), &imported.parameters);
            engine
        }
        Some(rank) => {
            let rank = rank.parse()?;
            let language = imported.shape.language().ok_or("a language model")?;
            let adapters = Some(Adapters { rank, alpha: 2 * rank });
            let shape = Shape::from(LanguageShape { adapters, ..language });
            let mut engine = CpuEngine::new(shape, options)?;
            engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
            engine.set_base(imported.parameters.into());
            engine
        }
    };
    let (mut losses, mut times) = (Vec::new(), Vec::new());
    for step in 0..steps {
        let samples = (0..batch).map(|sample| (step * batch + sample) * context);
        let rows: Vec<u32> = samples.flat_map(|at| &tokens[at..=at + context]).copied().collect();
        let begun = Instant::now();
        losses.push(engine.step(Batch::Tokens(&rows), rate)?.loss);
        times.push(begun.elapsed().as_secs_f64());
    }
    times.sort_by(f64::total_cmp);
    println!("losses {losses:.5?}\nmedian step {:.3} s", times[times.len() / 2]);
    Ok(())
}
