//! Counts this month's traffic and today's disk writes in `usage.json`.
//!
//! The file is always a little ahead of the counts. So it is rarely written, and a killed process has not used more than it says.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use chrono::{Datelike, NaiveDate};
use serde::{Deserialize, Serialize};

use crate::error::CommandError;
use driftless_runtime::store::{Folder, StoreError};

const FILE: &str = "usage.json";
/// The file is ahead by this fraction of a limit, ...
const STEPS: u64 = 200;
/// ... or by this much traffic if there is none.
const UNLIMITED_STEP: u64 = 50_000_000;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Counts {
    /// The local date, as year, month and day.
    date: (i32, u32, u32),
    traffic: u64,
    /// By session, for those with a limit.
    written: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct Usage {
    folder: Folder,
    counts: Counts,
    stored: Counts,
}

impl Usage {
    pub(super) fn read(folder: &Folder) -> Result<Usage, CommandError> {
        let path = folder.path().join(FILE);
        let counts: Counts = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Counts::default(),
            Err(source) => return Err(CommandError::File { path, source }),
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                let path = path.display();
                CommandError::Failed(format!(
                    "{path}: {error}; delete the file to count this month's traffic from zero"
                ))
            })?,
        };
        Ok(Usage { folder: folder.clone(), stored: counts.clone(), counts })
    }

    pub(super) fn traffic(&self) -> u64 {
        self.counts.traffic
    }

    pub(super) fn written(&self, session: &str) -> u64 {
        self.counts.written.get(session).copied().unwrap_or(0)
    }

    /// Starts the counts of a new day or month.
    pub(super) fn set_date(&mut self, today: NaiveDate) {
        let (today, before) = ((today.year(), today.month(), today.day()), self.counts.date);
        for counts in [&mut self.counts, &mut self.stored].into_iter().filter(|_| today != before) {
            let is_same_month = (today.0, today.1) == (before.0, before.1);
            *counts = Counts {
                date: today,
                traffic: if is_same_month { counts.traffic } else { 0 },
                ..Counts::default()
            };
        }
    }

    pub(super) fn add_traffic(&mut self, bytes: u64, limit: Option<u64>) -> Result<(), StoreError> {
        self.counts.traffic += bytes;
        let step = limit.map_or(UNLIMITED_STEP, |limit| limit / STEPS);
        let is_due = bytes > 0 && stay_ahead(&mut self.stored.traffic, self.counts.traffic, step);
        if is_due { self.write() } else { Ok(()) }
    }

    pub(super) fn add_written(&mut self, session: &str, bytes: u64, limit: u64) -> Result<(), StoreError> {
        let count = self.counts.written.entry(session.into()).or_default();
        *count += bytes;
        let is_due = bytes > 0
            && stay_ahead(self.stored.written.entry(session.into()).or_default(), *count, limit / STEPS);
        if is_due { self.write() } else { Ok(()) }
    }

    /// Stores the exact counts.
    pub(super) fn settle(&mut self) -> Result<(), StoreError> {
        if self.stored == self.counts {
            return Ok(());
        }
        self.stored = self.counts.clone();
        self.write()
    }

    fn write(&self) -> Result<(), StoreError> {
        self.folder.put(FILE, serde_json::json!(self.stored).to_string().as_bytes())
    }
}

/// Keeps `stored` from half a step to a step ahead of `count`. Returns whether it has changed.
fn stay_ahead(stored: &mut u64, count: u64, step: u64) -> bool {
    let is_due = !(count + step / 2..=count + step).contains(stored);
    if is_due {
        *stored = count + step;
    }
    is_due
}
