//! `summaries.json`: the summaries that a data folder has written of its tables.
//!
//! A summary is older than its session, and nothing in a manifest says which summaries its schema came from. Every budget in the
//! folder is therefore charged for all summaries of a similar table.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use driftless_datasets::name_key;
use driftless_protocol::agreed::manifest::{Manifest, Schema};
use serde::{Deserialize, Serialize};

use super::accountant::whole_rho;
use super::statistics::DELTA_SHARE;
use super::{Budget, PrivacyError, Terms};
use crate::store::{Folder, SessionFolder, StoreError, plain};

const FILE: &str = "summaries.json";
const MAX_BYTES: u64 = 1 << 24;
/// Keeps two commands from both spending the same part of a budget. A running node holds the data folder's own lock.
const LOCK: &str = "summaries.lock";
/// The summaries of a table take at most this share of a budget's rho and delta. It is a half, with room for rounding.
const MAX_SHARE: f64 = 0.500_001;

/// What noisy summaries have cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// Of zero-concentrated differential privacy.
    pub rho: f64,
    pub delta: f64,
}

/// One summary.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Written {
    /// The name of its label column.
    pub label: String,
    /// The file that it was written to.
    pub file: String,
    /// `None` if it has no noise.
    pub cost: Option<Cost>,
    /// The flags that give a session its budget.
    pub flags: Option<String>,
    /// The names of its other columns.
    #[serde(default)]
    pub columns: Vec<String>,
    /// The files of the table.
    #[serde(default)]
    pub sources: Vec<String>,
}

impl Written {
    /// The summary of `data` in `file`. A `budget` has the cost of its noise.
    pub fn new(schema: &Schema, data: &[PathBuf], file: &Path, budget: Option<Budget>) -> Written {
        Written {
            label: schema.label.name.clone(),
            file: file.display().to_string(),
            cost: budget
                .map(|budget| Cost { rho: budget.schema_cost, delta: budget.terms.delta * DELTA_SHARE }),
            flags: budget.map(|budget| budget.flags()),
            columns: schema.columns.iter().map(|column| column.name.clone()).collect(),
            sources: data
                .iter()
                .filter_map(|path| Some(path.canonicalize().ok()?.display().to_string()))
                .collect(),
        }
    }

    /// Whether both may be of the same records: they have the label, a file, or half of the columns in common.
    fn is_like(&self, other: &Written) -> bool {
        let [own, theirs] = [self, other]
            .map(|summary| summary.columns.iter().map(|name| name_key(name)).collect::<BTreeSet<_>>());
        name_key(&self.label) == name_key(&other.label)
            || self.sources.iter().any(|file| other.sources.contains(file))
            || 2 * own.intersection(&theirs).count() >= own.len().min(theirs.len()).max(1)
    }

    /// Those of `all` that are like this one, or like one that is.
    fn related(&self, all: &[Written]) -> Vec<Written> {
        let similar: Vec<&Written> = all.iter().filter(|other| self.is_like(other)).collect();
        all.iter().filter(|other| similar.iter().any(|one| one.is_like(other))).cloned().collect()
    }
}

/// All summaries of a data folder, oldest first.
pub fn read(folder: &Folder) -> Result<Vec<Written>, PrivacyError> {
    let path = folder.path().join(FILE);
    match plain::read(&path, MAX_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        bytes => serde_json::from_slice(&bytes.map_err(|error| StoreError::io(&path, error))?)
            .map_err(|error| PrivacyError::file(&path, error)),
    }
}

/// Records a summary durably, unless it overspends the budget with these `terms`. Call it before the summary is shown or written. Returns
/// the share of that budget which the table's summaries have taken.
pub fn record(folder: &Folder, summary: &Written, terms: Option<Terms>) -> Result<f64, PrivacyError> {
    let path = folder.path().join(LOCK);
    let lock = driftless_platform::private_file().append(true).read(true).create(true).open(&path);
    let _lock =
        lock.and_then(|file| file.lock().map(|()| file)).map_err(|error| StoreError::io(&path, error))?;
    let all = [read(folder)?, vec![summary.clone()]].concat();
    let related = summary.related(&all);
    let Cost { rho, delta } = total(&related);
    let share = terms.map_or(0.0, |terms| rho / whole_rho(terms.budget, terms.delta * (1.0 - DELTA_SHARE)));
    if share > MAX_SHARE || terms.is_some_and(|terms| delta > MAX_SHARE * terms.delta) {
        return Err(PrivacyError::TooManySummaries(
            related.iter().filter(|one| one.cost.is_some()).count() - 1,
        ));
    }
    let bytes =
        serde_json::to_vec(&all).map_err(|error| PrivacyError::file(&folder.path().join(FILE), error))?;
    folder.put(FILE, &bytes)?;
    Ok(share)
}

/// The summaries that count for a session.
pub fn of(session: &SessionFolder, manifest: &Manifest) -> Result<Vec<Written>, PrivacyError> {
    let schema = manifest.data.schema().filter(|_| manifest.data.is_private());
    let (Some(schema), Some(folder)) = (schema, super::promise::data_folder(session.path())) else {
        return Ok(Vec::new());
    };
    Ok(Written::new(schema, &[], Path::new(""), None).related(&read(&Folder::open(folder)?)?))
}

/// What those with noise have cost together.
pub(super) fn total(summaries: &[Written]) -> Cost {
    let add = |sum: Cost, one: Cost| Cost { rho: sum.rho + one.rho, delta: sum.delta + one.delta };
    summaries.iter().filter_map(|summary| summary.cost).fold(Cost::default(), add)
}
