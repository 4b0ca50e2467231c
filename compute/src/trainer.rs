//! Combines an engine with its dataset. The node's compute thread and the simulator drive this type.

use crate::checkpoint::CheckpointError;
use crate::data::{Data, Evaluation, Gathered, Mismatch, evaluate};
use crate::engine::{Engine, EngineError};
use crate::model::Tensor;
use std::ops::Range;
use std::sync::Arc;
use thiserror::Error;

/// The results of some training steps.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct TrainReport {
    /// The mean loss of each step, before it: nats per predicted token or row, regularizer included. A step whose
    /// tokens are all masked has no loss, and repeats that of the latest step that had one, or else of the next.
    pub losses: Vec<f32>,
    /// The L2 norm of each step's gradient, before clipping.
    pub gradient_norms: Vec<f32>,
}

/// Why training stopped.
#[derive(Debug, Error)]
pub enum TrainError {
    /// The data does not fit the model.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The number of samples is not steps x batch.
    #[error("{steps} steps of {batch} samples need {expected} samples, got {got}")]
    SampleCount {
        /// Learning rates given.
        steps: usize,
        /// The batch size.
        batch: usize,
        /// Their product.
        expected: usize,
        /// Samples given.
        got: usize,
    },
    /// A step failed; the steps before it took effect, it did not.
    #[error("training step {step}: {error}")]
    Step {
        /// Index of the step, from 0.
        step: usize,
        /// The cause.
        #[source]
        error: EngineError,
    },
}

/// One engine and the data it trains on.
///
/// Samples are named by their *positions*, counted through all epochs: each epoch has [`Data::samples`] of them, in an
/// order of its own.
#[derive(Debug)]
pub struct Trainer {
    engine: Engine,
    data: Arc<Data>,
    sample_buffer: Gathered,
    /// The loss of the latest step that had a token to learn.
    last_loss: Option<f32>,
}

impl Trainer {
    /// Puts an engine and its data, a [`Corpus`](crate::Corpus) or a [`Table`](crate::Table), together.
    ///
    /// # Errors
    /// [`TrainError::Mismatch`] if the model cannot train on it.
    pub fn new(engine: impl Into<Engine>, data: impl Into<Data>) -> Result<Trainer, TrainError> {
        Trainer::with_shared_data(engine.into(), Arc::new(data.into()))
    }

    /// Like [`Trainer::new`], for data that other trainers read too.
    pub fn with_shared_data(engine: Engine, data: Arc<Data>) -> Result<Trainer, TrainError> {
        data.check(engine.shape())?;
        Ok(Trainer { engine, sample_buffer: data.sample_buffer(), data, last_loss: None })
    }

    /// Takes one step per learning rate, each on the next batch of `positions`.
    ///
    /// # Errors
    /// Fails before any step if the number of positions is wrong. Otherwise the error names the failed step, which
    /// changed nothing.
    pub fn train(&mut self, positions: &[u64], learning_rates: &[f32]) -> Result<TrainReport, TrainError> {
        let (steps, batch) = (learning_rates.len(), self.engine.batch());
        let expected = steps.saturating_mul(batch);
        if positions.len() != expected {
            return Err(TrainError::SampleCount { steps, batch, expected, got: positions.len() });
        }
        let mut reports = Vec::with_capacity(steps);
        let mut has_loss = Vec::with_capacity(steps);
        let mut failed = None;
        for (step, (positions, rate)) in positions.chunks_exact(batch).zip(learning_rates).enumerate() {
            self.data.gather(positions, &mut self.sample_buffer);
            has_loss.push(self.sample_buffer.batch().learned(self.engine.shape()) > 0);
            let begun = match &mut self.engine {
                Engine::Cpu(engine) => {
                    engine.step(self.sample_buffer.batch(), *rate).map(|report| reports.push(report))
                }
                Engine::Gpu(engine) => engine.begin_step(self.sample_buffer.batch(), *rate),
            };
            if let Err(error) = begun {
                failed = Some((step, error));
                break;
            }
        }
        if let Engine::Gpu(engine) = &mut self.engine {
            // Always collect the started steps, or a later call would get their results.
            match engine.finish_steps() {
                Ok(finished) => reports = finished,
                Err(first) => failed = Some(first),
            }
        }
        if let Some((step, error)) = failed {
            return Err(TrainError::Step { step, error });
        }
        let (mut losses, gradient_norms): (Vec<f32>, Vec<f32>) =
            reports.iter().map(|report| (report.loss, report.gradient_norm)).unzip();
        fill_missing_losses(&mut losses, &has_loss, &mut self.last_loss);
        Ok(TrainReport { losses, gradient_norms })
    }

    /// Returns the mean loss of the samples at `positions`, and writes its gradient to `into`. Nothing is updated.
    ///
    /// # Errors
    /// Fails if there are no positions, or the loss or gradient is not finite. The content of `into` is then
    /// unspecified.
    ///
    /// # Panics
    /// If `into` is not as long as the parameters.
    pub fn gradient(&mut self, positions: &[u64], into: &mut [f32]) -> Result<f32, EngineError> {
        self.data.gather(positions, &mut self.sample_buffer);
        self.engine.gradient(self.sample_buffer.batch(), into)
    }

    /// Like [`Trainer::gradient`], for one [record](crate::Table::record) of a table.
    ///
    /// # Errors
    /// Fails for a language model, or if the loss or gradient is not finite.
    pub fn record_gradient(&mut self, record: usize, into: &mut [f32]) -> Result<f32, EngineError> {
        match &*self.data {
            Data::Rows(table) => self.engine.gradient(table.rows(table.record(record)).batch(), into),
            Data::Texts(_) => Err(EngineError::Kind { model: self.engine.shape().name() }),
        }
    }

    /// The mean loss of the samples at any number of positions, at the present parameters: forward passes only.
    ///
    /// # Errors
    /// No positions, or a loss that is not finite.
    pub fn loss(&mut self, positions: &[u64]) -> Result<f32, EngineError> {
        self.data.gather(positions, &mut self.sample_buffer);
        Ok(self.engine.loss(self.sample_buffer.batch())? as f32)
    }

    /// Loss and, of a model of rows, accuracy over at most `most` validation samples.
    ///
    /// # Errors
    /// A loss that is not finite.
    pub fn evaluate(&mut self, most: Option<u64>) -> Result<Evaluation, EngineError> {
        evaluate(&mut self.engine, &self.data, most)
    }

    /// The loss of [`Trainer::evaluate`].
    ///
    /// # Errors
    /// A loss that is not finite.
    pub fn validation_loss(&mut self, most: Option<u64>) -> Result<f64, EngineError> {
        Ok(self.evaluate(most)?.loss)
    }

    /// See [`Engine::read`].
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    ///
    /// # Panics
    /// If the range is out of bounds or its length differs from that of `into`.
    pub fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineError> {
        self.engine.read(range, into)
    }

    /// As [`Engine::write`].
    ///
    /// # Panics
    /// If the range is outside of the buffer or its length differs from `values`'.
    pub fn write(&mut self, range: Range<usize>, values: &[f32]) {
        self.engine.write(range, values);
    }

    /// See `Engine::save`.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    pub fn save(&mut self) -> Result<Vec<u8>, EngineError> {
        self.engine.save()
    }

    /// See `Engine::load`.
    ///
    /// # Errors
    /// Fails if `bytes` is not a checkpoint of this model. The engine is then unchanged.
    pub fn load(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.engine.load(bytes)
    }

    /// The tensor table, in buffer order.
    #[must_use]
    pub fn tensors(&self) -> &[Tensor] {
        self.engine.tensors()
    }

    /// The data.
    #[must_use]
    pub fn data(&self) -> &Data {
        &self.data
    }

    /// The engine.
    #[must_use]
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Replaces the engine by another for the same model. The caller must then write its parameters.
    pub fn set_engine(&mut self, engine: Engine) {
        debug_assert_eq!(engine.shape(), self.engine.shape());
        self.engine = engine;
    }

    /// Mutable access to the engine.
    pub fn engine_mut(&mut self) -> &mut Engine {
        &mut self.engine
    }
}

/// Replaces the zeros of steps without a loss, which would lower every mean that they are part of. They remain only if
/// no step has had a loss yet.
fn fill_missing_losses(losses: &mut [f32], has_loss: &[bool], last: &mut Option<f32>) {
    let first = losses.iter().zip(has_loss).find(|(_, has_loss)| **has_loss).map(|(loss, _)| *loss);
    for (loss, has_loss) in losses.iter_mut().zip(has_loss) {
        if *has_loss {
            *last = Some(*loss);
        } else {
            *loss = last.or(first).unwrap_or(*loss);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_without_a_learned_token_does_not_report_a_loss_of_zero() {
        let (mut losses, mut last) = ([0.0, 3.0, 0.0, 2.0], None);
        fill_missing_losses(&mut losses, &[false, true, false, true], &mut last);
        assert_eq!(losses, [3.0, 3.0, 3.0, 2.0]);
        let mut later = [0.0];
        fill_missing_losses(&mut later, &[false], &mut last);
        assert_eq!(later, [2.0]);
    }
}
