//! Garbage collection of `blobs/`.
//!
//! A blob is kept if the manifest names it, if a block since the older of the two snapshots names it (any
//! block with `keep_history`), or if a proposal of the current height names it. Also kept are this peer's
//! contributions to open slots, updates that are not merged yet, a pending rollback, pages of a snapshot download, and recent
//! blobs that may soon be any of these. A downloaded page is deleted once a snapshot has its own copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use driftless_protocol::agreed::block::{Announcement, Block, Change, Slot};
use driftless_protocol::agreed::transition::blob_root;
use driftless_protocol::basics::identity::Signed;
use driftless_protocol::session::decide::consensus::WalRecord;
use driftless_protocol::session::event::Recovered;
use driftless_protocol::{Hash, PeerKey};

use super::error::StoreError;
use super::notes::PENDING_CHANGES;
use super::session::SessionStore;

/// Blobs that are needed although no certified block names them yet.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// Own contributions by slot.
    own: BTreeMap<Slot, Hash>,
    /// What proposals of the running height name.
    proposed: BTreeSet<Hash>,
    /// Updates of a federated session that arrived and are not merged yet, by author and number.
    arrived: BTreeMap<(PeerKey, u32), Hash>,
}

impl Pending {
    pub(super) fn of(recovered: &Recovered) -> Pending {
        let mut pending = Pending::default();
        recovered.signed.iter().for_each(|signed| pending.signed(signed));
        recovered.wal.iter().for_each(|record| pending.logged(record));
        let known =
            recovered.snapshot.iter().flat_map(|snapshot| snapshot.state.control.coordination().into_iter());
        for update in known.flat_map(|known| known.schedule.pending()) {
            let root = blob_root(&update.payload);
            pending.arrived.extend(root.map(|root| ((update.client, update.number), root)));
        }
        recovered.blocks.iter().for_each(|block| pending.follow(&block.block));
        pending
    }

    pub(super) fn signed(&mut self, signed: &Signed<Announcement>) {
        if let Some(root) = blob_root(&signed.content.payload) {
            self.own.insert(signed.content.slot, root);
        }
    }

    pub(super) fn logged(&mut self, record: &WalRecord) {
        if let WalRecord::Proposal { block: Some(block), .. }
        | WalRecord::OwnProposal { block: Some(block), .. } = record
        {
            self.proposed.extend(block.blobs());
        }
    }

    pub(super) fn certified(&mut self, block: &Block) {
        self.proposed.clear();
        for closing in block.closings() {
            let Slot { stream, ordinal } = closing.slot;
            self.own.retain(|slot, _| slot.stream != stream || slot.ordinal > ordinal);
        }
        self.follow(block);
    }

    /// Updates arrive, and are merged later.
    fn follow(&mut self, block: &Block) {
        for arrival in block.arrivals() {
            let Announcement { slot, payload, .. } = &arrival.update.content;
            if let Some(root) = blob_root(payload) {
                self.own.retain(|own, named| own != slot || *named != root);
                self.arrived.insert((arrival.update.by, slot.ordinal), root);
            }
        }
        for merged in block.merged() {
            self.arrived.remove(&(merged.member, merged.number));
        }
    }

    fn names(&self, root: &Hash) -> bool {
        let mut pending = self.own.values().chain(self.arrived.values());
        self.proposed.contains(root) || pending.any(|named| named == root)
    }
}

impl SessionStore {
    /// Deletes unreferenced blobs, except those in `pinned` or younger than `grace`. Returns the number
    /// deleted.
    pub fn sweep(&self, pinned: &BTreeSet<Hash>, grace: Duration) -> Result<usize, StoreError> {
        let mut gone = self.blobs.older_than(grace)?;
        gone.retain(|root| !self.pending.names(root));
        for rollback in PENDING_CHANGES.read(&self.folder).into_iter().flatten().filter_map(Change::rollback)
        {
            gone.remove(&rollback.root);
        }
        if let Some(offer) = self.snapshots.taking() {
            offer.pages.iter().for_each(|page| {
                gone.remove(page);
            });
        }
        if !gone.is_empty() {
            self.chain.index().visit(self.needed_from(), |block| {
                block.block.blobs().for_each(|root| {
                    gone.remove(&root);
                });
            })?;
        }
        let copied = self.pages.list()?.into_iter().map(|(root, _)| root);
        gone.extend(copied.filter(|root| self.blobs.contains(root)));
        gone.retain(|root| !pinned.contains(root));
        self.blobs.remove_all(&gone)?;
        Ok(gone.len())
    }

    /// The first height whose block may still have to be applied again.
    fn needed_from(&self) -> u64 {
        match self.snapshots.heights().as_slice() {
            [older, .., _] if !self.options.keep_history => older + 1,
            _ => 0,
        }
    }
}
