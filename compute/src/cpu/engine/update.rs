//! Applies the optimizer's update to the parameters.

use super::{CHUNK, CpuEngine, EngineError};
use crate::cpu::matmul::mixed;
use crate::optimizer::muon::{self, MuonStep, MuonValues};
use crate::optimizer::{AdamW, Coefficients, Moments, Optimizer, Sgd, SgdStep, descend};

impl CpuEngine {
    /// Takes one optimizer step with a gradient that was computed elsewhere.
    ///
    /// # Errors
    /// Fails if the gradient is not finite. The parameters and the optimizer are then unchanged.
    ///
    /// # Panics
    /// If `gradient` is not as long as the parameters.
    pub fn apply_gradient(&mut self, gradient: &[f32], learning_rate: f32) -> Result<(), EngineError> {
        self.options.check_gradient()?;
        let norm = gradient.iter().map(|value| f64::from(*value) * f64::from(*value)).sum::<f64>().sqrt();
        if !norm.is_finite() {
            return Err(EngineError::NonFinite("gradient"));
        }
        self.gradients.copy_from_slice(gradient);
        self.update(learning_rate, norm);
        Ok(())
    }

    /// One optimizer step with the summed gradient, whose norm is given.
    pub(super) fn update(&mut self, learning_rate: f32, gradient_norm: f64) {
        self.steps += 1;
        let ramp = if self.ramp == 0 { 1.0 } else { (self.steps as f32 / self.ramp as f32).min(1.0) };
        let learning_rate = learning_rate * ramp;
        match self.options.optimizer {
            Optimizer::AdamW(adamw) => {
                self.update_adamw(&adamw, learning_rate, gradient_norm);
            }
            Optimizer::Muon { muon, adamw } => {
                let scale = self.update_adamw(&adamw, learning_rate, gradient_norm);
                let rate = muon.rate * learning_rate;
                let keep = 1.0 - rate * adamw.weight_decay;
                self.update_blocks(MuonStep { momentum: muon.momentum, rate, keep, scale });
            }
            Optimizer::Sgd(sgd) => self.update_sgd(&sgd, learning_rate, gradient_norm),
            Optimizer::None => {}
        }
    }

    /// Applies AdamW in fixed chunks, and returns the gradient clipping factor.
    fn update_adamw(&mut self, adamw: &AdamW, learning_rate: f32, gradient_norm: f64) -> f32 {
        let coefficients = Coefficients::new(adamw, self.steps, learning_rate, gradient_norm);
        let CpuEngine { gradients, parameters, first, second, pool, decay, .. } = self;
        let gradients: &[f32] = gradients;
        let values = parameters
            .chunks_mut(CHUNK)
            .zip(first.chunks_mut(CHUNK))
            .zip(second.chunks_mut(CHUNK))
            .zip(gradients.chunks(CHUNK));
        pool.run(values.enumerate(), |(index, (((parameters, first), second), gradients))| {
            let values = Moments { parameters, first, second, gradients };
            decay.update(&coefficients, index * CHUNK, values);
        });
        coefficients.scale
    }

    /// Applies Muon, with one job per tensor.
    fn update_blocks(&mut self, step: MuonStep) {
        let CpuEngine { gradients, parameters, first, blocks, workers, pool, mixed: kernel, .. } = self;
        let gradients: &[f32] = gradients;
        let (mut parameters, mut first, mut at): (&mut [f32], &mut [f32], usize) = (parameters, first, 0);
        let jobs = blocks.iter().map(|block| {
            let (skip, len) = (block.range.start - at, block.range.len());
            let (values, rest) = std::mem::take(&mut parameters)[skip..].split_at_mut(len);
            let (momentum, behind) = std::mem::take(&mut first)[skip..].split_at_mut(len);
            (parameters, first, at) = (rest, behind, block.range.end);
            let gradients = &gradients[block.range.clone()];
            (block, MuonValues { parameters: values, momentum, gradients })
        });
        pool.run_jobs(workers, jobs, |worker, (block, values)| {
            mixed::with(*kernel, || muon::update(step, block, values, &mut worker.scratch));
        });
    }

    /// Applies SGD, which is cheap enough for one thread.
    fn update_sgd(&mut self, sgd: &Sgd, learning_rate: f32, gradient_norm: f64) {
        let step = SgdStep::new(sgd, learning_rate, gradient_norm);
        let CpuEngine { gradients, parameters, decay, .. } = self;
        let gradients: &[f32] = gradients;
        for (range, decays) in decay.ranges() {
            let keep = if *decays { step.keep } else { 1.0 };
            descend(&mut parameters[range.clone()], &gradients[range.clone()], step, keep);
        }
    }
}
