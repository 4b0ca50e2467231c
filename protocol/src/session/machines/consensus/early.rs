//! Buffers messages for the next height that arrive early.
//!
//! They cannot be verified yet, so what is kept per key is little and the newest wins; a message lost
//! here is sent again by its author.

use std::collections::BTreeMap;

use crate::agreed::block::{Block, Height, Proposal, Step, Vote};
use crate::agreed::committee::MAX_SEATS;
use crate::agreed::limits;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{PeerKey, Signed};

/// The early messages of one key.
#[derive(Debug, Default)]
struct Kept {
    proposal: Option<(Signed<Proposal>, Block)>,
    votes: BTreeMap<Step, Signed<Vote>>,
}

/// The buffer: at most one proposal and one vote per step of at most 16 keys.
#[derive(Debug, Default)]
pub(super) struct Early {
    kept: BTreeMap<PeerKey, Kept>,
}

/// What the buffer held for a height.
#[derive(Debug, Default)]
pub(super) struct Released {
    pub proposals: Vec<(Signed<Proposal>, Block)>,
    pub votes: Vec<Signed<Vote>>,
}

impl Early {
    /// Keeps a proposal.
    pub(crate) fn keep_proposal(&mut self, proposal: Signed<Proposal>, block: Block) {
        if limits::check_block("proposal", &block).is_err() {
            return;
        }
        if let Some(kept) = self.of(proposal.by) {
            kept.proposal = Some((proposal, block));
        }
    }

    /// Keeps a vote.
    pub(crate) fn keep_vote(&mut self, vote: Signed<Vote>) {
        if let Some(kept) = self.of(vote.by) {
            kept.votes.insert(vote.content.step, vote);
        }
    }

    /// Empties the buffer and returns what is of `height`.
    pub(super) fn take(&mut self, height: Height) -> Released {
        let mut released = Released::default();
        for kept in std::mem::take(&mut self.kept).into_values() {
            released.proposals.extend(kept.proposal.filter(|(p, _)| p.content.height == height));
            released.votes.extend(kept.votes.into_values().filter(|vote| vote.content.height == height));
        }
        released
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "voters heard early", self.kept.len(), MAX_SEATS);
    }

    /// Proposals and votes kept, for tests of the bounds.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.kept.values().map(|kept| kept.votes.len() + usize::from(kept.proposal.is_some())).sum()
    }

    fn of(&mut self, key: PeerKey) -> Option<&mut Kept> {
        if self.kept.len() >= MAX_SEATS && !self.kept.contains_key(&key) {
            return None;
        }
        Some(self.kept.entry(key).or_default())
    }
}
