//! Compares the speed of a GPU with the CPU's.

use std::time::Instant;

use super::*;
use crate::cpu::CpuEngine;
use crate::model::{Family, GptShape, LanguageShape};

/// The operations per second of a forward pass over `rows` samples, times three. The first run warms up.
fn rate(
    model: LanguageShape,
    rows: usize,
    mut score: impl FnMut(Batch<'_>) -> Result<(), EngineError>,
) -> Result<f64, EngineError> {
    let tokens: Vec<u32> =
        (0..rows * (model.window + 1)).map(|at| (at % model.family.vocabulary()) as u32).collect();
    let (begun, mut best) = (Instant::now(), f64::INFINITY);
    for run in 0..5 {
        if run > 1 && begun.elapsed().as_secs() > 0 {
            break;
        }
        let started = Instant::now();
        score(Batch::Tokens(&tokens))?;
        best = best.min(started.elapsed().as_secs_f64());
    }
    let flops = LanguageShape { adapters: None, ..model }.training_flops_per_token();
    Ok((rows * model.window) as f64 * flops / best)
}

impl GpuEngine {
    /// How many times as fast as the CPU engine it is, or `None` for a tabular model. The GPU runs a forward pass of its own
    /// model. The CPU might take minutes and gigabytes for that, so it runs one block of at most GPT-2's width.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    pub fn speedup_over_cpu(&mut self) -> Result<Option<f64>, EngineError> {
        let Some(model) = self.shape().language() else { return Ok(None) };
        let (heads, context) = (model.family.width().min(768).div_ceil(32), model.window.min(256));
        let block = GptShape { layers: 1, heads, width: 32 * heads, context, vocabulary: 256 };
        let batch = (self.options.batch * model.window).min(512 * self.options.threads).div_ceil(context);
        let mut cpu = CpuEngine::new(block, EngineOptions { batch, ..self.options })?;
        let on_cpu =
            rate(LanguageShape::whole(Family::Gpt(block)), batch, |batch| cpu.score(batch).map(drop))?;
        let on_gpu = rate(model, self.program.sequences, |batch| self.score(batch).map(drop))?;
        Ok(Some(on_gpu / on_cpu))
    }
}
