//! The CPU training engine: one model's parameters and optimizer, and the passes over them.
//!
//! A batch is split into fixed parts, whose gradients are added in a fixed order, so the result does not depend on the
//! number of threads. A small model has [`SHARDS`] parts, which run at the same time. A large model runs its parts one
//! after another on one set of activations. In both, free threads share each kernel. Idle threads sleep.

#[cfg(test)]
pub(crate) mod benchmarks;
mod decoding;
#[cfg(test)]
mod gradient_tests;
#[cfg(test)]
mod large_tests;
mod passes;
mod pool;
mod saving;
mod shard;
mod text;
#[cfg(test)]
pub(crate) mod tuning_tests;
mod update;

use crate::cpu::matmul::mixed::Kernel;
use crate::cpu::values::Base;
use crate::cpu::{self, Buffer};
use crate::ending;
use crate::engine::{Batch, EngineError, EngineOptions, StepReport, check_tokens};
use crate::huggingface::MappedModel;
use crate::model::{Shape, Tensor, TrainedShape};
use crate::optimizer::Decay;
use crate::optimizer::muon::{self, Block, Scratch};
pub(crate) use decoding::Decoding;
use passes::Passes;
use pool::Pool;
use shard::{Shard, Worker};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// The number of shards that a small model's batch is split into.
pub const SHARDS: usize = 4;

/// A language model is large from this width on. The planner in `driftless-protocol` has a copy of this and the next
/// constant.
const LARGE_WIDTH: usize = 512;

/// A part of a large model's batch has as many samples as fit in this many positions, and at least one.
const LARGE_ROWS: usize = 1024;

/// Threads share a small model's kernels if a shard's positions times the square of the width reach this. Below it, a
/// product takes about as long as waking them, by estimate.
const SHARED_FROM: usize = 1 << 21;

/// Mixed precision is used from this width on. It is an estimate of where rounding costs less than it saves.
const MIXED_WIDTH: usize = 256;

/// The gradient is freed between steps from this many parameters on. The planner has a copy of this constant.
const FREED_FROM: usize = 1 << 24;

/// The values per task in a pass over the flat buffers. It is fixed so that sums are deterministic.
const CHUNK: usize = 1 << 15;

/// Trains a model on the CPU.
///
/// It owns a flat buffer of f32 parameters, the optimizer's moments and all buffers that a step needs, so a step makes
/// no large allocation. On systems that allocate lazily, such as Linux, unused buffers take no memory: an engine that
/// only evaluates holds one block's activations and no gradient.
pub struct CpuEngine {
    trained: TrainedShape,
    options: EngineOptions,
    tensors: Vec<Tensor>,
    decay: Decay,
    /// The matrices that Muon updates.
    blocks: Vec<Block>,
    parameters: Buffer,
    base: Base,
    /// The gradient of the last batch.
    gradients: Buffer,
    first: Buffer,
    second: Buffer,
    /// The optimizer's step count.
    steps: u64,
    ramp: u32,
    shards: Vec<Shard>,
    workers: Vec<Worker>,
    /// Sum of squares of each chunk of the gradient.
    squares: Vec<f64>,
    pool: Pool,
    /// The kernel of the large products of a step. Losses alone are computed in f32, so that peers can compare them
    /// and zeroth-order methods can subtract them.
    mixed: Option<Kernel>,
}

impl std::fmt::Debug for CpuEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CpuEngine")
            .field("shape", self.shape())
            .field("options", &self.options)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

impl CpuEngine {
    /// Keeps a language model's activations for the backward pass, however large they are. No result changes.
    pub fn keep_activations(&mut self) {
        let shape = self.shape().language();
        for worker in &mut self.workers {
            if let (Passes::Text(passes), Some(shape)) = (&mut worker.passes, &shape) {
                passes.keep_activations(shape);
            }
        }
    }

    /// Creates an engine whose parameters are all zero. The caller initializes them.
    ///
    /// # Errors
    /// Fails for an invalid shape, an option that is out of range, or zero threads.
    pub fn new(shape: impl Into<TrainedShape>, options: EngineOptions) -> Result<CpuEngine, EngineError> {
        let trained = shape.into();
        let shape = *trained.shape();
        trained.check()?;
        options.check(&shape)?;
        let tensors = trained.tensors();
        let len = trained.parameter_count();
        let (width, window) = shape.language().map_or((0, 0), |model| (model.family.width(), model.window));
        let (parts, workers) = match width >= LARGE_WIDTH {
            true => (options.batch.div_ceil((LARGE_ROWS / window).max(1)), 1),
            false => (SHARDS.min(options.batch), SHARDS),
        };
        let samples = options.batch.div_ceil(parts);
        let splits = width >= LARGE_WIDTH || samples * window * width * width >= SHARED_FROM;
        let pool = Pool::new(&options, len, splits)?;
        let mixed = if splits && width >= MIXED_WIDTH { Kernel::for_training()? } else { None };
        let blocks = options.optimizer.muon().map_or_else(Vec::new, |_| muon::blocks(&shape));
        let worker = || Worker {
            passes: Passes::new(&trained, samples),
            scratch: Scratch::new(&blocks),
            scratch_space: Buffer::zeros(len),
        };
        let workers = (0..workers.min(parts).min(pool.threads())).map(|_| worker()).collect();
        let embedded = passes::embedded(&trained) * samples;
        let moments = if options.optimizer.has_moments() { len } else { 0 };
        Ok(CpuEngine {
            decay: Decay::new(&tensors, &blocks),
            blocks,
            parameters: Buffer::zeros(len),
            base: Base::Unset(shape.base_count(), OnceLock::new()),
            gradients: Buffer::zeros(len),
            first: Buffer::zeros(moments),
            second: Buffer::zeros(moments),
            steps: 0,
            ramp: 0,
            squares: vec![0.0; len.div_ceil(CHUNK)],
            trained,
            options,
            tensors,
            shards: (0..parts).map(|_| Shard { embedded: Buffer::zeros(embedded), nats: 0.0 }).collect(),
            workers,
            pool,
            mixed,
        })
    }

    /// The model's shape.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        self.trained.shape()
    }

    /// The kernel of a step's large products, unless they are computed in f32.
    pub(crate) fn mixed_precision(&self) -> Option<Kernel> {
        self.mixed
    }

    /// Turns mixed precision off.
    pub(crate) fn in_f32(self) -> CpuEngine {
        CpuEngine { mixed: None, ..self }
    }

    pub(crate) fn trained(&self) -> &TrainedShape {
        &self.trained
    }

    /// The tensor table, in buffer order.
    #[must_use]
    pub fn tensors(&self) -> &[Tensor] {
        &self.tensors
    }

    /// Length of the flat parameter buffer.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        self.parameters.len()
    }

    /// The options that the engine was made with.
    #[must_use]
    pub(crate) fn options(&self) -> &EngineOptions {
        &self.options
    }

    /// The flat parameter buffer.
    #[must_use]
    pub fn parameters(&self) -> &[f32] {
        &self.parameters
    }

    /// Copies a range of the parameters.
    ///
    /// # Panics
    /// If the range is out of bounds or its length differs from that of `into`.
    pub fn read(&self, range: Range<usize>, into: &mut [f32]) {
        into.copy_from_slice(&self.parameters[range]);
    }

    /// Overwrites a range of the parameters, and keeps the optimizer's moments.
    ///
    /// # Panics
    /// If the range is out of bounds or its length differs from that of `values`.
    pub fn write(&mut self, range: Range<usize>, values: &[f32]) {
        self.parameters[range].copy_from_slice(values);
    }

    /// As [`Engine::add`](crate::Engine::add).
    pub(crate) fn add(&mut self, ranges: &[Range<usize>], mut values: &[f32]) {
        for range in ranges {
            let part = values.split_off(..range.len()).expect("as many values as the ranges have");
            self.parameters[range.clone()]
                .iter_mut()
                .zip(part)
                .for_each(|(parameter, value)| *parameter += value);
        }
    }

    /// Sets the frozen base model of LoRA adapters, in the engine's tensor order.
    ///
    /// # Panics
    /// If `base` has the wrong number of parameters.
    pub(crate) fn set_base(&mut self, base: Arc<Vec<f32>>) {
        assert_eq!(
            base.len(),
            self.shape().base_count(),
            "the base model has the wrong number of parameters"
        );
        self.base = Base::Floats(base);
    }

    /// As `CpuEngine::set_base`, for a model that stays in its file.
    ///
    /// # Panics
    /// If `base` has the wrong number of parameters.
    pub fn map_base(&mut self, base: Arc<MappedModel>) {
        let count = base.shape().parameter_count();
        assert_eq!(count, self.shape().base_count(), "the base model has the wrong number of parameters");
        self.base = Base::Mapped(base);
    }

    /// The optimizer's step count.
    #[must_use]
    pub fn optimizer_steps(&self) -> u64 {
        self.steps
    }

    /// Warms up the learning rate by the factor min(1, optimizer steps / `steps`). The default, 0, turns that off.
    pub fn set_ramp(&mut self, steps: u32) {
        self.ramp = steps;
    }

    /// Returns a large model's gradient to the system until the next step, which leaves room for other work.
    pub(crate) fn free_gradient(&mut self) {
        if self.gradients.len() >= FREED_FROM {
            self.gradients = Buffer::zeros(self.gradients.len());
        }
    }

    /// Takes one training step on a batch of B samples.
    ///
    /// # Errors
    /// Fails if the samples do not fit the model or the batch size, the learning rate is invalid, or the loss or
    /// gradient is not finite. The parameters and the optimizer are then unchanged.
    pub fn step(&mut self, batch: Batch<'_>, learning_rate: f32) -> Result<StepReport, EngineError> {
        let samples = self.options.check_step(self.shape(), batch, learning_rate)?;
        let (loss, norm) = self.batch_gradient(batch, samples, batch.predictions(self.shape()), true)?;
        self.update(learning_rate, norm);
        Ok(StepReport { loss: loss as f32, gradient_norm: norm as f32 })
    }

    /// Returns the mean loss of any number of samples, and writes its gradient to `into`. With B samples, it is
    /// exactly the gradient that a step would use.
    ///
    /// # Errors
    /// Fails if there are no samples, they do not fit the model, or the loss or gradient is not finite. The content of
    /// `into` is then unspecified.
    ///
    /// # Panics
    /// If `into` is not as long as the parameters.
    pub fn gradient(&mut self, batch: Batch<'_>, into: &mut [f32]) -> Result<f32, EngineError> {
        assert_eq!(
            into.len(),
            self.parameters.len(),
            "a gradient has as many values as there are parameters"
        );
        self.options.check_gradient()?;
        let samples = batch.check(self.shape())?;
        if samples == 0 {
            return Err(EngineError::NoSamples);
        }
        into.fill(0.0);
        let (mut total, predictions) = (0.0, batch.predictions(self.shape()));
        for start in (0..samples).step_by(self.options.batch) {
            let end = (start + self.options.batch).min(samples);
            let part = batch.part(start..end, samples);
            total += self.batch_gradient(part, end - start, predictions, start == 0)?.0;
            cpu::reduce::add(into, &self.gradients);
        }
        Ok(total as f32)
    }

    /// Returns the mean loss of any number of samples, in nats per predicted token or row, including the regularizer.
    /// It runs only forward passes, which keep one layer's activations.
    ///
    /// # Errors
    /// Fails if there are no samples, they do not fit the model, or the loss is not finite.
    pub fn loss(&mut self, batch: Batch<'_>) -> Result<f64, EngineError> {
        let samples = batch.check(self.shape())?;
        if samples == 0 {
            return Err(EngineError::NoSamples);
        }
        let score = self.score(batch)?;
        Ok(self.mean_loss(score))
    }

    /// Returns a language model's logits (V) for the token after `context`, which holds 1 to T tokens.
    ///
    /// # Errors
    /// Fails if the context is empty or too long, a token is outside the vocabulary, the logits are not finite, or
    /// this is not a language model.
    pub fn logits_last(&mut self, context: &[u32]) -> Result<Vec<f32>, EngineError> {
        let CpuEngine { trained, parameters, base, workers, pool, .. } = self;
        let shape = trained.shape();
        let Some(text) = shape.text() else { return Err(EngineError::Kind { model: shape.name() }) };
        if context.is_empty() || context.len() > text.context {
            let expected = format!("1 to {}", text.context);
            return Err(EngineError::TokenCount { expected, got: context.len() });
        }
        check_tokens(context, text.vocabulary)?;
        checked_logits(pool.install(|| workers[0].passes.last_logits(base.with(parameters), context)))
    }

    /// Returns a tabular model's outputs (N, classes): the class logits of each row, or its predicted value.
    ///
    /// # Errors
    /// Fails if `features` is not a whole number of rows, an output is not finite, or this is a language model.
    pub fn predict(&mut self, features: &[f32]) -> Result<Vec<f32>, EngineError> {
        let Some(shape) = self.shape().rows() else {
            return Err(EngineError::Kind { model: self.shape().name() });
        };
        if !features.len().is_multiple_of(shape.inputs) {
            let (inputs, features) = (shape.inputs, features.len());
            return Err(EngineError::RowCount { labels: features / inputs, inputs, features });
        }
        let CpuEngine { parameters, base, workers, options, shards, .. } = self;
        let values = base.with(parameters);
        // As many rows as the buffers hold.
        let group = options.batch.div_ceil(shards.len());
        let groups = features.chunks(group * shape.inputs);
        let given =
            groups.flat_map(|rows| workers[0].passes.predict(values, rows, rows.len() / shape.inputs));
        let given: Vec<f32> = given.collect();
        ending::check()?;
        match given.iter().all(|value| value.is_finite()) {
            true => Ok(given),
            false => Err(EngineError::NonFinite("predictions")),
        }
    }
}

/// Rejects the logits of a cancelled pass, and those that are not finite.
fn checked_logits(logits: Vec<f32>) -> Result<Vec<f32>, EngineError> {
    ending::check()?;
    if logits.iter().all(|logit| logit.is_finite()) {
        Ok(logits)
    } else {
        Err(EngineError::NonFinite("logits"))
    }
}
