//! `privacy.json`: a site's budget and the number of updates or DP-SGD steps charged to it.
//!
//! An update is charged durably before it is encoded, so one that is made again after a crash counts twice. A copy of the file
//! could spend the budget a second time. The file therefore records its own identity in the file system, and a copy releases
//! nothing until the user confirms that the folder was moved. A rollback of the whole file system keeps that identity, and is
//! detected only by what the session knows of this key (`site`).

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::PathBuf;
use std::time::SystemTime;

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::session::contribute::worker::EngineFailure;
use serde::{Deserialize, Serialize};

use super::accountant::Step;
use super::dp_sgd::{DpSgd, Growth};
use super::summaries::Cost;
use super::{Budget, PrivacyError, Requirements, Terms, Unit};
use crate::store::{SessionFolder, StoreError, plain};

pub(super) const FILE: &str = "privacy.json";

/// The privacy budget of one session's folder.
#[derive(Debug, Clone, PartialEq)]
pub struct Ledger {
    pub(super) folder: SessionFolder,
    pub(super) book: Book,
    /// The updates, or with record-level privacy the steps, that the budget allows.
    allowed: u64,
    has_unsaved_charges: bool,
}

/// The file's content. Only the terms and `released` are always there.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Book {
    #[serde(flatten)]
    pub terms: Terms,
    /// Updates that may have left, including `inherited`.
    pub released: u64,
    /// Updates that were released in the sessions that this one continues.
    #[serde(default)]
    pub inherited: u64,
    /// The file was copied, and the user has not confirmed that it is the newest copy.
    #[serde(default)]
    pub copied: bool,
    /// Another copy is known to have released updates, so `released` is an upper bound.
    #[serde(default)]
    pub assumed_spent: bool,
    /// The session folder that took over the rest of the budget.
    pub moved_to: Option<PathBuf>,
    pub identity: Option<FileIdentity>,
    /// Present with record-level privacy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records: Option<Records>,
    #[serde(default)]
    pub schema_cost: f64,
    #[serde(default)]
    pub summaries: Cost,
}

/// The steps of DP-SGD. Each is charged before it is taken, so updates cost nothing further.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Records {
    pub sampling_rate: f64,
    pub steps: u64,
    /// Present if the clipping norm adapts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth: Option<Growth>,
}

/// What renaming a file preserves and copying it does not.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct FileIdentity {
    inode: u64,
    created: Option<SystemTime>,
}

impl FileIdentity {
    fn of(file: &File) -> std::io::Result<FileIdentity> {
        // On Windows, a file that replaces another one takes over its creation time.
        let created = file.metadata()?.created().ok().filter(|_| cfg!(unix));
        Ok(FileIdentity { inode: driftless_platform::inode(file)?, created })
    }
}

impl Book {
    /// An unspent budget. With record-level privacy, it lasts as long as the manifest's learning rate schedule.
    pub(super) fn new(budget: Budget, manifest: &Manifest) -> Book {
        let Budget { terms, unit, schema_cost, summaries, .. } = budget;
        let training = &manifest.training;
        let tokens = manifest
            .stop_at
            .unwrap_or(training.budget_tokens)
            .saturating_sub(manifest.origin.progress().tokens);
        // A round counts each site's share of its tokens rounded down, so more of them are trained than counted.
        let round = u64::from(training.batch) * u64::from(manifest.method.period()).max(1);
        let most_sites = 2 * u64::from(manifest.required_members()) + 2;
        let uncounted = (1..=most_sites.min(round)).map(|sites| round % sites).max().unwrap_or(0);
        let tokens = tokens.saturating_add(tokens / (round - uncounted) * uncounted);
        // A site trains ahead while it waits for a certificate.
        let steps = tokens / u64::from(training.batch) + 3 * u64::from(manifest.largest_steps());
        let records = (unit == Unit::Record).then(|| Records {
            sampling_rate: Step::fitted(
                terms.noise,
                steps,
                terms.budget,
                budget.statistics_cost(),
                budget.delta(),
            )
            .sampling_rate,
            steps: 0,
            growth: budget.growth(manifest),
        });
        let (copied, assumed_spent) = (false, false);
        Book {
            terms,
            released: 0,
            inherited: 0,
            copied,
            assumed_spent,
            moved_to: None,
            identity: None,
            records,
            schema_cost,
            summaries,
        }
    }

    pub(super) fn budget(&self) -> Budget {
        let unit = if self.records.is_some() { Unit::Record } else { Unit::Site };
        Budget { schema_cost: self.schema_cost, summaries: self.summaries, ..Budget::new(self.terms, unit) }
    }

    /// The updates, or with record-level privacy the steps, that have been charged.
    pub(super) fn spent(&self) -> u64 {
        self.records.map_or(self.released, |records| records.steps)
    }

    fn step(&self) -> Option<Step> {
        self.records.map(|records| Step { sampling_rate: records.sampling_rate, noise: self.terms.noise })
    }
}

impl Ledger {
    /// Reads a folder's budget, if it has one. A budget whose file is missing or invalid is an error.
    pub fn open(folder: &SessionFolder) -> Result<Option<Ledger>, PrivacyError> {
        let path = folder.path().join(FILE);
        let failed = |error| StoreError::io(&path, error);
        let mut file = match plain::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let reason = "it is missing, although this site has a privacy budget";
                let promised = Requirements::read(folder)?.privacy_budget;
                return if promised { Err(PrivacyError::file(&path, reason)) } else { Ok(None) };
            }
            opened => opened.map_err(failed)?,
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).map_err(failed)?;
        let mut book: Book =
            serde_json::from_slice(&bytes).map_err(|error| PrivacyError::file(&path, error))?;
        book.terms.check().map_err(|error| PrivacyError::file(&path, error))?;
        let identity = FileIdentity::of(&file).map_err(failed)?;
        book.copied |= book.identity.is_some_and(|written| written != identity);
        if book.schema_cost < 0.0
            || book.summaries.rho < 0.0
            || !(0.0..book.terms.delta).contains(&book.summaries.delta)
            || book.records.is_some_and(|records| records.sampling_rate <= 0.0 || records.sampling_rate > 1.0)
        {
            return Err(PrivacyError::file(&path, "its sampling rate or schema cost is out of range"));
        }
        Ok(Some(Ledger::new(folder, book)))
    }

    pub(super) fn new(folder: &SessionFolder, book: Book) -> Ledger {
        let allowed = match book.step() {
            Some(step) => {
                step.affordable(book.terms.budget, book.budget().statistics_cost(), book.budget().delta())
            }
            None => book.terms.updates(),
        };
        Ledger { folder: folder.clone(), book, allowed, has_unsaved_charges: false }
    }

    /// The differential privacy parameters.
    pub fn budget(&self) -> Budget {
        self.book.budget()
    }

    /// The updates, or with record-level privacy the steps, that the budget allows in all.
    pub fn allowed(&self) -> u64 {
        self.allowed
    }

    /// The sampling rate of DP-SGD and its steps so far, with record-level privacy.
    pub fn sampling(&self) -> Option<(f64, u64)> {
        self.book.records.map(|records| (records.sampling_rate, records.steps))
    }

    pub(super) fn dp_sgd(&self) -> Option<DpSgd> {
        let Records { sampling_rate, growth, .. } = self.book.records?;
        Some(DpSgd { terms: self.book.terms, sampling_rate, steps: self.allowed, growth })
    }

    /// The number of updates that may have left.
    pub fn released(&self) -> u64 {
        self.book.released
    }

    /// How many of those left in the sessions that this one continues.
    pub fn inherited(&self) -> u64 {
        self.book.inherited
    }

    /// The epsilon spent so far.
    pub fn epsilon(&self) -> f64 {
        let book = &self.book;
        match book.step() {
            Some(step) => step.epsilon(book.spent(), book.budget().statistics_cost(), book.budget().delta()),
            None => book.terms.epsilon(book.released),
        }
    }

    /// The epsilon spent so far, for one record.
    pub fn record_epsilon(&self) -> f64 {
        if self.book.records.is_some() {
            self.epsilon()
        } else {
            self.budget().record_epsilon(self.book.released)
        }
    }

    /// Records the user's confirmation that this is the only and newest copy of the folder.
    pub fn confirm_moved(&mut self) -> Result<(), StoreError> {
        self.book.copied = false;
        self.write()
    }

    /// Why no further update may leave, if so.
    pub(crate) fn refusal(&self) -> Option<String> {
        let book = &self.book;
        if let Some(successor) = &book.moved_to {
            Some(format!("the privacy budget was carried over to the session in {}", successor.display()))
        } else if book.spent() >= self.allowed {
            let assumed = "; another copy of this folder sent updates too, so all of it counts as spent";
            Some(format!(
                "the privacy budget is used up ({self}){}",
                if book.assumed_spent { assumed } else { "" }
            ))
        } else if book.copied {
            Some(
                "this folder is a copy, and the original may have spent more of the privacy budget. If it was moved, and nothing \
                 was sent since it was copied, confirm that with `driftless run --folder-moved`"
                    .into(),
            )
        } else {
            None
        }
    }

    /// Charges one update to the budget. It may leave only after [`Ledger::save_charges`].
    pub(super) fn charge(&mut self) -> Result<(), EngineFailure> {
        // The update that holds the last steps of DP-SGD is paid for.
        if let Some(reason) = self.refusal().filter(|_| self.book.records.is_none() || self.book.copied) {
            return Err(EngineFailure::Spent(reason));
        }
        self.book.released += 1;
        self.has_unsaved_charges = true;
        Ok(())
    }

    /// Charges up to `wanted` steps of DP-SGD, and notes the clipping norm's `growth` so far. Returns how many.
    pub(super) fn charge_steps(
        &mut self,
        wanted: usize,
        growth: Option<Growth>,
    ) -> Result<usize, EngineFailure> {
        if let Some(reason) = self.refusal() {
            return Err(EngineFailure::Spent(reason));
        }
        let steps = (wanted as u64).min(self.allowed - self.book.spent());
        self.book
            .records
            .iter_mut()
            .for_each(|records| (records.steps, records.growth) = (records.steps + steps, growth));
        self.has_unsaved_charges = true;
        Ok(steps as usize)
    }

    /// Makes all charges so far durable.
    pub(super) fn save_charges(&mut self) -> Result<(), StoreError> {
        if self.has_unsaved_charges {
            self.write()?;
            self.has_unsaved_charges = false;
        }
        Ok(())
    }

    /// Another copy released updates, at least `counted` of them. It may have used the whole budget.
    pub(super) fn assume_spent(&mut self, counted: u64) -> Result<(), StoreError> {
        let book = &mut self.book;
        let before = book.clone();
        book.released = book.released.max(book.inherited.saturating_add(counted));
        let spent = book.records.as_mut().map_or(&mut book.released, |records| &mut records.steps);
        *spent = self.allowed.max(*spent);
        if *book == before {
            return Ok(());
        }
        book.assumed_spent = true;
        self.write()
    }

    pub(super) fn write(&mut self) -> Result<(), StoreError> {
        let book = &mut self.book;
        self.folder.put_with(FILE, |file| {
            book.identity = Some(FileIdentity::of(file)?);
            Ok(serde_json::to_vec(book)?)
        })
    }
}

impl std::fmt::Display for Ledger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Terms { noise, clip, budget, delta } = self.book.terms;
        let (updates, epsilon) = (self.released(), self.epsilon());
        match self.sampling() {
            None => write!(f, "epsilon {epsilon:.2} of {budget} at delta {delta:e} after {updates} updates")?,
            Some((rate, steps)) => write!(
                f,
                "epsilon {epsilon:.2} of {budget} per record at delta {delta:e} after {steps} of {} steps, sampling rate {rate:.4}",
                self.allowed
            )?,
        }
        let growth = self.book.records.and_then(|records| records.growth);
        let clip =
            growth.map_or(clip.to_string(), |growth| format!("{:.1} (adaptive)", clip * growth.factor));
        write!(f, ", clipping norm {clip}, noise multiplier {noise}")
    }
}
