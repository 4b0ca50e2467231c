//! One interface to the CPU and GPU engines. Both take the same samples and parameters, and use the same checkpoints.

mod batch;
mod error;
pub(crate) mod flags;
mod options;

pub use batch::Batch;
pub(crate) use batch::check_tokens;
pub use error::EngineError;
pub use options::EngineOptions;

use crate::checkpoint::{self, CheckpointError, Layout};
use crate::cpu::{CpuEngine, Score};
use crate::gpu::GpuEngine;
use crate::model::{Shape, Tensor, TrainedShape};
use std::ops::Range;
use std::sync::Arc;

/// The result of one training step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct StepReport {
    /// The mean loss before the step: nats per predicted token or row, regularizer included.
    pub loss: f32,
    /// The L2 norm of the gradient, before clipping.
    pub gradient_norm: f32,
}

/// Trains a model on the CPU or on a GPU.
#[derive(Debug)]
pub enum Engine {
    /// The CPU engine.
    Cpu(Box<CpuEngine>),
    /// The GPU engine.
    Gpu(Box<GpuEngine>),
}

impl From<CpuEngine> for Engine {
    fn from(engine: CpuEngine) -> Engine {
        Engine::Cpu(Box::new(engine))
    }
}

impl From<GpuEngine> for Engine {
    fn from(engine: GpuEngine) -> Engine {
        Engine::Gpu(Box::new(engine))
    }
}

impl Engine {
    /// The model's shape.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        match self {
            Engine::Cpu(engine) => engine.shape(),
            Engine::Gpu(engine) => engine.shape(),
        }
    }

    /// The model's shape with the token rows that are trained beside LoRA adapters.
    #[must_use]
    pub fn trained(&self) -> &TrainedShape {
        match self {
            Engine::Cpu(engine) => engine.trained(),
            Engine::Gpu(engine) => engine.trained(),
        }
    }

    /// The options that the engine was made with.
    #[must_use]
    pub fn options(&self) -> &EngineOptions {
        match self {
            Engine::Cpu(engine) => engine.options(),
            Engine::Gpu(engine) => engine.options(),
        }
    }

    /// The batch size (B).
    #[must_use]
    pub fn batch(&self) -> usize {
        self.options().batch
    }

    /// The tensor table, in buffer order.
    #[must_use]
    pub(crate) fn tensors(&self) -> &[Tensor] {
        match self {
            Engine::Cpu(engine) => engine.tensors(),
            Engine::Gpu(engine) => engine.tensors(),
        }
    }

    /// Length of the flat parameter buffer.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        self.trained().parameter_count()
    }

    /// The optimizer's step count.
    #[must_use]
    pub fn optimizer_steps(&self) -> u64 {
        match self {
            Engine::Cpu(engine) => engine.optimizer_steps(),
            Engine::Gpu(engine) => engine.optimizer_steps(),
        }
    }

    /// Warms up the learning rate by the factor min(1, optimizer steps / `steps`). The default, 0, turns that off.
    pub fn set_ramp(&mut self, steps: u32) {
        match self {
            Engine::Cpu(engine) => engine.set_ramp(steps),
            Engine::Gpu(engine) => engine.set_ramp(steps),
        }
    }

    /// Returns the mean loss of any number of samples, and writes its gradient to `into`.
    ///
    /// # Errors
    /// Fails if there are no samples, they do not fit the model, the loss or gradient is not finite, or the GPU is
    /// lost. The content of `into` is then unspecified.
    ///
    /// # Panics
    /// If `into` is not as long as the parameters.
    pub(crate) fn gradient(&mut self, batch: Batch<'_>, into: &mut [f32]) -> Result<f32, EngineError> {
        match self {
            Engine::Cpu(engine) => engine.gradient(batch, into),
            Engine::Gpu(engine) => engine.gradient(batch, into),
        }
    }

    /// Returns the mean loss of any number of samples by forward passes only, in nats per token or row, including the
    /// regularizer.
    ///
    /// # Errors
    /// Fails if there are no samples, they do not fit the model, the loss is not finite, or the GPU is lost.
    pub(crate) fn loss(&mut self, batch: Batch<'_>) -> Result<f64, EngineError> {
        match self {
            Engine::Cpu(engine) => engine.loss(batch),
            Engine::Gpu(engine) => engine.loss(batch),
        }
    }

    /// The summed loss of the batch, without the regularizer.
    pub(crate) fn score(&mut self, batch: Batch<'_>) -> Result<Score, EngineError> {
        match self {
            Engine::Cpu(engine) => engine.score(batch),
            Engine::Gpu(engine) => engine.score(batch),
        }
    }

    /// The mean loss of `score`, including the regularizer.
    pub(crate) fn mean_loss(&self, score: Score) -> f64 {
        match self {
            Engine::Cpu(engine) => engine.mean_loss(score),
            Engine::Gpu(_) => score.mean(),
        }
    }

    /// Copies a range of the parameters.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    ///
    /// # Panics
    /// If the range is out of bounds or its length differs from that of `into`.
    pub fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineError> {
        match self {
            Engine::Cpu(engine) => engine.read(range, into),
            Engine::Gpu(engine) => engine.read(range, into)?,
        }
        Ok(())
    }

    /// Overwrites a range of the parameters, and keeps the optimizer's moments.
    ///
    /// # Panics
    /// If the range is out of bounds or its length differs from that of `values`.
    pub fn write(&mut self, range: Range<usize>, values: &[f32]) {
        match self {
            Engine::Cpu(engine) => engine.write(range, values),
            Engine::Gpu(engine) => engine.write(range, values),
        }
    }

    /// Copies several ranges of the parameters, concatenated. A GPU is waited for less often than with [`Engine::read`].
    pub fn read_ranges(&mut self, ranges: &[Range<usize>], mut into: &mut [f32]) -> Result<(), EngineError> {
        match self {
            Engine::Cpu(engine) => ranges.iter().for_each(|range| {
                engine.read(range.clone(), into.split_off_mut(..range.len()).expect("room for the ranges"));
            }),
            Engine::Gpu(engine) => engine.read_ranges(ranges, into)?,
        }
        Ok(())
    }

    /// Adds concatenated values to these ranges of the parameters.
    pub fn add(&mut self, ranges: &[Range<usize>], values: &[f32]) {
        match self {
            Engine::Cpu(engine) => engine.add(ranges, values),
            Engine::Gpu(engine) => engine.add(ranges, values),
        }
    }

    /// Sets the frozen base model of LoRA adapters, in the engine's tensor order.
    ///
    /// # Panics
    /// If `base` has the wrong number of parameters.
    pub fn set_base(&mut self, base: Arc<Vec<f32>>) {
        match self {
            Engine::Cpu(engine) => engine.set_base(base),
            Engine::Gpu(engine) => engine.set_base(&base),
        }
    }

    /// Saves the parameters and the optimizer as a checkpoint, which either engine can load.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    pub(crate) fn save(&mut self) -> Result<Vec<u8>, EngineError> {
        let mut bytes = Vec::with_capacity(Layout::of(self.trained(), self.options()).bytes());
        self.save_to(&mut |part| bytes.extend_from_slice(part))?;
        Ok(bytes)
    }

    /// Passes the bytes of `Engine::save` to `put` in pieces.
    ///
    /// # Errors
    /// Fails if the GPU is lost.
    pub fn save_to(&self, put: &mut dyn FnMut(&[u8])) -> Result<(), EngineError> {
        match self {
            Engine::Cpu(engine) => engine.save_to(put),
            Engine::Gpu(engine) => engine.save_to(put)?,
        }
        Ok(())
    }

    /// Restores a checkpoint that [`Engine::save`] wrote for a model of this shape.
    ///
    /// # Errors
    /// Fails if it is truncated, too long, corrupt, or of another version or model. The engine is then unchanged.
    pub(crate) fn load(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.load_from(bytes.len(), checkpoint::reader(bytes))
    }

    /// As `Engine::load` for a checkpoint of `length` bytes, which `read` copies from an offset on.
    ///
    /// # Errors
    /// Those of `Engine::load` and of `read`.
    pub fn load_from<E: From<CheckpointError>>(
        &mut self,
        length: usize,
        read: impl FnMut(usize, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        match self {
            Engine::Cpu(engine) => engine.load_from(length, read),
            Engine::Gpu(engine) => engine.load_from(length, read),
        }
    }

    /// Frees memory that only a step needs, before work that needs memory of its own.
    pub fn make_room(&mut self) {
        if let Engine::Cpu(engine) = self {
            engine.free_gradient();
        }
    }
}
