//! The GPU training engine. Steps are submitted without waiting, and results are read back only when the caller asks
//! for them.

mod allocate;
mod copies;
mod measure;
mod open;
mod self_test;
mod sizing;

pub use open::GpuStage;
pub use sizing::{GpuMemory, SharedBudget};

use super::adapters::Base;
use super::arrangement::Arrangement;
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
    /// A file that caches the tuned tilings of matrix products.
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
    /// Why the GPU's cooperative matrices are not used, if they were tried.
    cooperative_fault: Option<GpuError>,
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
    memory: GpuMemory,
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
    pub(crate) fn allocated(&self) -> (u64, u64) {
        self.gpu.allocations()
    }

    /// Kernels that a training step runs.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn dispatches(&self) -> usize {
        self.step().count()
    }

    /// The dispatches of a training step whose samples fit into one pass.
    pub(super) fn step(&self) -> impl Iterator<Item = &Dispatch> {
        self.pass(&self.passes.backward).chain(&self.update)
    }

    /// The forward pass and then the `rest`, without the blocks of the head that the samples which were sent last do not need.
    fn pass<'a>(&'a self, rest: &'a [Dispatch]) -> impl Iterator<Item = &'a Dispatch> + Clone {
        let learned = if let Samples::Texts(texts) = &self.samples { texts.inputs.learned } else { 0 };
        self.passes.forward.iter().chain(rest).filter(move |dispatch| dispatch.least_rows <= learned)
    }

    /// The dispatches of a training step with all its passes, for timing.
    pub(super) fn whole_step(&self) -> impl Iterator<Item = &Dispatch> {
        let pass = self.pass(&self.passes.backward).chain(self.parts.iter().flat_map(|parts| &parts.add));
        std::iter::repeat_n(pass, self.options.batch.div_ceil(self.sequences)).flatten().chain(&self.update)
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
        let submission = self.submit_step(batch);
        self.pending += 1;
        self.under_way.push_back(submission);
        if self.under_way.len() > AHEAD {
            self.gpu.wait_for(self.under_way.pop_front())?;
        }
        Ok(())
    }

    /// Submits a step, in several passes if its samples do not fit into one.
    fn submit_step(&mut self, batch: Batch<'_>) -> wgpu::SubmissionIndex {
        if self.parts.is_none() {
            self.send(batch);
            return self.gpu.run(self.step());
        }
        for (index, part) in self.split(batch, self.options.batch).enumerate() {
            self.send(part);
            let sums = self.parts.iter().flat_map(|parts| if index == 0 { &parts.put } else { &parts.add });
            self.gpu.run(self.pass(&self.passes.backward).chain(sums));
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
