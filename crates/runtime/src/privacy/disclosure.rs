//! The one list of what can leave a site. The terms show it, the site lets nothing else leave, and the audit sorts its log by it.

use std::str::FromStr;

use driftless_datasets::MIN_RECORDS;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Manifest;
use serde::{Deserialize, Serialize};

use super::Requirements;
use super::log::Logged;

/// A kind of information about a site's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Disclosure {
    Updates,
    Gradients,
    Statistics,
    Metrics,
    Counts,
    Summaries,
}

use Disclosure::{Counts, Gradients, Metrics, Statistics, Summaries, Updates};

impl Disclosure {
    pub const ALL: [Disclosure; 6] = [Updates, Gradients, Statistics, Metrics, Counts, Summaries];

    /// Its name, what it is, the rows that it covers, and what can protect it, as the manual's table has them.
    pub fn description(self) -> [&'static str; 4] {
        match self {
            Updates => [
                "updates",
                "the changes of the model's weights",
                "those drawn since the previous update",
                "a minimum of rows, secure aggregation, a privacy budget",
            ],
            Gradients => [
                "gradients",
                "the mean gradient of each round, for the drift correction",
                "those of their update",
                "a minimum of rows, secure aggregation, withholding; none leaves with a privacy budget",
            ],
            Statistics => [
                "statistics",
                "running statistics such as BatchNorm's, and the buffers that a script shares",
                "those of their update",
                "a minimum of rows, secure aggregation, withholding; none leaves with a privacy budget",
            ],
            Metrics => [
                "metrics",
                "the validation loss and other validation metrics",
                "the validation rows",
                "a minimum of rows, rounding of small counts, withholding; none leaves with a privacy budget",
            ],
            Counts => [
                "counts",
                "the numbers of rows and steps, the speed, the privacy budget, whether training has converged, and a display name",
                "all training rows",
                "nothing",
            ],
            Summaries => [
                "summaries",
                "a table's column names, categories and statistics, and the model that a creator starts from",
                "all rows",
                "the ten-record rule and a privacy budget, for tables",
            ],
        }
    }

    /// What it is in a session with this manifest.
    pub fn what(self, manifest: &Manifest) -> &'static str {
        match self {
            Updates if manifest.method.is_exact() => {
                "sums over all rows: the likelihood with its derivatives, events by time, and which values are frequent or missing"
            }
            Metrics if manifest.method.is_exact() => {
                "the expected and observed means of up to five groups of rows, in the last update"
            }
            _ => self.description()[1],
        }
    }

    pub fn name(self) -> &'static str {
        self.description()[0]
    }

    /// Whether a site can take part without it.
    pub(super) fn can_be_withheld(self) -> bool {
        matches!(self, Gradients | Statistics | Metrics)
    }
}

/// Parses one that can be withheld.
impl FromStr for Disclosure {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Disclosure, Self::Err> {
        let found = Disclosure::ALL.into_iter().find(|kind| kind.can_be_withheld() && kind.name() == text);
        found.ok_or("a site can withhold gradients, statistics and metrics")
    }
}

impl Logged {
    /// What the message of this entry tells about the site.
    pub fn disclosures(&self) -> Vec<Disclosure> {
        match self {
            Logged::Update { gradient, statistics, metrics, .. } => [
                Some(Updates),
                gradient.then_some(Gradients),
                statistics.then_some(Statistics),
                metrics.then_some(Metrics),
            ]
            .into_iter()
            .flatten()
            .collect(),
            Logged::Metrics(_) => vec![Metrics],
            Logged::Announcement(_) | Logged::Declaration(_) | Logged::Name { .. } => vec![Counts],
            Logged::Begun { .. } | Logged::Recipient { .. } => Vec::new(),
        }
    }
}

/// One kind that may leave a site in a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Disclosed {
    pub kind: Disclosure,
    /// The fewest rows behind each message, and the fewest records among them.
    pub least_rows: u64,
    pub least_records: u64,
    pub is_masked: bool,
    pub has_noise: bool,
    #[serde(skip)]
    pub what: &'static str,
}

impl Disclosed {
    /// Everything that may leave a site with these `requirements`.
    pub fn all(
        charter: &Charter,
        requirements: &Requirements,
        has_budget: bool,
        is_creator: bool,
    ) -> Vec<Disclosed> {
        let (manifest, is_private) = (&charter.manifest, charter.manifest.data.is_private());
        let leaves = |kind: &Disclosure| match kind {
            _ if requirements.withhold.contains(kind) => false,
            Updates | Counts => true,
            Gradients => manifest.gradients().is_some() && !has_budget,
            Statistics => manifest.statistics > 0,
            // They get no noise.
            Metrics => is_private && !has_budget && charter.counts_rounds(),
            Summaries => is_creator && (manifest.data.schema().is_some() || manifest.model.is_external()),
        };
        let entry = |kind| {
            let is_in_update = matches!(kind, Updates | Gradients | Statistics);
            // Noise protects any number of records, a text has none, and a one-byte method sends a value for each batch.
            let is_exempt =
                has_budget || manifest.model.is_of_texts() || (is_in_update && manifest.method.is_lockstep());
            let has_minimum = is_private && (is_in_update || kind == Metrics);
            let least_records = if has_minimum && !is_exempt { MIN_RECORDS as u64 } else { 0 };
            Disclosed {
                kind,
                least_rows: requirements
                    .rows_per_update
                    .filter(|_| has_minimum)
                    .unwrap_or(0)
                    .max(least_records),
                least_records,
                what: kind.what(manifest),
                is_masked: is_in_update && charter.is_masked(),
                has_noise: has_budget
                    && (kind == Updates || (kind == Summaries && manifest.data.schema().is_some())),
            }
        };
        Disclosure::ALL.into_iter().filter(leaves).map(entry).collect()
    }

    /// A line for people.
    pub fn text(&self) -> String {
        let (name, what) = (self.kind.name(), self.what);
        let rows = if self.least_rows > 1 {
            format!(", from at least {} rows", self.least_rows)
        } else {
            String::new()
        };
        let protection = match (self.is_masked, self.has_noise) {
            (true, true) => "masked, with noise",
            (true, false) => "masked, without noise",
            (false, true) => "unmasked, with noise",
            (false, false) => "unmasked, without noise",
        };
        format!("{name}: {what} ({protection}{rows})")
    }
}
