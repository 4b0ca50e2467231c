//! `summaries.json`: the summaries that a data folder has written of its tables.
//!
//! A summary is older than its session, and nothing in a manifest says which summaries its schema came from. Every budget in the
//! folder for a table with the same label is therefore charged for all of them.

use std::io::ErrorKind;

use driftless_protocol::agreed::manifest::Manifest;
use serde::{Deserialize, Serialize};

use super::PrivacyError;
use crate::store::{Folder, SessionFolder, StoreError, plain};

const FILE: &str = "summaries.json";
const MAX_BYTES: u64 = 1 << 24;

/// What noisy summaries have cost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cost {
    /// Of zero-concentrated differential privacy.
    pub rho: f64,
    pub delta: f64,
}

/// One summary.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Written {
    /// The name of its label column.
    pub label: String,
    /// The file that it was written to.
    pub file: String,
    /// `None` if it has no noise.
    pub cost: Option<Cost>,
}

fn read(folder: &Folder) -> Result<Vec<Written>, PrivacyError> {
    let path = folder.path().join(FILE);
    match plain::read(&path, MAX_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        bytes => serde_json::from_slice(&bytes.map_err(|error| StoreError::io(&path, error))?)
            .map_err(|error| PrivacyError::file(&path, error)),
    }
}

/// Records a summary durably. Call it before the summary is shown or written.
pub(crate) fn record(folder: &Folder, summary: Written) -> Result<(), PrivacyError> {
    let all = [read(folder)?, vec![summary]].concat();
    let bytes =
        serde_json::to_vec(&all).map_err(|error| PrivacyError::file(&folder.path().join(FILE), error))?;
    Ok(folder.put(FILE, &bytes)?)
}

/// The summaries that count for a session.
pub(crate) fn of(session: &SessionFolder, manifest: &Manifest) -> Result<Vec<Written>, PrivacyError> {
    let schema = manifest.data.schema().filter(|_| manifest.data.is_private());
    let (Some(schema), Some(folder)) = (schema, super::promise::data_folder(session.path())) else {
        return Ok(Vec::new());
    };
    let mut all = read(&Folder::open(folder)?)?;
    all.retain(|summary| {
        driftless_tables::name_key(&summary.label) == driftless_tables::name_key(&schema.label.name)
    });
    Ok(all)
}

/// What those with noise have cost together.
pub(super) fn total(summaries: &[Written]) -> Cost {
    let add = |sum: Cost, one: Cost| Cost { rho: sum.rho + one.rho, delta: sum.delta + one.delta };
    summaries.iter().filter_map(|summary| summary.cost).fold(Cost::default(), add)
}
