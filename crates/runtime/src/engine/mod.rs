//! Adapts the training engine of `driftless_compute` to a session.

pub mod advice;
pub mod budget;
mod calibration;
pub mod data;
pub(crate) mod detached;
pub mod device;
mod encoding;
mod estimate;
pub(crate) mod exact;
pub mod gpu_driver;
pub mod memory;
pub mod predictor;
pub mod preparation;
pub mod quality;
pub mod quality_page;
pub mod study_page;
pub mod table;
pub mod tensor_table;
pub mod thread;
pub mod throttle;
pub mod uncertainty;
pub mod validator;
mod worker;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_compute::huggingface::{HuggingFaceError, MappedModel};
use driftless_compute::{
    Data, DataError, Engine, EngineError, EngineOptions, GpuError, LanguageShape, Optimizer, Shape,
    ShapeError, SharedBudget, TrainError, Trainer,
};
use driftless_engine_config::{LearningRates, optimizer_of};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Held, Manifest};
use driftless_protocol::planner;
use driftless_protocol::session::contribute::worker::{EngineFailure, Samples};

use crate::store::{EngineFiles, StoreError};
use budget::{Budget, Claim};
use device::Compute;
use gpu_driver::Fallback;
use worker::other;

pub use driftless_engine_config::shape_of;
pub use driftless_engine_config::trained_shape_of;
pub use driftless_presets::parameters;

/// Why an engine could not be made for a session.
#[derive(Debug, thiserror::Error)]
pub enum EngineSetupError {
    /// The dataset or the tokenizer is invalid.
    #[error(transparent)]
    Data(#[from] DataError),
    /// The model's shape or the options.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The model's shape.
    #[error("the engine cannot train this model: {0}")]
    Shape(#[from] ShapeError),
    /// Training this model takes more memory than the machine has.
    #[error(
        "training this model needs about {} GB of memory, but this machine has {} GB; use a smaller model \
         or a machine with more memory",
        needed.div_ceil(1_000_000_000), total.div_ceil(1_000_000_000)
    )]
    Memory {
        /// Bytes that training takes.
        needed: u64,
        /// Bytes that the machine has.
        total: u64,
    },
    /// The LoRA base model cannot be loaded.
    #[error("cannot load the base model for LoRA: {0}")]
    Base(#[from] HuggingFaceError),
    /// The dataset does not match the model.
    #[error(transparent)]
    Mismatch(#[from] TrainError),
    /// The dataset has a different number of samples than the manifest says.
    #[error(
        "these files contain {found} training samples, but the manifest expects {expected}; check that the \
         dataset and tokenizer are the session's"
    )]
    Samples {
        /// The manifest's number.
        expected: u64,
        /// The number in the dataset.
        found: u64,
    },
}

/// A trainer with the session's learning-rate schedule.
pub(crate) struct TrainerEngine {
    trainer: Trainer,
    compute: Compute,
    /// A GPU engine that replaces this one gets the same budget.
    gpu_budget: SharedBudget,
    _claim: Arc<Claim>,
    fallback: Fallback,
    /// Whether the GPU engine's change to float32 has been reported.
    has_widened: bool,
    schedule: LearningRates,
    /// The next sample of private data, which has no leases.
    own: u64,
    /// The first such position that [`drawn`](driftless_protocol::session::contribute::worker::Engine::drawn) has not reported.
    unreported: Option<u64>,
    /// Private data files that are read during training, with their lengths.
    watched: Vec<(PathBuf, u64)>,
    /// The file of the LoRA base model.
    base: Option<PathBuf>,
    /// Where checkpoints go that are too large to be held in memory.
    files: Option<EngineFiles>,
}

/// Checks that this machine can train the model, before anything is allocated for it.
///
/// # Errors
/// The model exceeds the engine's limits or the machine's memory.
pub fn check_size(manifest: &Manifest) -> Result<(), EngineSetupError> {
    if !manifest.model.is_external() {
        shape_of(&manifest.model).check()?;
    }
    // Count only resident memory. Transient buffers can be swapped out or may not overlap; `new` warns about
    // those.
    let needed = planner::memory(manifest, 1, 1).held();
    match memory::total() {
        Some(total) if needed > total => Err(EngineSetupError::Memory { needed, total }),
        _ => Ok(()),
    }
}

/// Maps the frozen base of a model with LoRA adapters.
pub fn map_base(path: Option<&Path>, shape: &Shape) -> Result<Option<MappedModel>, HuggingFaceError> {
    let whole = shape.language().map(|adapted| LanguageShape { adapters: None, ..adapted });
    path.zip(whole).map(|(path, whole)| MappedModel::of_file(path, &whole.into())).transpose()
}

pub fn options_of(manifest: &Manifest, threads: usize) -> EngineOptions {
    // With a one-byte method the session updates the parameters itself.
    let optimizer = if manifest.method.is_lockstep() { Optimizer::None } else { optimizer_of(manifest) };
    EngineOptions { threads, batch: manifest.training.batch as usize, optimizer }
}

impl TrainerEngine {
    /// An engine for a session's model and hyperparameters. A GPU holds a frozen `base` model in its file's precision. Unless this peer `trains`, the
    /// engine only evaluates, and takes a GPU only on request.
    pub(crate) fn new(
        charter: &Charter,
        data: Data,
        compute: &Compute,
        base: Option<PathBuf>,
        trains: bool,
    ) -> Result<TrainerEngine, EngineSetupError> {
        if let Held::ByAll { samples_per_epoch: expected, .. } = charter.manifest.data.held()
            && expected != data.samples()
        {
            return Err(EngineSetupError::Samples { expected, found: data.samples() });
        }
        let (manifest, budget) = (&charter.manifest, Budget::of(charter.session));
        let compute = &match compute.device {
            device::Device::Auto if !trains => Compute { device: device::Device::Cpu, ..compute.clone() },
            // The GPU engine has no loss for each member, and would gain nothing on a model this small.
            _ if matches!(manifest.model, driftless_protocol::model::Model::Ensemble(_)) => {
                Compute::cpu(compute.threads)
            }
            _ => compute.clone(),
        };
        let (threads, on_cpu) = match trains {
            true => budget.on_cpu(manifest, compute.threads),
            false => (compute.threads, budget::to_follow(manifest, compute.threads)),
        };
        let gpu_budget = budget.for_gpu(budget::node_bytes(manifest));
        let trained = trained_shape_of(&charter.manifest.model);
        let mapped = map_base(base.as_deref(), trained.shape())?;
        let (options, mut fallback) = (options_of(manifest, threads), Fallback::default());
        let mut engine = compute.engine_for(trained, options, mapped, gpu_budget, &mut fallback)?;
        if let Engine::Cpu(engine) = &mut engine
            && trains
            && budget.for_activations(manifest, compute.threads) > 0
        {
            engine.keep_activations();
        }
        let need = match &engine {
            Engine::Cpu(_) => on_cpu,
            Engine::Gpu(engine) => budget::on_gpu(manifest, engine.memory()),
        };
        budget.report(need);
        Ok(TrainerEngine {
            trainer: Trainer::new(engine, data)?,
            compute: compute.clone(),
            gpu_budget,
            _claim: Claim::new(charter.session, need),
            fallback,
            has_widened: false,
            unreported: None,
            schedule: LearningRates::of(&charter.manifest),
            own: 0,
            watched: Vec::new(),
            base,
            files: None,
        })
    }

    /// From now on large checkpoints go to files.
    pub(crate) fn save_in(&mut self, files: EngineFiles) {
        self.files = Some(files);
    }

    /// Watches memory-mapped files that their owner may change, since reading a truncated one would raise
    /// SIGBUS.
    pub(crate) fn watch(&mut self, files: &[PathBuf]) {
        let length = |path: &PathBuf| Some((path.clone(), std::fs::metadata(path).ok()?.len()));
        self.watched = files.iter().filter_map(length).collect();
    }

    fn unchanged(&self) -> Result<(), EngineFailure> {
        let changed = |(path, length): &&(PathBuf, u64)| {
            std::fs::metadata(path).map_or(true, |metadata| metadata.len() != *length)
        };
        match self.watched.iter().find(changed) {
            None => Ok(()),
            Some((path, _)) => Err(EngineFailure::Other(format!(
                "{} changed during training; `driftless run` resumes with its new contents",
                path.display()
            ))),
        }
    }

    /// The number of training rows of a table, or of samples of a text dataset.
    pub(crate) fn held_rows(&self) -> u64 {
        match self.trainer.data() {
            Data::Rows(table) => table.training_rows(),
            texts @ Data::Texts(_) => texts.samples(),
        }
    }

    /// Warms up a fresh inner optimizer, after joining or after the GPU was lost.
    pub(crate) fn ramp(&mut self, steps: u32) {
        self.trainer.engine_mut().set_ramp(steps);
    }

    /// Warns once if the GPU engine has gone on in float32.
    fn report_widening(&mut self) {
        let has_widened = matches!(self.trainer.engine(), Engine::Gpu(engine) if engine.has_widened());
        if !std::mem::replace(&mut self.has_widened, has_widened) && has_widened {
            tracing::warn!(
                "this model's values exceed the range of float16, so the GPU continues in float32, which is slower"
            );
        }
    }

    fn samples(&mut self, samples: &Samples, steps: usize) -> Result<Vec<u64>, EngineFailure> {
        match samples {
            Samples::Leased(samples) => {
                if let Data::Texts(corpus) = self.trainer.data() {
                    corpus.load(samples).map_err(other)?;
                }
                Ok(samples.clone())
            }
            Samples::Own => {
                let count = (steps * self.trainer.engine().batch()) as u64;
                let from = self.own;
                self.own += count;
                self.unreported.get_or_insert(from);
                Ok((from..from + count).collect())
            }
        }
    }

    /// Converts an engine error for the session. A GPU engine that is lost or wrong is replaced first, in the best way
    /// that is left.
    fn failed(&mut self, error: EngineError) -> EngineFailure {
        match error {
            EngineError::NonFinite(what) => EngineFailure::NotFinite(format!("the {what}")),
            EngineError::Gpu(error @ (GpuError::Lost { .. } | GpuError::Failed { .. })) => {
                self.fallback.note(&error, std::time::Instant::now());
                self.renew(true).map_or_else(other, |()| EngineFailure::Lost(error.to_string()))
            }
            error => other(error),
        }
    }

    /// Replaces the engine by one whose parameters are zero, and whose optimizer is fresh and warms up.
    fn renew(&mut self, on_gpu: bool) -> Result<(), EngineSetupError> {
        // Switch to a CPU engine first, so that the old engine frees its GPU memory.
        self.move_to(&Compute::cpu(self.compute.threads))?;
        if on_gpu && self.move_to(&self.compute.clone()).is_err() {
            tracing::warn!("training continues on the CPU");
        }
        self.ramp(RAMP);
        Ok(())
    }

    /// Replaces the engine by a new one on this device.
    fn move_to(&mut self, compute: &Compute) -> Result<(), EngineSetupError> {
        let engine = self.trainer.engine();
        let base = map_base(self.base.as_deref(), engine.shape())?;
        let engine = compute.engine_for(
            engine.trained().clone(),
            *engine.options(),
            base,
            self.gpu_budget,
            &mut self.fallback,
        )?;
        self.trainer.set_engine(engine);
        Ok(())
    }

    fn check(&self, range: &Range<usize>, len: usize) -> Result<(), EngineFailure> {
        let fits = range.len() == len && range.end <= self.trainer.engine().parameter_count();
        if fits {
            Ok(())
        } else {
            Err(EngineFailure::Other(format!("the parameter range {range:?} does not match the model")))
        }
    }
}

impl From<StoreError> for EngineFailure {
    fn from(error: StoreError) -> EngineFailure {
        EngineFailure::Other(format!("cannot save the checkpoint: {error}"))
    }
}

/// Evaluation budget during a session, in tokens times parameters; `driftless eval` has no limit.
const EVALUATED: u64 = 1 << 40;

/// Limits the evaluation of a language model to a few seconds' worth of sequences; tables use all rows.
pub(crate) fn evaluated_windows(shape: &Shape) -> Option<u64> {
    let language = shape.language()?;
    Some((EVALUATED / (language.family.parameter_count() * language.window) as u64).max(1))
}

/// Warm-up steps of a fresh optimizer, when the session's schedule has no warm-up left.
pub(crate) const RAMP: u32 = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_compute::{GptShape, GpuEngine, GpuOptions};
    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::Data;
    use driftless_protocol::basics::identity::{Hash, PeerKey};
    use driftless_protocol::method::one_byte::Directions;
    use driftless_protocol::method::one_byte::{Direction, Opening};
    use driftless_protocol::model::Model;

    /// A GPU must generate exactly the perturbation that the other peers reconstruct.
    #[test]
    fn gpus_generate_the_perturbations_of_the_protocol() {
        let model = Shape::from(GptShape { layers: 1, heads: 1, width: 12, context: 5, vocabulary: 7 });
        let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::None };
        let mut gpu = GpuEngine::new(model, options, &GpuOptions::default()).unwrap();
        let opening = Opening { base: Hash([1; 32]), ordinal: 2, counted: 3, budget: 4, tokens: 5, drawn: 6 };
        for from in [Directions::Rademacher, Directions::Gaussian] {
            let mut direction = Direction::new(from, &opening, 7, PeerKey::default(), 8);
            let (key, normal) = (direction.key(), from == Directions::Gaussian);
            let all = 0..model.parameter_count();
            let by = driftless_compute::Perturbation { key, normal, size: 1e-3 };
            gpu.perturb(&by).unwrap();
            let (mut found, mut expected) = (vec![0.0; all.end], vec![0.0; all.end]);
            gpu.read(all, &mut found).unwrap();
            direction.add(1e-3, &mut expected);
            assert_eq!(found, expected, "{from:?}");
        }
    }

    /// Adam's first step moves each parameter by the learning rate, of which the warm-up allows a twentieth.
    #[test]
    fn a_reset_keeps_the_parameters_and_the_device_and_starts_the_optimizer_afresh() {
        use driftless_protocol::session::contribute::worker::Engine;
        let mut preset = Manifest::preset("gpt:tiny").unwrap();
        preset.model = Model::Gpt(driftless_protocol::model::GptShape {
            layers: 2,
            heads: 1,
            width: 8,
            context: 4,
            vocabulary: 256,
        });
        let manifest = preset.manifest(
            Committee::SoleVoter { key: PeerKey::default() },
            Data::Private { max_tokens_per_slot: 1 << 20 },
        );
        let charter = Charter::new(Manifest { name: "test".into(), ..manifest }).unwrap();
        let shape = shape_of(&charter.manifest.model);
        let all = 0..shape.parameter_count();
        let parameters = |engine: &mut TrainerEngine| {
            let mut values = vec![0.0; all.end];
            engine.read(all.clone(), &mut values).unwrap();
            values
        };
        for device in ["cpu", "gpu"] {
            let text = driftless_compute::Example::of(&shape).unwrap().bytes;
            let data = driftless_compute::Data::embedded(text, &shape, [0; 32]).unwrap();
            let compute = Compute { device: device.parse().unwrap(), ..Compute::cpu(1) };
            let mut engine = TrainerEngine::new(&charter, data, &compute, None, true).unwrap();
            engine
                .write(all.clone(), &all.clone().map(|at| (at % 7) as f32 / 100.0).collect::<Vec<_>>())
                .unwrap();
            engine.train(&Samples::Own, &[0.5; 3]).unwrap();
            let before = parameters(&mut engine);
            engine.reset_optimizer().unwrap();
            assert_eq!(parameters(&mut engine), before);
            assert_eq!(matches!(engine.trainer.engine(), driftless_compute::Engine::Gpu(_)), device == "gpu");
            engine.train(&Samples::Own, &[0.5]).unwrap();
            let mut steps: Vec<f32> =
                parameters(&mut engine).iter().zip(before).map(|(new, old)| (new - old).abs()).collect();
            steps.sort_by(f32::total_cmp);
            let share = steps[all.end / 2] / engine.learning_rate(0.5).unwrap();
            assert!((share - 0.05).abs() < 0.001, "{device}: {share}");
        }
    }

    /// A malicious invitation may name a valid manifest whose parameters alone take 4 TB.
    #[test]
    fn a_model_that_no_machine_holds_is_refused_before_it_is_allocated() {
        let shape = |layers, width| driftless_protocol::model::GptShape {
            layers,
            heads: 1,
            width,
            context: 64,
            vocabulary: 256,
        };
        let check = |shape| {
            let (committee, data) = (
                Committee::Elected { creator: Default::default() },
                Data::Private { max_tokens_per_slot: 1 },
            );
            let preset = Manifest::preset("gpt:tiny").unwrap();
            check_size(&Manifest { model: Model::Gpt(shape), ..preset.manifest(committee, data) })
        };
        let refused = check(shape(300, 1 << 14));
        assert!(matches!(refused, Err(EngineSetupError::Shape(_))), "{refused:?}");
        // Possible, and 25 TB.
        let refused = check(shape(60, 1 << 15));
        let possible = memory::total().is_none_or(|total| total > 20_000_000_000_000);
        let memory = matches!(refused, Err(EngineSetupError::Memory { .. } | EngineSetupError::Shape(_)));
        assert!(possible || memory, "{refused:?}");
        check(shape(4, 128)).unwrap();
    }
}
