//! Gives a session's folder its privacy budget, before the folder can be run.
//!
//! A session that continues another one trains on the same data, so it takes over that session's budget and count. The budget
//! is moved, not copied: the earlier session releases nothing afterwards.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Manifest;

use super::ledger::{Book, FILE};
use super::{Budget, Ledger, PrivacyError, Requirements};
use crate::store::{Folder, FolderLock, SessionFolder, StoreError};

/// Stores the budget that `folder` trains under, and returns it. `typed` is the budget on the command line, `parent` the folder
/// of the session that `manifest` continues, and `has_sent` whether updates may have left `folder` already.
pub(crate) fn promise(
    folder: &SessionFolder,
    manifest: &Manifest,
    typed: Option<Budget>,
    parent: Option<&SessionFolder>,
    has_sent: bool,
) -> Result<Option<Ledger>, PrivacyError> {
    typed.iter().try_for_each(|typed| typed.check_for(manifest))?;
    let own = Ledger::open(folder)?;
    if folder.exists() {
        match (&own, typed) {
            (Some(own), Some(typed)) if (own.book.terms, own.budget().unit) != (typed.terms, typed.unit) => {
                return Err(PrivacyError::Begun(own.to_string()));
            }
            (None, Some(_)) if has_sent => return Err(PrivacyError::Begun("without noise".into())),
            (None, Some(_)) => {}
            _ => return Ok(own),
        }
    }
    let mut locks = Vec::new();
    let inherited = parent.map(|parent| holder(parent, folder, &mut locks)).transpose()?.flatten();
    // Without a manifest, a ledger of this folder's own is left from an attempt to join that failed.
    let earlier = inherited.or(own);
    let book = match (&earlier, typed) {
        (Some(earlier), _) => continued(earlier, typed, manifest)?,
        (None, Some(typed)) => Book::new(typed, manifest),
        (None, None) => return Ok(None),
    };
    book.budget().check_for(manifest)?;
    make(folder)?;
    let mut ledger = Ledger::new(folder, book);
    ledger.write()?;
    Requirements::note_budget(folder)?;
    let here = canonical(folder.path())?;
    if let Some(mut earlier) = earlier
        && canonical(earlier.folder.path())? != here
    {
        earlier.book.moved_to = Some(here);
        earlier.write()?;
    }
    Ok(Some(ledger))
}

/// Creates a session's folder, readable by its owner only, ahead of the store.
pub(super) fn make(folder: &SessionFolder) -> Result<(), StoreError> {
    let made = driftless_platform::create_private_folder(folder.path());
    made.map_err(|error| StoreError::io(folder.path(), error))
}

/// The user may set a new total or clipping norm. The count only keeps its meaning under the same noise multiplier and unit.
fn continued(earlier: &Ledger, typed: Option<Budget>, manifest: &Manifest) -> Result<Book, PrivacyError> {
    let (book, before) = (&earlier.book, earlier.budget());
    let budget = Budget { schema_cost: before.schema_cost, ..typed.unwrap_or(before) };
    let mechanism = |budget: Budget| (budget.terms.noise, budget.terms.delta, budget.unit);
    if book.spent() > 0 && mechanism(budget) != mechanism(before) {
        return Err(PrivacyError::Begun(earlier.to_string()));
    }
    let records = if book.spent() > 0 { book.records } else { Book::new(budget, manifest).records };
    Ok(Book { terms: budget.terms, records, inherited: book.released, ..book.clone() })
}

/// The ledger that holds `parent`'s budget now. Its data folder is locked, so that no running node spends from it.
fn holder(
    parent: &SessionFolder,
    heir: &SessionFolder,
    locks: &mut Vec<FolderLock>,
) -> Result<Option<Ledger>, PrivacyError> {
    if Ledger::open(parent)?.is_none() {
        return Ok(None);
    }
    // The caller holds the lock of the heir's data folder.
    let mut locked: Vec<PathBuf> = data_folder(heir.path()).map(canonical).transpose()?.into_iter().collect();
    let mut visited = Vec::new();
    let mut at = parent.path().to_owned();
    while let Ok(path) = at.canonicalize()
        && !visited.contains(&path)
    {
        if let Some(data) = data_folder(&path).filter(|data| !locked.iter().any(|known| known == data)) {
            locks.push(Folder::open(data)?.lock()?);
            locked.push(data.to_owned());
        }
        let Some(ledger) = Ledger::open(&SessionFolder::at(&path))? else { break };
        match &ledger.book.moved_to {
            Some(next) => at.clone_from(next),
            None => return Ok(Some(ledger)),
        }
        visited.push(path);
    }
    let reason =
        format!("the privacy budget of {} was carried over to it, and it is gone", parent.path().display());
    Err(PrivacyError::file(&at.join(FILE), reason))
}

fn data_folder(session: &Path) -> Option<&Path> {
    session.parent().filter(|sessions| sessions.ends_with("sessions"))?.parent()
}

fn canonical(path: &Path) -> Result<PathBuf, StoreError> {
    path.canonicalize().map_err(|error| StoreError::io(path, error))
}
