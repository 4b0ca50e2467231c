//! Spot checks of the others' samples. What they find can leave a contribution out, and nothing else.

use std::collections::BTreeMap;

use super::Stepping;
use super::batch::{Audits, Batch};
use crate::agreed::block::Slot;
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Domain, Hash, PeerKey};
use crate::method::OneByte;
use crate::method::one_byte::Measurement;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::training::Training;

/// Batches for which a voter proposes nothing of whoever made up samples: until others have found out as well, and for
/// as long as it takes to be shown out a few times over.
const DISTRUST: u32 = 32;

/// Who is not believed, and why not yet.
#[derive(Debug, Default)]
pub(in crate::session) struct Doubts {
    /// Found once, in a batch that this peer ordered, and until which batch that is remembered. Whoever orders can show lists to
    /// one peer that others have not, so that its samples are right and seem wrong.
    suspected: BTreeMap<PeerKey, (Option<PeerKey>, u32)>,
    /// Until which batch.
    distrusted: BTreeMap<PeerKey, u32>,
}

impl Doubts {
    /// Of whom too much was found to believe the next batches: at parameters that are certified, or under two orderers.
    fn found(&mut self, member: PeerKey, certain: bool, orderer: Option<PeerKey>, ordinal: u32) {
        let until = ordinal.saturating_add(DISTRUST);
        let other = self.suspected.get(&member).is_some_and(|(before, _)| *before != orderer);
        if self.distrusted.len() < MAX_MEMBERS && (certain || other) {
            self.distrusted.insert(member, until);
        }
        if self.suspected.len() < MAX_MEMBERS {
            self.suspected.entry(member).or_insert((orderer, until));
        }
    }

    fn forget(&mut self, ordinal: u32) {
        self.suspected.retain(|_, (_, until)| *until >= ordinal);
        self.distrusted.retain(|_, until| *until >= ordinal);
    }

    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "suspected members", self.suspected.len(), MAX_MEMBERS);
        tell(to, "distrusted members", self.distrusted.len(), MAX_MEMBERS);
    }
}

impl Stepping {
    /// A contribution says something else than was measured, in a step that it signs or, if not, in one of which the lists
    /// say it.
    pub fn doubt(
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
            let (certain, orderer) = (batch.is_certain(step), self.orderer(cx, batch));
            self.doubts.found(member, certain, orderer, slot.ordinal);
        }
    }

    /// A batch begins: nothing is proposed of whoever made up samples lately.
    pub fn dispute_distrusted(&mut self, slots: &mut Slots, slot: Slot) {
        self.doubts.forget(slot.ordinal);
        for member in self.doubts.distrusted.keys() {
            slots.dispute(slot, *member, "its recent samples failed an audit".into(), false);
        }
    }

    /// A list came of this orderer, or was made.
    pub fn note_orderer(&mut self, training: &mut Training, orderer: PeerKey) {
        if self.lists_by.replace(orderer).is_some_and(|before| before != orderer) {
            training.batch_mut().into_iter().for_each(Batch::orderer_changed);
        }
    }
}

/// Voters check, where they have the others' data.
pub(super) fn begin_audits(cx: &Context, slot: Slot, method: &OneByte) -> Audits {
    let public = !cx.charter.manifest.data.is_private();
    if !(cx.is_voter() && public && method.audit > 0.0) {
        return Audits::default();
    }
    // A signature that nobody else can make, and that nobody sees.
    let signature = cx.signer.sign(Domain::Audit, cx.scope(), &slot);
    Audits::new(method, Hash::of(&signature.0))
}

/// Another's samples were measured again.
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
    fn one_orderer_alone_makes_nobody_distrusted_and_nothing_is_remembered_for_ever() {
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
