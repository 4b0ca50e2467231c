//! Audits of other members' one-byte samples. A failed audit can exclude a contribution, and has no
//! other effect.

use std::collections::BTreeMap;

use super::Stepping;
use super::batch::{Audits, Batch};
use crate::agreed::block::Slot;
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Hash, PeerKey};
use crate::method::OneByte;
use crate::method::one_byte::Measurement;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::training::Training;

/// The number of batches for which a voter proposes nothing from a member that faked samples. That is
/// long enough for other voters to find out too, and for the member to be removed several times over.
const DISTRUST: u32 = 32;

/// The members that are distrusted or suspected.
#[derive(Debug, Default)]
pub(in crate::session) struct Doubts {
    /// Members that failed one audit, with the batch's sequencer and the batch until which this is
    /// remembered. A sequencer can show one peer different lists from the others, so that its correct
    /// samples seem wrong.
    suspected: BTreeMap<PeerKey, (Option<PeerKey>, u32)>,
    /// Until which batch.
    distrusted: BTreeMap<PeerKey, u32>,
}

impl Doubts {
    /// Distrusts a member for the next batches if it failed an audit at certified parameters, or under
    /// two different sequencers.
    fn found(&mut self, member: PeerKey, certain: bool, sequencer: Option<PeerKey>, ordinal: u32) {
        let until = ordinal.saturating_add(DISTRUST);
        let other = self.suspected.get(&member).is_some_and(|(before, _)| *before != sequencer);
        if self.distrusted.len() < MAX_MEMBERS && (certain || other) {
            self.distrusted.insert(member, until);
        }
        if self.suspected.len() < MAX_MEMBERS {
            self.suspected.entry(member).or_insert((sequencer, until));
        }
    }

    fn forget(&mut self, ordinal: u32) {
        self.suspected.retain(|_, (_, until)| *until >= ordinal);
        self.distrusted.retain(|_, until| *until >= ordinal);
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "suspected members", self.suspected.len(), MAX_MEMBERS);
        report_size(to, "distrusted members", self.distrusted.len(), MAX_MEMBERS);
    }
}

impl Stepping {
    /// Handles a contribution that contradicts an audit, in a step that its author signed or that only
    /// the lists attribute to it.
    pub(crate) fn doubt(
        &mut self,
        cx: &Context,
        open_batch: Option<&Batch>,
        slots: &mut Slots,
        (slot, member): (Slot, PeerKey),
        (step, signed): (u32, bool),
        reason: String,
    ) {
        slots.dispute(slot, member, reason, true);
        if let Some(batch) = open_batch.filter(|batch| signed && batch.slot == slot) {
            let (certain, sequencer) = (batch.is_certain(step), self.sequencer(cx, batch));
            self.doubts.found(member, certain, sequencer, slot.ordinal);
        }
    }

    /// At the start of a batch, disputes the contributions of members that recently faked samples.
    pub(crate) fn dispute_distrusted(&mut self, slots: &mut Slots, slot: Slot) {
        self.doubts.forget(slot.ordinal);
        for member in self.doubts.distrusted.keys() {
            slots.dispute(slot, *member, "its recent samples failed an audit".into(), false);
        }
    }

    /// Records the sequencer of the latest list.
    pub(crate) fn note_sequencer(&mut self, training: &mut Training, sequencer: PeerKey) {
        if self.lists_by.replace(sequencer).is_some_and(|before| before != sequencer) {
            training.batch_mut().into_iter().for_each(Batch::orderer_changed);
        }
    }
}

/// Voters audit if they have the other members' data.
pub(super) fn begin_audits(cx: &Context, slot: Slot, method: &OneByte) -> Audits {
    let public = !cx.charter.manifest.data.is_private();
    if !(cx.is_voter() && public && method.audit > 0.0) {
        return Audits::default();
    }
    // The seed is a signature that no other peer can make or see.
    let signature = cx.signer.sign(Domain::Audit, cx.scope(), &slot);
    Audits::new(method, Hash::of(&signature.0))
}

/// Handles the result of an audit.
pub(in crate::session) fn audited(
    training: &mut Training,
    slot: Slot,
    step: u32,
    member: PeerKey,
    found: Measurement,
) {
    if let Some(batch) = training.batch_mut().filter(|batch| batch.slot == slot) {
        batch.audited(step, member, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sequencer_alone_cannot_cause_distrust_and_distrust_expires() {
        let [member, one, other] = [1, 2, 3].map(|byte| PeerKey([byte; 32]));
        let mut doubts = Doubts::default();
        for ordinal in 0..3 {
            doubts.found(member, false, Some(one), ordinal);
            assert!(doubts.distrusted.is_empty());
        }
        doubts.found(member, false, Some(other), 3);
        assert_eq!(doubts.distrusted.get(&member), Some(&(3 + DISTRUST)));
        doubts.forget(3 + DISTRUST);
        assert_eq!((doubts.suspected.len(), doubts.distrusted.len()), (0, 1));
        doubts.forget(4 + DISTRUST);
        assert!(doubts.distrusted.is_empty());
        doubts.found(member, true, None, 9);
        assert_eq!(doubts.distrusted.get(&member), Some(&(9 + DISTRUST)));
    }
}
