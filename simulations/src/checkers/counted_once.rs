//! Checks that nothing is counted twice: no (peer, slot), no sample position, and no FedCompass update.
//! It also checks that no FedCompass update is lost.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::{Block, Closing, Slot};
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::basics::identity::PeerKey;

/// What the chain counted so far.
#[derive(Debug, Default)]
pub(crate) struct CountedOnce {
    slots: BTreeSet<(PeerKey, Slot)>,
    /// Counted ranges of positions: first position and the one after the last.
    positions: BTreeMap<u64, u64>,
    /// Updates that arrived, and whether they were merged.
    updates: BTreeMap<(PeerKey, u32), bool>,
    /// Whether each peer has its own data, so that its samples only state its number of rows.
    is_private: bool,
}

impl CountedOnce {
    pub(super) fn new(is_private: bool) -> CountedOnce {
        CountedOnce { is_private, ..CountedOnce::default() }
    }

    /// A block on top of `before`.
    ///
    /// # Errors
    /// What was counted twice.
    pub(crate) fn observe(&mut self, before: &ControlPage, block: &Block) -> Result<(), String> {
        block.closings().try_for_each(|closing| self.closing(before, closing))?;
        if block.rollback().is_some() {
            // The updates that were waiting must never be merged.
            self.updates.values_mut().for_each(|merged| *merged = true);
        }
        for arrival in block.arrivals() {
            let name = (arrival.update.by, arrival.update.content.slot.ordinal);
            if self.updates.insert(name, false).is_some() {
                return Err(format!("update {} of {} arrives twice", name.1, name.0.short()));
            }
        }
        for merged in block.merged() {
            let known = self.updates.insert((merged.member, merged.number), true);
            if known != Some(false) {
                let what = if known.is_none() { "never arrived" } else { "is merged twice" };
                return Err(format!("update {} of {} {what}", merged.number, merged.member.short()));
            }
        }
        Ok(())
    }

    /// Updates that were not merged are those that the schedule still has.
    ///
    /// # Errors
    /// How many are lost.
    pub(crate) fn waited_with(&self, after: &ControlPage) -> Result<(), String> {
        let Some(known) = after.coordination() else { return Ok(()) };
        let (kept, open) =
            (known.schedule.pending().count(), self.updates.values().filter(|merged| !**merged).count());
        if kept == open {
            Ok(())
        } else {
            Err(format!("{open} updates are waiting to be merged, but {kept} are known"))
        }
    }

    fn closing(&mut self, before: &ControlPage, closing: &Closing) -> Result<(), String> {
        for counted in &closing.counted {
            let member =
                before.members.get(usize::from(counted.member)).ok_or("the contributor is not a member")?;
            if !self.slots.insert((member.key, closing.slot)) {
                return Err(format!("{} is counted twice for {:?}", member.key.short(), closing.slot));
            }
            if self.is_private {
                continue;
            }
            for piece in counted.work.samples.pieces() {
                self.range(piece.start, piece.start + u64::from(piece.samples))?;
            }
        }
        Ok(())
    }

    fn range(&mut self, start: u64, end: u64) -> Result<(), String> {
        if start == end {
            return Ok(());
        }
        let before = self.positions.range(..end).next_back();
        if before.is_some_and(|(_, before)| *before > start) {
            return Err(format!("some of the samples {start}..{end} are counted twice"));
        }
        self.positions.insert(start, end);
        Ok(())
    }
}
