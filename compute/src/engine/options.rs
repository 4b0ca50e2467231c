//! The options of a training engine, and their validation.

use super::{Batch, EngineError};
use crate::model::Shape;
use crate::optimizer::Optimizer;

/// The largest batch and number of threads admitted.
const MAX_BATCH: usize = 1 << 16;
const MAX_THREADS: usize = 1 << 10;

/// The options of a training engine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EngineOptions {
    /// The number of compute threads. A very small model uses fewer.
    pub threads: usize,
    /// The batch size (B).
    pub batch: usize,
    /// The inner optimizer.
    pub optimizer: Optimizer,
}

impl EngineOptions {
    /// Checks every option against its range.
    pub(crate) fn check(&self, shape: &Shape) -> Result<(), EngineError> {
        if !(1..=MAX_THREADS).contains(&self.threads) {
            return Err(EngineError::Option("threads must be 1 to 1024"));
        }
        if !(1..=MAX_BATCH).contains(&self.batch) {
            return Err(EngineError::Option("batch must be 1 to 65536"));
        }
        match self.optimizer {
            Optimizer::AdamW(adamw) | Optimizer::Muon { adamw, .. } if !adamw.is_valid() => {
                Err(EngineError::Option("a hyperparameter of adamw is out of range"))
            }
            Optimizer::Muon { muon, .. } if !muon.is_valid() => {
                Err(EngineError::Option("a hyperparameter of muon is out of range"))
            }
            Optimizer::Muon { .. } if shape.text().is_none() => {
                Err(EngineError::Option("muon works only with language models: use adamw or sgd"))
            }
            Optimizer::Sgd(sgd) if !sgd.is_valid() => {
                Err(EngineError::Option("a hyperparameter of sgd is out of range"))
            }
            _ => Ok(()),
        }
    }

    /// Rejects gradient computation on a forward-only engine.
    pub(crate) fn check_gradient(&self) -> Result<(), EngineError> {
        if self.optimizer == Optimizer::None { Err(EngineError::ForwardOnly) } else { Ok(()) }
    }

    /// Checks the batch size and the learning rate of a training step, and returns the number of samples.
    pub(crate) fn check_step(
        &self,
        shape: &Shape,
        batch: Batch<'_>,
        learning_rate: f32,
    ) -> Result<usize, EngineError> {
        self.check_gradient()?;
        let samples = batch.check(shape)?;
        if samples != self.batch {
            return Err(EngineError::SampleCount { expected: self.batch, got: samples });
        }
        if !learning_rate.is_finite() || learning_rate < 0.0 {
            return Err(EngineError::LearningRate(learning_rate));
        }
        Ok(samples)
    }
}
