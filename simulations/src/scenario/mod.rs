//! Scenarios: simulations described in TOML. `docs/scenarios.md` is their reference.

#[allow(unreachable_pub)]
mod cost;
#[allow(unreachable_pub)]
mod faults;
#[allow(unreachable_pub)]
mod peers;
mod plan;
mod timing;
mod traces;

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::text;
use driftless_protocol::basics::quantity::field;
use driftless_protocol::basics::time::{Span, Time};
use serde::Deserialize;

use crate::setup::DETECTION;
use cost::CostForm;
use faults::FaultForm;
use peers::PeersForm;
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
    /// What the product's engine trains on the embedded text; a stand-in model if not given.
    #[serde(default)]
    pub model: Option<String>,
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
    /// The folder that the scenario's paths are relative to.
    #[serde(skip)]
    folder: PathBuf,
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
    /// Share of messages.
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
        std::fs::read_to_string(path).map_err(failed)
    }

    /// A text with another value for the field at a path such as `peers.0.step`.
    ///
    /// # Errors
    /// The text is not TOML, or the path does not exist.
    pub fn vary(text: &str, path: &str, value: &str) -> Result<String, ScenarioError> {
        let table: toml::Table =
            toml::from_str(text).map_err(|error| ScenarioError::Toml(text::explain(text, &error)))?;
        let mut root = toml::Value::Table(table);
        let mut place = &mut root;
        for name in path.split('.') {
            let next = match place {
                toml::Value::Table(table) => {
                    Some(table.entry(name).or_insert_with(|| toml::Value::Table(toml::Table::new())))
                }
                toml::Value::Array(array) => name.parse().ok().and_then(|at: usize| array.get_mut(at)),
                _ => None,
            };
            place = next.ok_or_else(|| wrong(path, "there is no such field"))?;
        }
        // Numbers and switches as they are, everything else is text.
        let parsed = toml::from_str::<toml::Table>(&format!("value = {value}"));
        *place = parsed
            .ok()
            .and_then(|mut table| table.remove("value"))
            .unwrap_or_else(|| toml::Value::String(value.to_owned()));
        toml::to_string(&root).map_err(|error| ScenarioError::Toml(error.to_string()))
    }

    /// Reads a text.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        let invalid = |error| ScenarioError::Toml(text::explain(text, &error));
        let scenario: Scenario = toml::from_str(text).map_err(invalid)?;
        scenario.with_end(&toml::from_str(text).map_err(invalid)?)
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
