//! Verifies the parent state of a session, if the parent's folder is in the same data folder.
//!
//! Reading the manifest already checks that the digest matches the pages. Only the parent's own chain shows
//! whether its voters certified that digest.

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Held, Parent};

use super::{Followed, Problem, Verified, charter_of, follow};
use crate::offline::OfflineError;
use crate::store::SessionFolder;

/// The parent state that a session was created from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParentSession {
    /// The session.
    pub session: Hash,
    /// The height of its state.
    pub height: Height,
    /// The digest of its state.
    pub digest: Hash,
    /// Whether the certificate was found, in that session's folder beside this one.
    pub certified: bool,
}

pub(super) fn check(
    folder: &SessionFolder,
    charter: &Charter,
    verified: &mut Verified,
) -> Result<(), OfflineError> {
    let Some(parent) = charter.manifest.origin.parent() else { return Ok(()) };
    let Parent { session, height, digest, .. } = *parent;
    let beside = folder.beside(session);
    let epoch = match charter.manifest.data.held() {
        Held::ByAll { samples_per_epoch, .. } => samples_per_epoch.max(1),
        Held::ByEach { .. } => 1,
    };
    let found = if beside.exists() { look_up(&beside, parent, epoch)? } else { None };
    if let Some(Err(reason)) = &found {
        let reason = format!("it was created from session {session}, but in that session {reason}");
        verified.problem(Problem::at(&folder.manifest_path(), reason).of_height(height));
    }
    let certified = matches!(found, Some(Ok(())));
    verified.parent = Some(ParentSession { session, height, digest, certified });
    Ok(())
}

/// Checks against the parent's chain; `None` if that height is missing or damaged.
fn look_up(
    beside: &SessionFolder,
    parent: &Parent,
    epoch: u64,
) -> Result<Option<Result<(), String>>, OfflineError> {
    let Ok(charter) = charter_of(beside) else { return Ok(None) };
    if charter.session != parent.session {
        return Ok(None);
    }
    let mut problems = Vec::new();
    let mut found = None;
    follow(beside, &charter, &mut problems, &mut |followed| {
        if followed.read.block.block.height == parent.height {
            found = compare(followed, parent, epoch);
        }
    })?;
    let damaged = problems.iter().any(|problem| problem.height.is_none_or(|height| height <= parent.height));
    Ok(found.filter(|_| !damaged))
}

/// `None` if the digest matches but the rest cannot be checked without earlier blocks. A session with another dataset begins with
/// its next `epoch`.
fn compare(followed: &Followed, parent: &Parent, epoch: u64) -> Option<Result<(), String>> {
    let certified = followed.read.block.block.digest;
    if certified != parent.digest {
        return Some(Err(format!("digest {certified} was certified at that height")));
    }
    let control = &followed.plan.as_ref()?.control;
    let (position, tokens) = (control.pool.next, control.counted_tokens);
    Some(
        match tokens == parent.tokens
            && [position, position.next_multiple_of(epoch)].contains(&parent.position)
        {
            true => Ok(()),
            false => Err(format!("{tokens} tokens were counted and the dataset position was {position}")),
        },
    )
}
