//! The description of a cohort: what a summary has of each outcome and column, and the table that several sites' summaries come to.
//!
//! A summary has only the finest cells. Every total follows from those, so no margin shows more than they do.

mod pooling;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use pooling::{Cohort, CohortTable};

/// What the rows without a value are counted as, and those with a number.
pub(crate) const MISSING: &str = "(missing)";
pub(crate) const PRESENT: &str = "(present)";

/// A site's rows with one outcome, or all of them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stratum {
    pub(crate) outcome: Option<String>,
    pub(crate) rows: u64,
    pub(crate) columns: BTreeMap<String, Figures>,
}

/// One column in a stratum.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Figures {
    pub mean: Option<f64>,
    pub deviation: Option<f64>,
    /// The rows of each value that occurs.
    pub counts: BTreeMap<String, Count>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Count {
    Exact(u64),
    Hidden(Hidden),
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Hidden {
    /// Fewer than ten records.
    #[serde(rename = "<10")]
    Few,
    /// The stratum's other rows.
    #[serde(rename = "the rest")]
    Rest,
}
