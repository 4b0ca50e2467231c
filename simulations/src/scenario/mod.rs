//! Scenarios: simulations described in TOML. `docs/research/scenarios.md` is their reference.

mod changes;
mod compressor;
mod cost;
mod faults;
mod function;
mod given;
mod manifest;
mod method;
mod outer;
mod peers;
mod plan;
mod script;
mod split;
mod task;
mod timing;
mod traces;
mod vary;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use driftless_protocol::agreed::manifest::text;
use driftless_protocol::basics::quantity::field;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::codec::Codec;
use serde::Deserialize;

use crate::own_code::Launcher;
use crate::report::ModelOutput;
use crate::setup::DETECTION;
use compressor::CompressorForm;
use cost::CostForm;
use faults::FaultForm;
use method::MethodChoice;
use outer::OuterForm;
use peers::PeersForm;
use script::ScriptForm;
use split::Split;
pub(crate) use timing::Timing;

/// The most peers that a scenario may have.
const MAX_PEERS: usize = 10_000;
/// The longest virtual time, and the longest span of anything in it.
const MAX_LIMIT: Span = Span::seconds(8760 * 3600);

/// A scenario as it is written.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Scenario {
    /// A short title.
    pub name: String,
    /// A description.
    #[serde(default)]
    pub about: String,
    /// The random seed.
    #[serde(default = "one")]
    pub seed: u64,
    /// The model that the product's engine trains. Without it and without a dataset, a stand-in is trained.
    #[serde(default)]
    pub model: Option<String>,
    /// The PyTorch script that trains in the place of `model`.
    script: Option<ScriptForm>,
    /// The Python function that compresses updates in the place of the codec.
    compressor: Option<CompressorForm>,
    /// The Python function that takes the outer step.
    outer: Option<OuterForm>,
    /// The dataset's files; a bundled dataset if there are none.
    #[serde(default, deserialize_with = "one_or_many")]
    data: Vec<PathBuf>,
    /// How the dataset is divided among the peers; all share it if not given.
    split: Option<Split>,
    // From here to `aggregation`, each field is the option of `driftless new` that has its name.
    tokenizer: Option<PathBuf>,
    label: Option<String>,
    from: Option<PathBuf>,
    context: Option<usize>,
    lora: Option<u16>,
    method: Option<MethodChoice>,
    period: Option<u32>,
    codec: Option<Codec>,
    batch: Option<u32>,
    learning_rate: Option<f32>,
    proximal: Option<f32>,
    aggregation: Option<String>,
    /// Whether the planner knows the peers. If not, it chooses what `driftless new` does without any flag about them.
    forecast: Option<bool>,
    /// Whether the optimizer, encoding, merging, averaging and control messages cost what they do on real machines.
    #[serde(default)]
    real_costs: bool,
    /// What the peers train, if it is too large for a simulation.
    #[serde(default)]
    cost_model: Option<CostForm>,
    /// Tokens at which the session ends; 0 if it ends only with its duration.
    #[serde(default, deserialize_with = "field::count")]
    pub tokens: u64,
    /// The quorum rule.
    #[serde(default)]
    quorum: QuorumForm,
    /// How voters are chosen.
    #[serde(default)]
    committee: CommitteeForm,
    /// The time limit, in virtual time.
    #[serde(with = "text::span", default = "four_hours")]
    pub limit: Span,
    /// The virtual time at which the run ends normally.
    #[serde(default)]
    duration: Option<Duration>,
    /// The interval between two validations.
    #[serde(default)]
    validate_every: Option<Duration>,
    /// The largest number of windows or rows in a validation.
    #[serde(default)]
    validation_windows: Option<u64>,
    /// The validation loss for which the time, tokens and bytes are reported.
    #[serde(default)]
    target_loss: Option<f64>,
    /// Whether the final model is among the results, as it is by default.
    save_model: Option<bool>,
    /// Whether the deadline may cut the period short.
    #[serde(default)]
    allow_short_periods: bool,
    /// Fields of the manifest that differ from the model's defaults.
    #[serde(default)]
    session: toml::Table,
    #[serde(default)]
    network: NetworkForm,
    peers: Vec<PeersForm>,
    #[serde(default)]
    faults: Vec<FaultForm>,
    /// The values that `driftless-sim sweep` tries, which it reads from the text.
    #[serde(default, rename = "sweep")]
    _sweep: toml::Table,
    /// The folder that the scenario's paths are relative to.
    #[serde(skip)]
    folder: PathBuf,
    /// Keeps Python running between the plans and the runs of a sweep.
    #[serde(skip)]
    launcher: OnceLock<Result<Arc<Launcher>, String>>,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum QuorumForm {
    #[default]
    TwoThirds,
    Majority,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CommitteeForm {
    /// The peers that the scenario calls voters.
    #[default]
    Named,
    /// The only voter creates the session, and candidates are elected.
    Elected,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct NetworkForm {
    #[serde(with = "text::span", default = "one_millisecond")]
    latency: Span,
    #[serde(with = "text::span", default)]
    jitter: Span,
    /// The share of messages that is lost. Transfers get the bandwidth that such a loss of packets leaves.
    #[serde(default)]
    loss: f64,
    /// Share of messages that arrive twice.
    #[serde(default)]
    duplicated: f64,
    /// Until peers notice that nothing comes from another any more.
    #[serde(with = "text::span", default = "detection")]
    detection: Span,
    /// Links between regions that differ.
    #[serde(default)]
    between: Vec<BetweenForm>,
    /// A CSV file with the latencies between regions.
    #[serde(default)]
    latency_matrix: Option<PathBuf>,
    /// Incoming connections that a voter accepts, if not as many as in the node.
    #[serde(default)]
    connection_limit: Option<usize>,
    /// Whether blobs get only the share of each link that headers and retransmissions leave on real links.
    #[serde(default)]
    overhead: bool,
}

impl Default for NetworkForm {
    fn default() -> NetworkForm {
        NetworkForm {
            latency: one_millisecond(),
            jitter: Span::ZERO,
            loss: 0.0,
            duplicated: 0.0,
            detection: DETECTION,
            between: Vec::new(),
            latency_matrix: None,
            connection_limit: None,
            overhead: false,
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct BetweenForm {
    regions: [String; 2],
    #[serde(with = "text::span")]
    latency: Span,
    #[serde(with = "text::span", default)]
    jitter: Span,
}

/// A span where one may be missing.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(transparent)]
struct Duration(#[serde(with = "text::span")] Span);

fn one_or_many<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<PathBuf>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a path or a list of paths")]
    enum Paths {
        One(PathBuf),
        Many(Vec<PathBuf>),
    }
    Ok(match Paths::deserialize(deserializer)? {
        Paths::One(path) => vec![path],
        Paths::Many(paths) => paths,
    })
}

fn one() -> u64 {
    1
}

fn four_hours() -> Span {
    Span::seconds(4 * 3600)
}

fn detection() -> Span {
    DETECTION
}

fn one_millisecond() -> Span {
    Span::millis(1)
}

/// Why a scenario is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScenarioError {
    /// The file cannot be read.
    #[error("{path}: {reason}")]
    File {
        /// Which.
        path: String,
        /// The underlying error.
        reason: String,
    },
    /// It is not valid TOML, or has an unknown or mistyped field.
    #[error("{0}")]
    Toml(String),
    /// A field has a value that makes no sense.
    #[error("{field}: {reason}")]
    Value {
        /// Which.
        field: String,
        /// What is wrong.
        reason: String,
    },
}

fn wrong(field: &str, reason: impl Into<String>) -> ScenarioError {
    ScenarioError::Value { field: field.into(), reason: reason.into() }
}

impl Scenario {
    /// The text of a scenario's file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn text(path: &Path) -> Result<String, ScenarioError> {
        let failed = |error: std::io::Error| ScenarioError::File {
            path: path.display().to_string(),
            reason: error.to_string(),
        };
        crate::input::read(path)
            .and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other))
            .map_err(failed)
    }

    /// Reads a text.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        let invalid = |error| ScenarioError::Toml(text::explain(text, &error));
        let scenario: Scenario = toml::from_str(text).map_err(invalid)?;
        let written = toml::from_str(text).map_err(invalid)?;
        scenario.check_script_fields(&written)?;
        scenario.with_exact_updates().with_end(&written)
    }

    /// Makes the scenario's paths relative to the folder of its file, instead of the working directory.
    #[must_use]
    pub fn located_at(self, file: &Path) -> Scenario {
        Scenario { folder: file.parent().map(Path::to_path_buf).unwrap_or_default(), ..self }
    }

    /// Resolves a path that the scenario names.
    pub(super) fn path(&self, path: &Path) -> PathBuf {
        self.folder.join(path)
    }

    pub(crate) fn model_output(&self) -> ModelOutput {
        let pretrained = self.from.as_deref().map(|from| self.path(from));
        ModelOutput { is_skipped: self.save_model == Some(false), pretrained }
    }

    /// The files and folders that a run reads.
    pub(crate) fn input_files(&self) -> Vec<PathBuf> {
        let named = self.data.iter().chain(&self.tokenizer).chain(&self.from);
        let named: Vec<PathBuf> = named.map(|path| self.path(path)).collect();
        [
            driftless_compute::with_labels(&named),
            self.trace_files(),
            self.script_files(),
            self.function_files(),
        ]
        .concat()
    }
}

/// Of 1000 messages, how many a share is.
fn per_mille(field: &str, share: f64) -> Result<u32, ScenarioError> {
    match share {
        0.0 => Ok(0),
        0.001..=1.0 => Ok((share * 1000.0).round() as u32),
        _ => Err(wrong(field, "the fraction of messages must be 0, or 0.001 to 1")),
    }
}

fn moment(span: Span) -> Time {
    Time(span.0)
}

#[cfg(test)]
mod tests;

pub use plan::Plan;
