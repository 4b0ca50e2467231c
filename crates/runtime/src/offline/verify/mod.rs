//! Verifies a whole run from the files of a session's folder, without trusting their author.
//!
//! It only reads, and may run beside a node. `follow` checks the chain: links, certificates, and the control
//! page after each block, which covers members, leases, contributor selection and statements. `files` checks
//! every byte of pages and blobs. `replay` recomputes the states from the stored blobs, which also checks the
//! signatures of contributions, their weights and the digests. `parent` checks the state that the session was
//! created from.

mod credit;
mod files;
mod follow;
mod parent;
#[cfg(test)]
mod pruning_tests;
mod replay;
#[cfg(test)]
mod tests;

pub use credit::{credit, credit_and_head, walk, weights};
pub use follow::{Followed, follow};
pub use parent::ParentSession;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::{Hash, PeerKey};

use crate::offline::OfflineError;
use crate::store::{SessionFolder, StoreError, read_committees, snapshot_heights};

/// Problems that are listed; one is enough to distrust a folder.
const MAX_PROBLEMS: usize = 100;
/// Attempts to verify, since a running node may delete files in the meantime.
const TRIES: usize = 3;

/// A problem found by verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file.
    pub file: PathBuf,
    /// The height that it concerns, where it concerns one.
    pub height: Option<Height>,
    /// The blob or page that it concerns, where it concerns one.
    pub root: Option<Hash>,
    /// What is wrong.
    pub reason: String,
}

/// The result of verification.
#[derive(Debug, Clone, Default)]
pub struct Verified {
    /// The session: the hash of its manifest, which is what an invitation names.
    pub session: Hash,
    /// Its name.
    pub name: String,
    /// The parent session, if it has one.
    pub parent: Option<ParentSession>,
    /// Who votes.
    pub voters: Vec<PeerKey>,
    /// The first height whose block is here.
    pub first: Height,
    /// Heights before which blocks are missing because this peer deleted them or caught up from a snapshot.
    pub gaps: Vec<Height>,
    /// The last height.
    pub height: Height,
    /// The certified digest of its state.
    pub digest: Hash,
    /// The height from which all states were recomputed.
    pub replayed_from: Option<Height>,
    /// Blocks whose members, contributor selection and statements could not be checked, because the preceding
    /// control page is unknown: those between a gap and the next stored snapshot.
    pub unfollowed: u64,
    /// Hash of the block of each height.
    pub hashes: BTreeMap<Height, Hash>,
    /// Contributions counted in these blocks.
    pub contributions: u64,
    /// The owner's changes up to the last verified state, with the heights of their blocks, which may have been deleted.
    pub changes: Vec<(Height, Change)>,
    /// Bytes of pages and blobs that were hashed.
    pub bytes: u64,
    /// What is wrong, the first 100.
    pub problems: Vec<Problem>,
}

/// The progress of verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A block was followed.
    Block(Height),
    /// Bytes of pages and blobs hashed so far, and in total.
    Bytes(u64, u64),
    /// States recomputed so far, and in total.
    State(Height, Height),
}

impl Verified {
    fn problem(&mut self, problem: Problem) {
        list(&mut self.problems, problem);
    }
}

fn list(problems: &mut Vec<Problem>, problem: Problem) {
    if problems.len() < MAX_PROBLEMS {
        problems.push(problem);
    }
}

impl Problem {
    fn at(file: &Path, reason: impl Into<String>) -> Problem {
        Problem { file: file.to_owned(), height: None, root: None, reason: reason.into() }
    }

    fn of_height(self, height: Height) -> Problem {
        Problem { height: Some(height), ..self }
    }

    fn of_root(self, root: Hash) -> Problem {
        Problem { root: Some(root), ..self }
    }

    /// Damage that reading found.
    fn from_store(error: StoreError, folder: &SessionFolder) -> Problem {
        let text = error.to_string();
        match error {
            StoreError::Corrupt { file, offset, height, reason } => {
                Problem { file, height, root: None, reason: format!("at byte {offset}: {reason}") }
            }
            StoreError::CorruptBlob { file, root, found } => {
                Problem::at(&file, format!("its contents hash to {found}")).of_root(root)
            }
            StoreError::NotFound { root, folder } => {
                Problem::at(&folder.join(root.to_string()), "the file is missing").of_root(root)
            }
            StoreError::OtherSession { file, .. } | StoreError::Manifest { file, .. } => {
                Problem::at(&file, text)
            }
            StoreError::Io { path, source } => Problem::at(&path, source.to_string()),
            _ => Problem::at(folder.path(), text),
        }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", printable(&self.file.to_string_lossy()))?;
        if let Some(height) = self.height {
            write!(f, ", height {height}")?;
        }
        if let Some(root) = self.root {
            write!(f, ", {root}")?;
        }
        write!(f, ": {}", printable(&self.reason))
    }
}

/// Replaces control characters in untrusted text.
fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Verifies a session's folder; with `replay`, recomputes every state that the stored blobs allow.
///
/// # Errors
/// Only a missing or damaged manifest. All other findings are listed as problems.
pub fn verify(
    folder: &SessionFolder,
    replay: bool,
    on_progress: &mut dyn FnMut(Step),
) -> Result<Verified, OfflineError> {
    let charter = charter_of(folder)?;
    let mut tries = 0;
    loop {
        tries += 1;
        let before = snapshot_heights(folder)?;
        let verified = verify_once(folder, &charter, replay, on_progress)?;
        // A running node replaced what was being read: begin again with what is there now.
        if verified.problems.is_empty() || tries >= TRIES || snapshot_heights(folder)? == before {
            return Ok(verified);
        }
    }
}

/// Reads a session's charter.
pub fn charter_of(folder: &SessionFolder) -> Result<Arc<Charter>, OfflineError> {
    let manifest = folder.manifest()?;
    let charter = Charter::new(manifest.manifest().clone())
        .map_err(|source| StoreError::Manifest { file: folder.manifest_path(), source })?;
    Ok(Arc::new(charter))
}

fn verify_once(
    folder: &SessionFolder,
    charter: &Arc<Charter>,
    replay: bool,
    on_progress: &mut dyn FnMut(Step),
) -> Result<Verified, OfflineError> {
    let mut verified = Verified {
        session: charter.session,
        name: charter.manifest.name.clone(),
        voters: charter.initial_seats(),
        digest: charter.manifest.genesis,
        ..Verified::default()
    };
    let (mut problems, mut digests) = (Vec::new(), BTreeMap::new());
    let last = follow(folder, charter, &mut problems, &mut |followed| {
        let block = &followed.read.block.block;
        if verified.hashes.is_empty() {
            verified.first = block.height;
        }
        if followed.read.after_gap {
            verified.gaps.push(block.height);
        }
        verified.unfollowed += u64::from(followed.before.is_none());
        (verified.height, verified.digest) = (block.height, block.digest);
        verified.hashes.insert(block.height, followed.read.hash);
        digests.insert(block.height, block.digest);
        if block
            .rollback()
            .is_some_and(|to| digests.get(&to.height).is_some_and(|digest| *digest != to.digest))
        {
            verified.problem(
                Problem::at(&followed.read.file, "it rolls back to a state that this chain never had")
                    .of_height(block.height),
            );
        }
        verified.contributions += block.counted().count() as u64;
        on_progress(Step::Block(block.height));
    })?;
    problems.into_iter().for_each(|problem| verified.problem(problem));
    if let Ok(committees) = read_committees(folder, charter) {
        verified.voters = committees.last().to_vec();
    }
    parent::check(folder, charter, &mut verified)?;
    files::check(folder, charter, &mut verified, on_progress)?;
    if replay {
        replay::replay(folder, charter, &mut verified, on_progress)?;
    }
    verified.changes = last.map(|control| control.changes().to_vec()).unwrap_or_default();
    Ok(verified)
}
