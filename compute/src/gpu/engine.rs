//! The GPU training engine. Steps are submitted without waiting, and results are read back only when the caller asks
//! for them.

mod allocate;
mod copies;
mod measure;
mod open;
mod program;
mod race;
mod self_test;
mod sizing;
mod steps;

pub use open::GpuStage;
pub use sizing::{GpuMemory, SharedBudget};

use super::adapters::{Base, Weights};
use super::arrangement::Arrangement;
use super::exchange::Exchange;
use super::loss_scale::LossScale;
use super::parts::Parts;
use super::passes::{Keep, Passes};
use super::perturbation::{Perturbation, Perturbed};
use super::places::{Model, obstacle};
use super::samples::Samples;
use super::update::{MOST_STEPS, Numbers, Outcomes};
use super::{Adapter, AdapterChoice, Array, Dispatch, Gpu, GpuError};
use crate::checkpoint::CheckpointError;
use crate::engine::{Batch, EngineError, EngineOptions, StepReport};
use crate::huggingface::MappedModel;
use crate::model::{Shape, Tensor, TrainedShape};
use crate::optimizer::muon::SCALE;
use crate::optimizer::{AdamW, Coefficients, Optimizer, SgdStep};
use program::{Program, State};
use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use steps::Started;

/// Which GPU to train on, and how.
#[derive(Clone, Debug, PartialEq)]
pub struct GpuOptions {
    /// The GPU.
    pub adapter: AdapterChoice,
    /// The fraction of the GPU's time to use, above 0 and at most 1. Less leaves time for the desktop.
    pub share: f32,
    /// Whether a language model's products read their operands in f16. By default they do on matrix units. Without those, it only
    /// saves memory.
    pub f16: Option<bool>,
    /// Whether matrix units may be used.
    pub matrix_units: bool,
    /// The time that one submission should take.
    pub submission: Duration,
    /// A file that caches the tuner's choices.
    pub tiles: Option<PathBuf>,
}

impl Default for GpuOptions {
    fn default() -> GpuOptions {
        let (adapter, submission) = (AdapterChoice::Best, GpuOptions::SUBMISSION);
        GpuOptions { adapter, share: 1.0, f16: None, matrix_units: true, submission, tiles: None }
    }
}

impl GpuOptions {
    /// The default time of a submission. Linux and Windows reset a GPU after two seconds, and macOS has ended work of a few
    /// hundred milliseconds.
    pub const SUBMISSION: Duration = Duration::from_millis(50);

    /// Whether a GPU that has matrix units would use them.
    #[must_use]
    pub fn allows_matrix_units(&self) -> bool {
        self.matrix_units && self.f16 != Some(false)
    }

    /// Whether a GPU with or without matrix units would use f16.
    #[must_use]
    pub fn uses_f16(&self, has_matrix_units: bool) -> bool {
        self.f16.unwrap_or(self.matrix_units && has_matrix_units)
    }

    /// These options for a model and its optimizer. Zeroth-order methods subtract losses, which needs f32, and tabular models
    /// would gain nothing from f16.
    #[must_use]
    pub fn for_training(self, shape: &Shape, optimizer: Optimizer) -> GpuOptions {
        if optimizer == Optimizer::None || shape.language().is_none() { self.in_f32() } else { self }
    }

    /// These options without f16.
    #[must_use]
    pub fn in_f32(self) -> GpuOptions {
        GpuOptions { f16: Some(false), ..self }
    }
}

/// Trains a model on a GPU. The parameters and all buffers that a step needs are allocated there once.
pub struct GpuEngine {
    gpu: Arc<Gpu>,
    trained: TrainedShape,
    options: EngineOptions,
    tensors: Vec<Tensor>,
    state: State,
    program: Program,
    /// Present on a forward-only engine.
    perturbed: Option<Perturbed>,
    exchange: Exchange,
    /// The optimizer's step count.
    steps: u64,
    ramp: u32,
    started: Started,
    /// It applies only in f16.
    loss_scale: LossScale,
    /// Whether it goes on in f32 if values exceed the range of f16. In the self-test, that would hide a fault.
    may_widen: bool,
    has_widened: bool,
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
        self.program.step().count()
    }

    /// The dispatches of a training step with all its passes, for timing.
    pub(super) fn whole_step(&self) -> impl Iterator<Item = &Dispatch> {
        let Program { passes, parts, sequences, update, .. } = &self.program;
        let pass = self.program.pass(&passes.backward).chain(parts.iter().flat_map(|parts| &parts.add));
        let all = std::iter::repeat_n(pass, self.options.batch.div_ceil(*sequences)).flatten();
        passes.prepare.iter().chain(all).chain(update)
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

    /// Splits a batch into micro-batches.
    fn split<'a>(&self, batch: Batch<'a>, samples: usize) -> impl Iterator<Item = Batch<'a>> + use<'a> {
        let most = self.program.sequences;
        let part = move |start: usize| batch.part(start..(start + most).min(samples), samples);
        (0..samples).step_by(most).map(part)
    }
}

#[cfg(test)]
mod f16_tests;
#[cfg(test)]
mod large_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tuning_tests;
