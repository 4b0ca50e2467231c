//! The GPU training engine. Steps are submitted without waiting, and results are read back only when the caller asks
//! for them.

mod allocate;
mod copies;
mod measure;
mod self_test;

use super::adapters::Base;
use super::arrangement::Arrangement;
use super::device::Budget;
use super::exchange::Exchange;
use super::packed::Weights;
use super::parts::Parts;
use super::passes::{Keep, Passes};
use super::perturbation::{Perturbation, Perturbed};
use super::places::obstacle;
use super::samples::Samples;
use super::update::{MOST_STEPS, Numbers, Outcomes};
use super::{Adapter, AdapterChoice, Array, Dispatch, Gpu, GpuError};
use crate::checkpoint::CheckpointError;
use crate::engine::{Batch, EngineError, EngineOptions, StepReport};
use crate::huggingface::MappedModel;
use crate::model::{Shape, Tensor, TrainedShape};
use crate::optimizer::muon::SCALE;
use crate::optimizer::{AdamW, Coefficients, Optimizer, SgdStep};
use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

/// Which GPU to train on, and how.
#[derive(Clone, Debug, PartialEq)]
pub struct GpuOptions {
    /// The GPU.
    pub adapter: AdapterChoice,
    /// The fraction of the GPU's time to use, above 0 and at most 1. Less leaves time for the desktop.
    pub share: f32,
    /// Whether to store a language model's activations in f16. That halves their memory and changes losses by a few
    /// 1e-4.
    pub f16: bool,
    /// A file that caches the tuned tile sizes of matrix products.
    pub tiles: Option<PathBuf>,
}

impl Default for GpuOptions {
    fn default() -> GpuOptions {
        GpuOptions { adapter: AdapterChoice::Best, share: 1.0, f16: false, tiles: None }
    }
}

/// The number of steps in flight. Two keep the GPU busy without making callers wait long.
const AHEAD: usize = 2;

/// Trains a model on a GPU. The parameters and all buffers that a step needs are allocated there once.
pub struct GpuEngine {
    gpu: Arc<Gpu>,
    trained: TrainedShape,
    options: EngineOptions,
    share: f32,
    tensors: Vec<Tensor>,
    arrangement: Arrangement,
    parameters: Array,
    /// The frozen base model, if the parameters are LoRA adapters.
    base: Option<Base>,
    /// Present on a forward-only engine.
    perturbed: Option<Perturbed>,
    first: Array,
    second: Array,
    gradients: Array,
    samples: Samples,
    outcomes: Outcomes,
    passes: Passes,
    exchange: Exchange,
    /// Present if a batch is split into micro-batches.
    parts: Option<Parts>,
    /// The number of samples in one pass.
    sequences: usize,
    /// Norm, outcome and optimizer: what a step does after its backward pass.
    update: Vec<Dispatch>,
    /// The optimizer's step count.
    steps: u64,
    ramp: u32,
    /// Steps whose results have not been read yet, and the results of earlier ones.
    pending: usize,
    done: Vec<StepReport>,
    /// The latest submissions, the oldest first.
    under_way: VecDeque<wgpu::SubmissionIndex>,
    monitor: Option<Box<self_test::Monitor>>,
}

impl std::fmt::Debug for GpuEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GpuEngine")
            .field("adapter", &self.gpu.adapter)
            .field("shape", self.shape())
            .field("options", &self.options)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

impl GpuEngine {
    /// Creates an engine whose parameters are all zero. The caller initializes them.
    ///
    /// # Errors
    /// Fails if there is no such GPU, it fails a self-test, the model is unsupported or does not fit its memory, the shape is invalid, or an
    /// option is out of range.
    pub fn new(
        shape: impl Into<TrainedShape>,
        options: EngineOptions,
        on: &GpuOptions,
    ) -> Result<GpuEngine, EngineError> {
        GpuEngine::open(shape.into(), options, on, None, None)
    }

    /// As [`GpuEngine::new`]. The frozen `base` of LoRA adapters is copied to the GPU in its own precision. A GPU without
    /// memory of its own may use two thirds of `system_memory`, in bytes.
    ///
    /// # Errors
    /// As [`GpuEngine::new`].
    #[doc(hidden)]
    pub fn open(
        shape: TrainedShape,
        options: EngineOptions,
        on: &GpuOptions,
        base: Option<&MappedModel>,
        system_memory: Option<u64>,
    ) -> Result<GpuEngine, EngineError> {
        if !(on.share > 0.0 && on.share <= 1.0) {
            return Err(EngineError::Option("the GPU share must be above 0 and at most 1"));
        }
        let budget = Budget { system_memory };
        let open =
            |is_trial: bool| Gpu::open(&on.adapter, on.tiles.as_deref(), on.f16, is_trial.then_some(budget));
        let engine = GpuEngine::fitting(open, &shape, options, base)?;
        Ok(GpuEngine { share: on.share, ..engine })
    }

    /// Free memory can only be found by trying. This halves the micro-batch until it fits, and uses activation
    /// checkpointing if one sample is too much. A device that ran out of memory may be unusable, so each attempt opens it
    /// again. `open` gives a device with a memory budget for such a trial, and one without for training, during which the budget may fall.
    fn fitting(
        open: impl Fn(bool) -> Result<Arc<Gpu>, GpuError>,
        shape: &TrainedShape,
        options: EngineOptions,
        base: Option<&MappedModel>,
    ) -> Result<GpuEngine, EngineError> {
        let mut sequences = options.batch;
        let mut keep = if options.optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
        shape.check()?;
        options.check(shape.shape())?;
        loop {
            let gpu = open(true)?;
            match GpuEngine::allocated_for(&gpu, shape.clone(), options, sequences, keep, base) {
                Err(EngineError::Gpu(GpuError::TooSmall { .. })) if sequences > 1 => {
                    sequences = sequences.div_ceil(2);
                }
                Err(EngineError::Gpu(GpuError::TooSmall { .. })) if keep == Keep::Everything => {
                    keep = Keep::Blocks;
                }
                made => break made.map(|_| gpu.keep_tiles())?,
            }
        }
        let gpu = open(false)?;
        let monitor = Some(Box::new(self_test::run(&gpu, shape, options.optimizer)?));
        Ok(GpuEngine {
            monitor,
            ..GpuEngine::with_base(&gpu, shape.clone(), options, sequences, keep, base)?
        })
    }

    /// Whether the GPU engine supports this model: language models and MLPs with suitable dimensions.
    #[must_use]
    pub fn trains(shape: &Shape) -> bool {
        let trained = match shape {
            Shape::Gpt(_) | Shape::Llama(_) | Shape::Language(_) => true,
            Shape::Mlp(shape) => shape.layers > 0 && shape.classes > 1,
            Shape::Cnn(_) | Shape::Logistic(_) => false,
        };
        trained && obstacle(shape).is_none()
    }

    /// The GPU.
    #[must_use]
    pub fn adapter(&self) -> &Adapter {
        &self.gpu.adapter
    }

    /// The number of GPU buffers, and their total bytes. Training allocates nothing more.
    #[must_use]
    pub fn allocated(&self) -> (u64, u64) {
        self.gpu.allocations()
    }

    /// Kernels that a training step runs.
    #[must_use]
    pub fn dispatches(&self) -> usize {
        self.step().count()
    }

    /// The dispatches of a training step whose samples fit into one pass.
    pub(super) fn step(&self) -> impl Iterator<Item = &Dispatch> {
        let Passes { forward, backward, .. } = &self.passes;
        forward.iter().chain(backward).chain(&self.update)
    }

    pub(super) fn gpu(&self) -> &Gpu {
        &self.gpu
    }

    pub(crate) fn shape(&self) -> &Shape {
        self.trained.shape()
    }

    pub(crate) fn trained(&self) -> &TrainedShape {
        &self.trained
    }

    pub(crate) fn options(&self) -> &EngineOptions {
        &self.options
    }

    pub(crate) fn tensors(&self) -> &[Tensor] {
        &self.tensors
    }

    pub(crate) fn optimizer_steps(&self) -> u64 {
        self.steps
    }

    pub(crate) fn set_ramp(&mut self, steps: u32) {
        self.ramp = steps;
    }

    /// Starts a training step on a batch of B samples. [`GpuEngine::finish_steps`] returns its result.
    pub(crate) fn begin_step(&mut self, batch: Batch<'_>, learning_rate: f32) -> Result<(), EngineError> {
        self.options.check_step(self.shape(), batch, learning_rate)?;
        self.monitor()?;
        if self.pending == MOST_STEPS {
            self.done = self.finish_steps().map_err(|(_, error)| error)?;
        }
        self.steps += 1;
        let ramp = if self.ramp == 0 { 1.0 } else { (self.steps as f32 / self.ramp as f32).min(1.0) };
        self.outcomes.begin(&self.gpu, &self.numbers(batch, learning_rate * ramp));
        let begun = Instant::now();
        let submission = self.submit_step(batch);
        self.pending += 1;
        if self.share < 1.0 {
            self.gpu.wait()?;
            self.rest(begun);
            return Ok(());
        }
        self.under_way.push_back(submission);
        if self.under_way.len() > AHEAD {
            self.gpu.wait_for(self.under_way.pop_front())?;
        }
        Ok(())
    }

    /// Leaves the GPU idle for the others' share of the time since `begun`.
    fn rest(&self, begun: Instant) {
        if self.share < 1.0 {
            std::thread::sleep(begun.elapsed().mul_f32(1.0 / self.share - 1.0));
        }
    }

    /// Submits a step, in several passes if its samples do not fit into one.
    fn submit_step(&mut self, batch: Batch<'_>) -> wgpu::SubmissionIndex {
        if self.parts.is_none() {
            self.send(batch);
            return self.gpu.run(self.step());
        }
        for (index, part) in self.split(batch, self.options.batch).enumerate() {
            self.send(part);
            let Passes { forward, backward, .. } = &self.passes;
            let sums = self.parts.iter().flat_map(|parts| if index == 0 { &parts.put } else { &parts.add });
            self.gpu.run(forward.iter().chain(backward).chain(sums));
        }
        self.gpu.run(&self.update)
    }

    /// Returns the results of the started steps, or the index of the first that was not finite. That step and all
    /// later ones changed nothing.
    pub(crate) fn finish_steps(&mut self) -> Result<Vec<StepReport>, (usize, EngineError)> {
        self.under_way.clear();
        let (mut done, pending) = (std::mem::take(&mut self.done), std::mem::take(&mut self.pending));
        let outcomes = match self.outcomes.read(&self.gpu, pending) {
            Ok(outcomes) => outcomes,
            Err(error) => return Err((done.len(), error.into())),
        };
        let failed = pending - outcomes.len();
        done.extend(outcomes.iter().map(|it| StepReport { loss: it.loss, gradient_norm: it.norm }));
        if failed > 0 {
            self.steps -= failed as u64;
            return Err((done.len(), EngineError::NonFinite("loss or its gradient")));
        }
        Ok(done)
    }

    /// The hyperparameters of the current step. The GPU applies clipping itself, because only it knows the norm.
    fn numbers(&self, batch: Batch<'_>, learning_rate: f32) -> Numbers {
        let share = 1.0 / batch.predictions(self.shape()) as f32;
        let of_adamw = |adamw: &AdamW| {
            let coefficients = Coefficients::new(adamw, self.steps, learning_rate, 0.0);
            Numbers { clip: adamw.clip, ..Numbers::of_adamw(share, &coefficients) }
        };
        let numbers = match &self.options.optimizer {
            Optimizer::AdamW(adamw) => of_adamw(adamw),
            Optimizer::Muon { muon, adamw } => {
                let rate = muon.rate * learning_rate;
                let muon_keep = 1.0 - rate * adamw.weight_decay;
                Numbers { muon_step: rate * SCALE, muon_keep, ..of_adamw(adamw) }
            }
            Optimizer::None => Numbers::of_gradient(share),
            Optimizer::Sgd(sgd) => {
                Numbers { clip: sgd.clip, ..Numbers::of_sgd(share, &SgdStep::new(sgd, learning_rate, 0.0)) }
            }
        };
        Numbers { place: self.pending, ..numbers }
    }

    /// Splits a batch into micro-batches.
    fn split<'a>(&self, batch: Batch<'a>, samples: usize) -> impl Iterator<Item = Batch<'a>> + use<'a> {
        let most = self.sequences;
        let part = move |start: usize| batch.part(start..(start + most).min(samples), samples);
        (0..samples).step_by(most).map(part)
    }
}

#[cfg(test)]
mod large_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tuning_tests;
