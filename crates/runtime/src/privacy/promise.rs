//! Gives a session's folder its privacy budget, before the folder can be run.
//!
//! A session that continues another one trains on the same data, so it takes over that session's budget and count. The budget
//! is moved, not copied: the earlier session releases nothing afterwards.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Manifest;

use super::accountant::whole_rho;
use super::ledger::{Book, FILE};
use super::log::Logbook;
use super::summaries::{self, Cost};
use super::{Budget, Ledger, PrivacyError, Requirements, Unit};
use crate::store::{Folder, FolderLock, SessionFolder, StoreError};

/// Stores the budget that `folder` trains under, and returns it. `typed` is the budget on the command line, `parent` the folder
/// of the session that `manifest` continues, and `has_sent` whether updates may have left `folder` already.
pub fn promise(
    folder: &SessionFolder,
    manifest: &Manifest,
    typed: Option<Budget>,
    parent: Option<&SessionFolder>,
    has_sent: bool,
) -> Result<Option<Ledger>, PrivacyError> {
    typed.iter().try_for_each(|typed| typed.check_for(manifest))?;
    let own = Ledger::open(folder)?;
    let typed = typed
        .map(|typed| with_clip_of(own.as_ref().filter(|_| folder.exists()), typed.for_session(manifest)));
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
    let summaries = || summaries::of(folder, manifest).map(|all| summaries::total(&all));
    let book = match (&earlier, typed) {
        (Some(earlier), _) => continued(earlier, typed, summaries()?, manifest)?,
        (None, Some(typed)) => {
            parent.filter(|_| manifest.data.is_private()).map(check_ancestors).transpose()?;
            Book::new(affording(typed, summaries()?)?, manifest)
        }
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

/// A folder keeps its clipping norm unless the user gives another.
fn with_clip_of(ledger: Option<&Ledger>, mut typed: Budget) -> Budget {
    if let Some(ledger) = ledger.filter(|ledger| typed.is_clip_open && ledger.budget().unit == typed.unit) {
        typed.terms.clip = ledger.book.terms.clip;
    }
    typed
}

/// Charges the summaries to a budget.
fn affording(budget: Budget, summaries: Cost) -> Result<Budget, PrivacyError> {
    let budget = Budget { summaries, ..budget };
    let is_left = || {
        budget.unit == Unit::Site || budget.statistics_cost() < whole_rho(budget.terms.budget, budget.delta())
    };
    match summaries == Cost::default() || (budget.delta() > 0.0 && is_left()) {
        true => Ok(budget),
        false if budget.delta() <= 0.0 => Err(PrivacyError::SummarizedDelta(summaries.delta)),
        false => Err(PrivacyError::Summarized(budget.terms.budget)),
    }
}

/// Refuses a starting model that this site has trained without noise, in `parent` or in a session that it continues.
fn check_ancestors(parent: &SessionFolder) -> Result<(), PrivacyError> {
    let mut next = Some(parent.clone());
    while let Some(folder) = next.filter(SessionFolder::exists) {
        let signed = folder.manifest()?;
        let manifest = signed.manifest();
        // A folder without a log is older than logs, and one without data only followed.
        let has_sent = Logbook::read(&folder)?.is_none_or(|log| log.has_sent()) && !folder.has_no_data();
        if manifest.data.is_private() && has_sent && Ledger::open(&folder)?.is_none() {
            return Err(PrivacyError::NoiselessParent(manifest.name.clone()));
        }
        next = manifest.origin.parent().map(|parent| folder.beside(parent.session));
    }
    Ok(())
}

/// The user may set a new total or clipping norm. The count only keeps its meaning under the same noise multiplier and unit.
fn continued(
    earlier: &Ledger,
    typed: Option<Budget>,
    summaries: Cost,
    manifest: &Manifest,
) -> Result<Book, PrivacyError> {
    let (book, before) = (&earlier.book, earlier.budget());
    let budget =
        Budget { schema_cost: before.schema_cost, ..with_clip_of(Some(earlier), typed.unwrap_or(before)) };
    // The earlier session may be in another data folder, which knows of other summaries.
    let summaries = if summaries.rho > before.summaries.rho { summaries } else { before.summaries };
    let budget = affording(budget, summaries)?;
    let mechanism = |budget: Budget| (budget.terms.noise, budget.terms.delta, budget.unit);
    if book.spent() > 0 && mechanism(budget) != mechanism(before) {
        return Err(PrivacyError::Begun(earlier.to_string()));
    }
    let mut records = if book.spent() > 0 { book.records } else { Book::new(budget, manifest).records };
    // A norm that the user gives is fixed.
    if let (Some(records), Some(earlier)) = (&mut records, book.records) {
        records.growth = earlier.growth.filter(|_| typed.is_none_or(|typed| typed.is_clip_open));
    }
    Ok(Book { terms: budget.terms, records, summaries, inherited: book.released, ..book.clone() })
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

pub(super) fn data_folder(session: &Path) -> Option<&Path> {
    session.parent().filter(|sessions| sessions.ends_with("sessions"))?.parent()
}

fn canonical(path: &Path) -> Result<PathBuf, StoreError> {
    path.canonicalize().map_err(|error| StoreError::io(path, error))
}
