//! A scenario's own dataset and pretrained model, and each peer's part of them.

use std::path::PathBuf;
use std::sync::Arc;

use driftless_compute::{Corpus, Data, DataError, Shape, Tokenizer};
use driftless_datasets::{Reading, Repeats};
use driftless_presets::{parameters, tables};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Schema;
use driftless_protocol::agreed::state::State;
use driftless_protocol::model::layout::LayoutError;
use tempfile::TempDir;

use super::shared_data::SharedData;
use crate::own_code::{Compressor, Function, Script};

/// Where the samples come from.
#[derive(Debug)]
pub(crate) enum Source {
    /// A dataset that is bundled with the program.
    Embedded(&'static [u8]),
    /// Byte-level texts, or numeric tables without a schema.
    Files(Vec<PathBuf>),
    /// Texts with a tokenizer, which `joins` the pieces of a text as for a pretrained model.
    Tokenized { files: Vec<PathBuf>, tokenizer: PathBuf, joins: bool },
    /// Tables with a schema.
    Table { files: Vec<PathBuf>, schema: Schema },
}

/// The weights that training starts from.
#[derive(Clone)]
pub(crate) enum Weights {
    /// Random ones, from the session's seed.
    Random,
    /// A pretrained model that is trained in full.
    Pretrained(Arc<Vec<f32>>),
    /// A pretrained model that stays frozen under LoRA adapters.
    Frozen(Arc<Vec<f32>>),
}

impl std::fmt::Debug for Weights {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Weights::Random => "Random",
            Weights::Pretrained(_) => "Pretrained(..)",
            Weights::Frozen(_) => "Frozen(..)",
        })
    }
}

/// What all peers of a simulation train.
#[derive(Debug)]
pub(crate) struct Task {
    pub source: Source,
    pub weights: Weights,
    pub shared: SharedData,
    /// Holds converted texts and the token cache.
    pub scratch: TempDir,
    /// Whether the scenario has `real-costs`.
    pub has_real_costs: bool,
}

impl Task {
    /// Opens the whole dataset. `seed` determines the order of its samples.
    pub(super) fn open(&self, shape: &Shape, seed: [u8; 32]) -> Result<Data, DataError> {
        match &self.source {
            Source::Embedded(bytes) => Data::embedded(bytes, shape, seed),
            Source::Files(files) => Data::open(files, shape, seed),
            Source::Table { files, schema } => {
                tables::open(files, schema, &Reading::RULES_5, seed, Repeats::Together)
            }
            Source::Tokenized { files, tokenizer, joins } => {
                let tokenizer = Tokenizer::load(tokenizer)?;
                let tokenizer = if *joins { tokenizer.joining() } else { tokenizer };
                let context = shape.text().map_or(0, |text| text.context);
                Ok(Corpus::tokenised(files, &tokenizer, self.scratch.path(), context, seed)?.into())
            }
        }
    }

    /// The state at which the session starts.
    pub(crate) fn genesis(&self, charter: &Charter) -> Result<State, LayoutError> {
        match &self.weights {
            Weights::Pretrained(weights) => {
                Ok(charter.genesis_with(parameters::to_fragments(charter, weights)?))
            }
            Weights::Random | Weights::Frozen(_) => Ok(charter.genesis_state()),
        }
    }
}

/// One peer's part of a scenario's dataset and model. Only a scenario can create it.
#[derive(Debug, Clone)]
pub struct PeerTask {
    pub(crate) task: Arc<Task>,
    /// The training samples that only this peer has, if the dataset is split: rows of a table, or windows of a
    /// text's first epoch.
    pub(crate) shard: Option<Arc<[u64]>>,
    /// The files or the values of a column that those samples belong to, in a split by either.
    pub(crate) part: String,
    /// The script that trains in the place of the built-in engine, and reads its own data.
    pub(crate) script: Option<Arc<Script>>,
    pub(crate) compressor: Option<Arc<Compressor>>,
    pub(crate) outer_step: Option<Arc<Function>>,
}

impl PartialEq for PeerTask {
    fn eq(&self, other: &PeerTask) -> bool {
        Arc::ptr_eq(&self.task, &other.task) && self.shard == other.shard
    }
}

impl Eq for PeerTask {}
