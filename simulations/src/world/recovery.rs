//! What users do about mishaps, and what those do to the chain: rollbacks, removed folders and forks.

use std::sync::Arc;

use driftless_protocol::agreed::block::{Block, CertifiedBlock, Change, Height, Rollback};
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Input;

use super::{Decided, Violation, World};
use crate::disk::Disk;
use crate::faults::Fault;

/// How long a user takes to try again.
const AGAIN: Span = Span::seconds(1);

impl Fault {
    /// The owner rolls back to a height, as soon as it is up and has passed it. Schedule it before that height is certified.
    #[must_use]
    pub fn rollback(height: Height) -> Fault {
        let rollback = Rollback { height, ..Rollback::default() };
        Fault::Change(Change::Rollback(rollback))
    }
}

impl World {
    /// Keeps the state after a new block, if a rollback will need it.
    pub(crate) fn keep_for_rollback(&mut self, certified: &CertifiedBlock) {
        if let Some(kept @ None) = self.rollback_states.get_mut(&certified.block.height) {
            *kept = Some((certified.clone(), self.checkers.certified().clone()));
        }
    }

    /// Does what `driftless change --rollback` does.
    pub(crate) fn roll_back(&mut self, owner: usize, height: Height) -> Result<(), Violation> {
        let peer = &mut self.peers[owner];
        let session = peer
            .session
            .as_mut()
            .filter(|session| session.state().control.height >= session.chain_end().max(height));
        let (Some(session), Some(Some((block, state)))) = (session, self.rollback_states.get(&height)) else {
            if self.peers[owner].ending().is_none() {
                self.inject(self.now + AGAIN, Fault::rollback(height));
            }
            return Ok(());
        };
        let (rollback, blob) = Rollback::to(block, state, session.chain_end());
        let rate = state.control.rate_in_millionths().min(session.state().control.rate_in_millionths());
        peer.disk.store_blob(rollback.root, blob.into());
        let changes = vec![Change::Rollback(rollback), Change::LearningRate(rate)];
        session.handle_input(peer.clock.local(self.now), Input::Changes(changes));
        self.drain(owner)
    }

    /// A peer's user removes the session's folder, and joins again with the same key.
    pub(crate) fn join_again(&mut self, peer: usize) {
        self.crash(peer, Some(AGAIN));
        self.peers[peer].disk = Disk::default();
        self.checkers.restored(self.peers[peer].key, 0);
    }

    /// If a block forks the chain, makes room for it among the heights and returns its ancestors, from the first on.
    pub(crate) fn branch_before(&mut self, block: &Block) -> Option<Vec<Arc<CertifiedBlock>>> {
        if !self.checkers.branches.forks(block) {
            return None;
        }
        let parent_of = |block: &Block| {
            self.blocks.get(&(block.height - 1))?.iter().find(|one| one.block.hash() == block.parent).cloned()
        };
        let mut chain: Vec<_> =
            std::iter::successors(parent_of(block), |child| parent_of(&child.block)).collect();
        chain.reverse();
        self.decided.resize(
            chain.len(),
            Decided { at: self.now, closed: Vec::new(), tokens: 0, sent: self.bytes_sent() },
        );
        Some(chain)
    }
}
