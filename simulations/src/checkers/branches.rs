//! Checks that no peer replaces a certified block of its own by one of another branch.
//!
//! A session with the feature `recovery` may fork, but only after its sole voter was restored from a backup, or after a reset. The
//! other checkers then follow the branch that has the newest block.

use std::collections::BTreeMap;

use driftless_protocol::agreed::block::{Block, Height};
use driftless_protocol::basics::identity::{Hash, PeerKey};

#[derive(Debug, Default)]
pub(crate) struct Branches {
    pub may_fork: bool,
    pub has_forked: bool,
    /// The parent and the digest of every certified block, by its hash.
    blocks: BTreeMap<Hash, (Hash, Hash)>,
    newest: Option<Hash>,
    /// The highest block that each peer has applied.
    heads: BTreeMap<PeerKey, (Height, Hash)>,
}

impl Branches {
    /// Whether a block may belong to an abandoned branch, on which it has been checked.
    pub(crate) fn has_checked(&self, block: &Block) -> bool {
        self.has_forked && self.blocks.contains_key(&block.hash())
    }

    /// Whether a new block is an allowed fork.
    pub(crate) fn forks(&self, block: &Block) -> bool {
        self.may_fork
            && self.newest.is_some_and(|newest| newest != block.parent)
            && !self.blocks.contains_key(&block.hash())
    }

    pub(super) fn add(&mut self, block: &Block) {
        self.blocks.insert(*self.newest.insert(block.hash()), (block.parent, block.digest));
    }

    /// A peer's user has replaced or removed its folder.
    pub(super) fn forget(&mut self, key: PeerKey) {
        self.heads.remove(&key);
    }

    /// A peer has the state of this digest, after the block `head`.
    pub(super) fn reached(&mut self, key: PeerKey, head: (Height, Hash), digest: Hash) -> Result<(), String> {
        let highest = self.heads.entry(key).or_insert(head);
        let (lower, upper) = (head.min(*highest), head.max(*highest));
        *highest = upper;
        if head.0 > 0 && self.blocks.get(&head.1).is_none_or(|(_, certified)| *certified != digest) {
            return Err(format!("digest {} is not that of a certified block", digest.short()));
        }
        match (lower.0..upper.0).try_fold(upper.1, |hash, _| Some(self.blocks.get(&hash)?.0)) == Some(lower.1)
        {
            true => Ok(()),
            false => Err(format!("it has replaced its certified block {} by one of another branch", lower.0)),
        }
    }
}
