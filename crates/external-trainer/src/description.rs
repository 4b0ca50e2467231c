//! The first message to a script: the session's model, and what else the script must agree with.

use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_compute::{Muon, huggingface};
use driftless_engine_config::{adamw_of, shape_of};
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Held, HeldOut, Manifest, Optimizer};
use driftless_protocol::model::Model;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{NamedTensor, TensorTable};

/// The version of the messages between node and script.
const VERSION: u32 = 1;
/// A revision adds messages, which only a script that names it gets.
const REVISION: u32 = 3;

#[derive(Debug, Serialize)]
pub struct Description {
    version: u32,
    revision: u32,
    name: String,
    session: Hash,
    /// Where the script keeps its checkpoint.
    pub folder: PathBuf,
    batch: u32,
    /// The length of the shared dataset; `None` if each site has its own.
    samples: Option<u64>,
    /// The samples of one epoch, if each site has its own dataset.
    epoch_samples: Option<u64>,
    stop_at: Option<u64>,
    /// Whether a progress of 1 means that the session's end is reached.
    ends_with_schedule: bool,
    /// The metric that chooses the best state, if that is not the loss.
    best_metric: Option<String>,
    /// What the package's trainer holds out of its dataset, if that is not the last tenth.
    validation: Option<HeldOut>,
    /// Whether the node may ask for gradients, and send their correction.
    drift_correction: bool,
    /// The site's rules: the fewest rows of an update, and what does not leave.
    pub required_rows: Option<u64>,
    #[serde(skip)]
    pub withholds_gradients: bool,
    pub withholds_statistics: bool,
    /// The session's values that a script's flat parameters lack.
    #[serde(skip)]
    pub(super) added: Range<usize>,
    #[serde(flatten)]
    pub(super) table: TensorTable,
    /// How to build and train a built-in language model; `None` for an external model.
    language: Option<Value>,
    /// The user's limits on compute.
    pub threads: usize,
    pub gpu_share: f64,
    /// The script's part of the memory budget, or null.
    pub memory: Value,
}

impl Description {
    /// Describes the session in `folder`, or says why no script can train it. An external model needs its `table`, and
    /// `blob` gives a stored file's path.
    pub fn of(
        charter: &Charter,
        folder: &Path,
        table: Option<TensorTable>,
        blob: impl Fn(&Hash) -> PathBuf,
    ) -> Result<Description, String> {
        let manifest = &charter.manifest;
        let (table, language) = match manifest.model {
            Model::External(_) => (table.ok_or("the session's manifest names no tensor table")?, None),
            _ => (built_in_table(&manifest.model), Some(language(manifest, &blob)?)),
        };
        Ok(Description {
            version: VERSION,
            revision: REVISION,
            name: manifest.name.clone(),
            session: charter.session,
            folder: absolute(&folder.join("trainer")),
            batch: manifest.training.batch,
            samples: shared_length(manifest),
            epoch_samples: manifest.epoch_samples,
            stop_at: manifest.stop_at,
            ends_with_schedule: manifest.stop_at == Some(manifest.training.budget_tokens),
            best_metric: manifest.best_metric.clone(),
            validation: manifest.validation,
            drift_correction: manifest.gradients().is_some(),
            required_rows: None,
            withholds_gradients: false,
            withholds_statistics: false,
            added: manifest.added_values(),
            table,
            language,
            memory: Value::Null,
            threads: 1,
            gpu_share: 1.0,
        })
    }
}

/// The length of the shared dataset; `None` if each site has its own.
pub(super) fn shared_length(manifest: &Manifest) -> Option<u64> {
    match manifest.data.held() {
        Held::ByAll { samples_per_epoch, .. } => Some(samples_per_epoch),
        Held::ByEach { .. } => None,
    }
}

/// A script may have another working directory than the node.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn built_in_table(model: &Model) -> TensorTable {
    let tensors = model.tensors().into_iter().map(|tensor| NamedTensor {
        name: tensor.name,
        shape: tensor.shape.iter().map(|extent| *extent as usize).collect(),
    });
    TensorTable { tensors: tensors.collect(), ..TensorTable::default() }
}

/// The model's `config.json`, its adapters, and the inner optimizer of the built-in engine.
fn language(manifest: &Manifest, blob: impl Fn(&Hash) -> PathBuf) -> Result<Value, String> {
    let config = huggingface::config_json(&shape_of(&manifest.model)).ok_or(
        "a script can train language models, but this session trains a tabular model; use `driftless join`",
    )?;
    if !manifest.method.takes_optimizer_steps() {
        return Err("a script cannot train with spsa, fzoo or ef21, which take no optimizer steps; use `driftless join`".into());
    }
    let adapters = manifest.model.language().and_then(|model| model.adapters).zip(manifest.origin.base());
    let tokens: Vec<u32> = match manifest.model {
        Model::TokenRows(shape) => shape.tokens().flatten().collect(),
        _ => Vec::new(),
    };
    let lora = adapters.map(|(adapters, base)| {
        json!({ "rank": adapters.rank, "alpha": adapters.alpha, "base": absolute(&blob(&base.root)), "tokens": tokens })
    });
    let (training, adamw) = (&manifest.training, adamw_of(manifest));
    let muon = match training.optimizer {
        Optimizer::Muon { learning_rate } => Some(Muon::new(learning_rate / training.learning_rate)),
        _ => None,
    };
    let momentum = manifest.muon_momentum;
    Ok(json!({
        "config": config,
        "context": manifest.model.context(),
        "lora": lora,
        "sgd": training.optimizer == Optimizer::Sgd,
        "muon": muon.map(|muon| json!({ "rate": muon.rate, "momentum": momentum.unwrap_or(muon.momentum) })),
        "betas": [adamw.beta1, adamw.beta2],
        "epsilon": adamw.epsilon,
        "weight_decay": training.weight_decay,
        "clip": training.clip,
    }))
}
