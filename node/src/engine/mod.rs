//! The compute engine as a session drives it.

pub(crate) mod data;
pub mod device;
mod encoding;
pub mod memory;
mod orders;
pub mod parameters;
pub mod predictor;
pub(crate) mod privacy;
pub mod quality;
pub mod quality_page;
pub mod thread;

use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, HuggingFaceError};
use driftless_compute::{
    AdamW, Data, DataError, EngineError, EngineOptions, GpuError, LanguageShape, Muon, Optimizer, Schedule,
    Sgd, ShapeError, TrainError, Trainer,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{self, Held, Manifest};
use driftless_protocol::planner;
use driftless_protocol::session::contribute::worker::{EngineFailure, Samples};

use crate::store::{EngineFiles, StoreError};
use device::Compute;
use privacy::Privacy;

pub use data::data_for;
pub use driftless_shapes::shape_of;

/// Why an engine could not be made for a session.
#[derive(Debug, thiserror::Error)]
pub enum EngineSetupError {
    /// The texts or the tokenizer.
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
        "training this model takes about {} GB of memory, this machine has {}: a smaller model, or a larger machine",
        needed.div_ceil(1_000_000_000), total.div_ceil(1_000_000_000)
    )]
    Memory {
        /// Bytes that training takes.
        needed: u64,
        /// Bytes that the machine has.
        total: u64,
    },
    /// The model whose adapters are trained.
    #[error("the model whose adapters are trained: {0}")]
    Base(#[from] HuggingFaceError),
    /// Texts and model do not fit each other.
    #[error(transparent)]
    Mismatch(#[from] TrainError),
    /// The manifest's number of samples is not that of these texts.
    #[error(
        "these files have {found} training samples, the manifest says {expected}: other files or another tokenizer"
    )]
    Samples {
        /// The manifest's number.
        expected: u64,
        /// The corpus' number.
        found: u64,
    },
}

/// A trainer with the session's learning-rate schedule.
pub struct TrainerEngine {
    trainer: Trainer,
    compute: Compute,
    /// A graphics card stopped, and there was no good step since.
    card_stopped: bool,
    schedule: Schedule,
    /// The next sample of private data, which has no leases.
    own: u64,
    /// Files of somebody's own that are read while it trains, with their lengths.
    watched: Vec<(PathBuf, u64)>,
    /// Adds noise to what leaves, where that was promised.
    privacy: Option<Privacy>,
    /// The file of the model whose adapters are trained.
    base: Option<PathBuf>,
    /// Where checkpoints go that are too large to be held in memory.
    files: Option<EngineFiles>,
}

/// Refuses a model that this machine cannot train, before anything is allocated for it.
///
/// # Errors
/// The engine's own limits, or the machine's memory where it is known.
pub fn check_size(manifest: &Manifest) -> Result<(), EngineSetupError> {
    shape_of(&manifest.model).check()?;
    // What comes and goes may be swapped out, or come when others went: `new` warns of it.
    let needed = planner::memory(manifest, 1, 1).held();
    match total_memory() {
        Some(total) if needed > total => Err(EngineSetupError::Memory { needed, total }),
        _ => Ok(()),
    }
}

/// Bytes of memory that this process may take, where the system tells them as Linux does.
pub fn total_memory() -> Option<u64> {
    memory::total()
}

impl TrainerEngine {
    /// An engine for a session's model and training numbers.
    pub fn new(charter: &Charter, data: Data, compute: &Compute) -> Result<TrainerEngine, EngineSetupError> {
        let training = &charter.manifest.training;
        if let Held::ByAll { samples_per_epoch: expected, .. } = charter.manifest.data.held()
            && expected != data.samples()
        {
            return Err(EngineSetupError::Samples { expected, found: data.samples() });
        }
        let adamw = AdamW { weight_decay: training.weight_decay, clip: training.clip, ..AdamW::default() };
        let optimizer = match training.optimizer {
            // The session moves the parameters.
            _ if charter.manifest.method.one_byte().is_some() => Optimizer::None,
            // FedProx's term comes after the step.
            manifest::Optimizer::AdamW | manifest::Optimizer::FedProx { .. } => Optimizer::AdamW(adamw),
            manifest::Optimizer::Muon { learning_rate: peak } => {
                Optimizer::Muon { muon: Muon::new(peak / training.learning_rate), adamw }
            }
            manifest::Optimizer::Sgd => {
                Optimizer::Sgd(Sgd { weight_decay: training.weight_decay, clip: training.clip })
            }
        };
        let options = EngineOptions { threads: compute.threads, batch: training.batch as usize, optimizer };
        let engine = compute.engine(shape_of(&charter.manifest.model), options)?;
        let schedule =
            Schedule { peak: training.learning_rate, warm_up: training.warmup, floor: training.final_share };
        Ok(TrainerEngine {
            trainer: Trainer::new(engine, data)?,
            compute: compute.clone(),
            card_stopped: false,
            schedule,
            own: 0,
            watched: Vec::new(),
            privacy: None,
            base: None,
            files: None,
        })
    }

    /// Gives adapters the model that they belong to.
    pub fn set_base(&mut self, path: &Path) -> Result<(), EngineSetupError> {
        if let Some(adapted) = self.trainer.engine().shape().language() {
            let whole = LanguageShape { adapters: None, ..adapted };
            self.trainer.engine_mut().set_base(huggingface::load_weights(path, &whole.into())?.into());
            self.base = Some(path.to_owned());
        }
        Ok(())
    }

    /// From now on large checkpoints go to files.
    pub fn save_in(&mut self, files: EngineFiles) {
        self.files = Some(files);
    }

    /// Whether noise hides its updates.
    pub fn is_private(&self) -> bool {
        self.privacy.is_some()
    }

    /// From now on updates leave under these terms.
    pub fn keep_private(&mut self, privacy: Option<Privacy>) {
        self.privacy = privacy;
    }

    /// Texts that are mapped and lie where their owner may change them: a cut one would end the process by a signal.
    pub fn watch(&mut self, files: &[PathBuf]) {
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
                "{} changed while it was trained on: `driftless run` begins with it as it is now",
                path.display()
            ))),
        }
    }

    /// Of texts so many windows that they take seconds; of tables all rows.
    fn some_windows(&self) -> Option<u64> {
        let language = self.trainer.engine().shape().language()?;
        let each = (language.family.parameter_count() * language.window) as u64;
        Some((EVALUATED / each).max(1))
    }

    /// Rows of a table that are for training; of texts their samples.
    pub fn held_rows(&self) -> u64 {
        match self.trainer.data() {
            Data::Rows(table) => table.training_rows(),
            texts @ Data::Texts(_) => texts.samples(),
        }
    }

    /// A fresh inner optimizer starts with small steps: a joiner's, or one after a card stopped.
    pub fn ramp(&mut self, steps: u32) {
        self.trainer.engine_mut().set_ramp(steps);
    }

    /// What a step came to. After a good one a graphics card may stop once more.
    fn worked<T>(&mut self, done: Result<T, EngineError>) -> Result<T, EngineFailure> {
        let done = done.map_err(|error| self.failed(error))?;
        self.card_stopped = false;
        Ok(done)
    }

    fn samples(&mut self, samples: &Samples, steps: usize) -> Vec<u64> {
        match samples {
            Samples::Leased(samples) => samples.clone(),
            Samples::Own => {
                let count = (steps * self.trainer.engine().batch()) as u64;
                let from = self.own;
                self.own += count;
                (from..from + count).collect()
            }
        }
    }

    /// What the session is told. Where a graphics card stopped there is another engine already: on the card, if it came back, or on
    /// the processor.
    fn failed(&mut self, error: EngineError) -> EngineFailure {
        match error {
            EngineError::NonFinite(what) => EngineFailure::NotFinite(format!("the {what}")),
            EngineError::Gpu(GpuError::Lost { .. }) => {
                let (shape, options) = (*self.trainer.engine().shape(), *self.trainer.engine().options());
                // First the processor's, so that the old one leaves the card's memory.
                match Compute::cpu(self.compute.threads).engine(shape, options) {
                    Ok(engine) => self.trainer.set_engine(engine),
                    Err(error) => return EngineFailure::Other(error.to_string()),
                }
                // A card that stops twice without a good step in between would go on like that.
                if !std::mem::replace(&mut self.card_stopped, true)
                    && let Ok(engine) = self.compute.engine(shape, options)
                {
                    self.trainer.set_engine(engine);
                } else {
                    tracing::warn!("the processor trains from here on");
                }
                if let Some(base) = self.base.clone()
                    && let Err(error) = self.set_base(&base)
                {
                    return EngineFailure::Other(error.to_string());
                }
                self.ramp(RAMP);
                EngineFailure::Lost(error.to_string())
            }
            other => EngineFailure::Other(other.to_string()),
        }
    }

    fn check(&self, range: &Range<usize>, len: usize) -> Result<(), EngineFailure> {
        let fits = range.len() == len && range.end <= self.trainer.engine().parameter_count();
        if fits { Ok(()) } else { Err(EngineFailure::Other(format!("no parameters at {range:?}"))) }
    }
}

impl From<StoreError> for EngineFailure {
    fn from(error: StoreError) -> EngineFailure {
        EngineFailure::Other(format!("the checkpoint is not kept: {error}"))
    }
}

/// Tokens times parameters that a session evaluates on; `driftless eval` takes all.
const EVALUATED: u64 = 1 << 40;

/// Steps over which a fresh optimizer reaches its learning rate, where the session's does not warm up or a card stopped.
pub const RAMP: u32 = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_compute::{GptShape, GpuEngine, GpuOptions, Shape};
    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::Data;
    use driftless_protocol::basics::identity::{Hash, PeerKey};
    use driftless_protocol::method::one_byte::Directions;
    use driftless_protocol::method::one_byte::{Direction, Opening};
    use driftless_protocol::model::Model;

    /// What a peer measures with its card has to be what the others take for it.
    #[test]
    fn cards_make_the_directions_of_the_protocol() {
        let model = Shape::from(GptShape { layers: 1, heads: 1, width: 12, context: 5, vocabulary: 7 });
        let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::None };
        let mut card = GpuEngine::new(model, options, &GpuOptions::default()).unwrap();
        let opening = Opening { base: Hash([1; 32]), ordinal: 2, counted: 3, budget: 4, tokens: 5, drawn: 6 };
        for from in [Directions::Rademacher, Directions::Gaussian] {
            let mut direction = Direction::new(from, &opening, 7, PeerKey::default(), 8);
            let (key, normal) = (direction.key(), from == Directions::Gaussian);
            let all = 0..model.parameter_count();
            let by = driftless_compute::Perturbation { key, normal, size: 1e-3 };
            card.perturb(&by).unwrap();
            let (mut found, mut expected) = (vec![0.0; all.end], vec![0.0; all.end]);
            card.read(all, &mut found).unwrap();
            direction.add(1e-3, &mut expected);
            assert_eq!(found, expected, "{from:?}");
        }
    }

    /// What a hostile invitation may name: allowed by the manifest, 4 TB as numbers alone.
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
                Committee::Elected { founder: Default::default() },
                Data::Private { max_tokens_per_slot: 1 },
            );
            let preset = Manifest::preset("gpt:tiny").unwrap();
            check_size(&Manifest { model: Model::Gpt(shape), ..preset.manifest(committee, data) })
        };
        let refused = check(shape(300, 1 << 14));
        assert!(matches!(refused, Err(EngineSetupError::Shape(_))), "{refused:?}");
        // Possible, and 25 TB.
        let refused = check(shape(60, 1 << 15));
        let possible = total_memory().is_none_or(|total| total > 20_000_000_000_000);
        let memory = matches!(refused, Err(EngineSetupError::Memory { .. } | EngineSetupError::Shape(_)));
        assert!(possible || memory, "{refused:?}");
        check(shape(4, 128)).unwrap();
    }
}
