//! Computes losses and gradients on the GPU without an optimizer step.

use super::*;
use crate::cpu::{Score, reduce};

impl GpuEngine {
    /// As [`Engine::gradient`](crate::Engine::gradient).
    pub(crate) fn gradient(&mut self, batch: Batch<'_>, into: &mut [f32]) -> Result<f32, EngineError> {
        self.options.check_gradient()?;
        self.monitor()?;
        let (samples, predictions) = (self.some(batch)?, batch.predictions(self.shape()));
        let mut part_of = vec![0.0; into.len()];
        loop {
            let (numbers, mut nats) = (self.gradient_numbers(batch), 0.0);
            into.fill(0.0);
            self.state.outcomes.begin(&self.gpu, &numbers);
            self.gpu.run(&self.program.passes.prepare);
            for part in self.split(batch, samples) {
                self.send(part);
                self.gpu.run(self.program.pass(&self.program.passes.backward));
                self.copy_out(&self.state.gradients, 0..self.trained.parameter_count(), &mut part_of)?;
                reduce::add(into, &part_of);
                nats += self.read_nats()?;
            }
            let loss = (nats / predictions as f64) as f32;
            if loss.is_finite() && into.iter().all(|value| value.is_finite()) {
                into.iter_mut().for_each(|value| *value /= numbers.scale);
                self.loss_scale.succeed(1);
                return Ok(loss);
            }
            if !self.make_room_for(loss)? {
                return Err(EngineError::NonFinite(if loss.is_finite() { "gradient" } else { "loss" }));
            }
        }
    }

    /// As [`Engine::loss`](crate::Engine::loss).
    pub(crate) fn loss(&mut self, batch: Batch<'_>) -> Result<f64, EngineError> {
        self.some(batch)?;
        Ok(self.score(batch)?.mean())
    }

    /// Moves all parameters along a direction, starting from their last written values rather than from the previous
    /// perturbation.
    ///
    /// # Errors
    /// Fails on an engine with an optimizer, which keeps no copy of the parameters.
    pub fn perturb(&mut self, by: &Perturbation) -> Result<(), EngineError> {
        let perturbed = self.perturbed.as_ref();
        let perturbed =
            perturbed.ok_or(EngineError::Option("perturbations need an engine without an optimizer"))?;
        perturbed.apply(&self.gpu, by);
        Ok(())
    }

    /// The summed loss of the batch, and the number of correct predictions.
    pub(crate) fn score(&mut self, batch: Batch<'_>) -> Result<Score, EngineError> {
        let samples = batch.check(self.shape())?;
        self.monitor()?;
        loop {
            let mut total = Score::default();
            self.gpu.run(&self.program.passes.prepare);
            for part in self.split(batch, samples) {
                self.send(part);
                self.gpu.run(self.program.pass(&self.program.passes.score));
                total = total + self.read_score()?;
            }
            if total.nats.is_finite() {
                return Ok(Score { predictions: batch.learned(self.shape()) as u64, ..total });
            }
            if !self.make_room_for(total.nats as f32)? {
                return Err(EngineError::NonFinite("loss"));
            }
        }
    }

    /// The number of samples, which is not zero.
    fn some(&self, batch: Batch<'_>) -> Result<usize, EngineError> {
        match batch.check(self.shape())? {
            0 => Err(EngineError::NoSamples),
            samples => Ok(samples),
        }
    }

    /// Reads the loss and accuracy of the last pass.
    fn read_score(&self) -> Result<Score, EngineError> {
        match &self.program.samples {
            Samples::Texts(_) => Ok(Score { nats: self.read_nats()?, ..Score::default() }),
            Samples::Rows(rows) => rows.score(&self.gpu),
        }
    }

    /// Reads the summed loss of the last pass.
    fn read_nats(&self) -> Result<f64, EngineError> {
        let mut nats = vec![0.0_f32; self.program.sequences * self.shape().predictions()];
        self.gpu.read(&self.program.passes.nats, 0..nats.len(), &mut nats)?;
        Ok(nats.into_iter().map(f64::from).sum())
    }
}
