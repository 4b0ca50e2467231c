//! A data folder that has once stated a privacy budget sends nothing without one, unless its user says so.
//!
//! Nothing shows reliably that two files, or two scripts' datasets, have the same records. The rule therefore holds for all private data
//! of the folder.

use std::io::ErrorKind;
use std::path::PathBuf;

use driftless_protocol::agreed::manifest::Manifest;

use super::log::Logbook;
use super::{Ledger, PrivacyError, summaries};
use crate::store::{Folder, SessionFolder, StoreError};

/// The flags that stand for a budget whose epsilon is not known.
pub const SOME_BUDGET: &str = "--privacy-budget EPSILON --privacy-unit record";

/// The budgets of a data folder's summaries and sessions, including the sessions that were removed.
#[derive(Debug, Default)]
pub struct Stated {
    /// The flags of one of them, which is the latest summary's if there is one.
    pub flags: Option<String>,
    /// The files that they protect, as far as they are known.
    files: Vec<PathBuf>,
}

impl Stated {
    pub fn read(folder: &Folder) -> Result<Stated, PrivacyError> {
        let (mut stated, sessions) = (Stated::default(), folder.path().join("sessions"));
        let entries = match std::fs::read_dir(&sessions).and_then(Iterator::collect) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|error| StoreError::io(&sessions, error))?,
        };
        for session in entries
            .iter()
            .map(|entry| SessionFolder::at(entry.path()))
            .filter(|session| session.prefix().is_some())
        {
            // A ledger that cannot be read counts as a budget.
            let Some(ledger) = Ledger::open(&session).transpose() else { continue };
            stated.flags = Some(ledger.map_or(SOME_BUDGET.into(), |ledger| ledger.budget().flags()));
            stated.files.extend(session.private_data().unwrap_or_default());
        }
        for summary in summaries::read(folder)?.into_iter().filter(|summary| summary.cost.is_some()) {
            stated.flags = Some(summary.flags.unwrap_or(SOME_BUDGET.into()));
            stated.files.extend(summary.sources.into_iter().map(PathBuf::from));
        }
        Ok(stated)
    }

    /// Fails if there is a budget.
    pub fn check_none(self) -> Result<(), PrivacyError> {
        self.flags.map_or(Ok(()), |flags| Err(PrivacyError::BudgetStated(flags)))
    }

    /// Fails if the session would send updates without noise for the first time, or share one of the protected files as its `data`.
    /// Call it once the session has its own or inherited budget.
    pub fn check(
        self,
        session: &SessionFolder,
        manifest: &Manifest,
        data: &[PathBuf],
    ) -> Result<(), PrivacyError> {
        if !manifest.data.is_private() {
            let protected: Vec<PathBuf> =
                self.files.iter().filter_map(|file| file.canonicalize().ok()).collect();
            let shared = data.iter().find(|path| {
                path.canonicalize().is_ok_and(|path| protected.iter().any(|file| file.starts_with(&path)))
            });
            return shared.map_or(Ok(()), |file| Err(PrivacyError::SharedFile(file.clone())));
        }
        let is_settled =
            Ledger::open(session)?.is_some() || Logbook::read(session)?.is_some_and(|log| log.has_sent());
        if is_settled { Ok(()) } else { self.check_none() }
    }
}
