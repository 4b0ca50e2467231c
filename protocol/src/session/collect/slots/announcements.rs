//! Validates announcements, and records a voter's later objections to them.

use super::Ground;
use super::{Dispute, Entry, Slots};
use crate::agreed::block::{Announcement, Block, Counted, Evidence, Payload, Slot};
use crate::agreed::transition::check_counted;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::basics::mutant::Mutant;
use crate::basics::time::Time;

/// The result of validating an announcement.
#[derive(Debug, PartialEq)]
pub enum Verdict {
    /// New and valid.
    Accepted,
    /// Known already.
    Duplicate,
    /// For a slot that is about to open; kept until it does.
    Early,
    /// Contradicts another statement of the same key.
    Contradiction(Evidence),
    /// Not valid here and now.
    Refused(&'static str),
}

impl Slots {
    /// Member indices change when members join and leave.
    pub(super) fn reindex(&mut self, ground: Ground<'_>) {
        for open in self.open.values_mut() {
            for (key, entry) in &mut open.entries {
                if let Some(index) = ground.state.control.index_of(key) {
                    entry.counted.member = index as u16;
                }
            }
        }
    }

    /// Revalidates announcements made before the previous slot closed, whose leases may have expired.
    pub(super) fn judge_again(&mut self, ground: Ground<'_>) {
        let control = &ground.state.control;
        for (slot, open) in &mut self.open {
            for entry in open.entries.values_mut().filter(|entry| entry.rejected.is_none()) {
                let checked = check_counted(
                    ground.charter,
                    control,
                    ground.scope(),
                    *slot,
                    None,
                    &open.drawn,
                    &entry.counted,
                );
                entry.rejected = checked.err().map(str::to_owned);
            }
        }
    }

    /// Validates an announcement, including its signature.
    pub(crate) fn receive(
        &mut self,
        now: Time,
        ground: Ground<'_>,
        signed: &Signed<Announcement>,
    ) -> Verdict {
        let announcement = &signed.content;
        let slot = announcement.slot;
        let Some(next) = ground.state.control.closed.get(usize::from(slot.stream)) else {
            return Verdict::Refused("no such stream");
        };
        if slot.ordinal < *next {
            self.came_too_late(now, ground.scope(), signed);
            return Verdict::Refused("the slot is closed");
        }
        let Some(index) = ground.state.control.index_of(&signed.by) else {
            return Verdict::Refused("the author is not a member");
        };
        let Some(open) = self.open.get_mut(&slot) else {
            if slot.ordinal <= next + self.window {
                if !signed.holds(Domain::Announcement, ground.scope()) {
                    return Verdict::Refused("the signature is invalid");
                }
                self.early.insert((slot.stream, signed.by), signed.clone());
                return Verdict::Early;
            }
            return Verdict::Refused("the slot is not open");
        };
        if let Some(entry) = open.entries.get(&signed.by) {
            return judge_second(ground.scope(), entry, signed);
        }
        let counted = Counted {
            member: index as u16,
            payload: announcement.payload.clone(),
            work: announcement.work.clone(),
            signature: signed.signature,
        };
        let base = ground.base(slot);
        let (control, scope) = (&ground.state.control, ground.scope());
        let checked = match announcement.base == base || Mutant::TakesStaleBase.lives() {
            true => check_counted(ground.charter, control, scope, slot, Some(base), &open.drawn, &counted),
            false => Err("the update was computed against different outer parameters"),
        };
        if let Err(reason) = checked {
            let drawn = open.drawn.binary_search(&signed.by).is_ok();
            if drawn && !open.refused.contains(&signed.by) && signed.holds(Domain::Announcement, scope) {
                open.refused.insert(signed.by);
            }
            return Verdict::Refused(reason);
        }
        let held = matches!(announcement.payload, Payload::Inline(_));
        let arrived = held.then_some(now);
        let rejected = open.disputed.get(&signed.by).map(|dispute| dispute.reason.clone());
        let entry = Entry { announcement: signed.clone(), counted, held, arrived, rejected };
        open.entries.insert(signed.by, entry);
        self.behind.remove(&signed.by);
        if !open.complete && open.is_announced() {
            open.complete = true;
            self.deadlines[usize::from(slot.stream)].observe(now.since(open.opened));
        }
        Verdict::Accepted
    }

    /// Handles an announcement for a closed slot. A few stragglers are left to catch up, but a deadline
    /// that excludes half of the members is too short, and would stay so if only timely announcements
    /// were observed.
    fn came_too_late(&mut self, now: Time, scope: Scope, signed: &Signed<Announcement>) {
        let slot = signed.content.slot;
        let Some(missed) = self.missed.get_mut(&slot.stream).filter(|missed| missed.ordinal == slot.ordinal)
        else {
            return;
        };
        if missed.missing.contains(&signed.by) && signed.holds(Domain::Announcement, scope) {
            missed.missing.remove(&signed.by);
            if missed.missing.is_empty() {
                self.deadlines[usize::from(slot.stream)].observe(now.since(missed.opened));
                self.missed.remove(&slot.stream);
            }
        }
    }

    /// This voter found something wrong with a contribution: it will not propose it.
    pub(crate) fn reject(&mut self, slot: Slot, member: &PeerKey, reason: String) {
        if let Some(entry) = self.open.get_mut(&slot).and_then(|open| open.entries.get_mut(member)) {
            entry.rejected = Some(reason);
        }
    }

    /// The same for a member's contributions to all open slots.
    pub(crate) fn leave_out(&mut self, member: &PeerKey) {
        for entry in self.open.values_mut().filter_map(|open| open.entries.get_mut(member)) {
            entry.rejected = Some("its author failed spot checks".into());
        }
    }

    /// The contributions to an open slot whose blobs are here, including those that this voter would not propose.
    pub(crate) fn held(&self, slot: Slot) -> impl Iterator<Item = &Signed<Announcement>> {
        let entries = self.open.get(&slot).into_iter().flat_map(|open| open.entries.values());
        entries.filter(|entry| entry.held).map(|entry| &entry.announcement)
    }

    /// The same for every contribution to a slot.
    pub(crate) fn reject_all(&mut self, slot: Slot, reason: &str) {
        for entry in self.open.get_mut(&slot).into_iter().flat_map(|open| open.entries.values_mut()) {
            entry.rejected = Some(reason.into());
        }
    }

    /// Like `reject`, for a contribution that may not have arrived yet. If this voter is sure, it also
    /// votes against it, until its objection times out.
    pub(crate) fn dispute(&mut self, slot: Slot, member: PeerKey, reason: String, sure: bool) {
        self.reject(slot, &member, reason.clone());
        if let Some(open) = self.open.get_mut(&slot).filter(|open| open.drawn.binary_search(&member).is_ok())
        {
            let before = open.disputed.get(&member).is_some_and(|dispute| dispute.sure);
            open.disputed.insert(member, Dispute { reason, sure: sure || before });
        }
    }

    /// Drops all announcements because they are no longer valid. Their authors announce again.
    pub(crate) fn forget_announcements(&mut self) {
        self.open.values_mut().for_each(|open| open.entries.clear());
        self.early.clear();
    }

    /// Evidence against members for which a block counts a different contribution from the one they
    /// announced here.
    pub(crate) fn contradictions(&self, ground: Ground<'_>, block: &Block) -> Vec<Evidence> {
        let mut found = Vec::new();
        for closing in block.closings() {
            let base = ground.base(closing.slot);
            let Some(open) = self.open.get(&closing.slot) else { continue };
            for counted in &closing.counted {
                let member = ground.state.control.members.get(usize::from(counted.member));
                let Some(entry) = member.and_then(|member| open.entries.get(&member.key)) else { continue };
                let content = counted.announcement(closing.slot, base);
                let (by, signature) = (entry.announcement.by, counted.signature);
                let other = Signed { by, content, signature };
                if let Verdict::Contradiction(evidence) = judge_second(ground.scope(), entry, &other) {
                    found.push(evidence);
                }
            }
        }
        found
    }
}

fn judge_second(scope: Scope, entry: &Entry, signed: &Signed<Announcement>) -> Verdict {
    if entry.announcement.content == signed.content {
        return Verdict::Duplicate;
    }
    let evidence = Evidence::Announcements(Box::new([entry.announcement.clone(), signed.clone()]));
    match crate::agreed::transition::guilty(scope, &evidence) {
        Some(_) => Verdict::Contradiction(evidence),
        None => Verdict::Refused("the signature is invalid"),
    }
}
