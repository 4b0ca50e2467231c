//! When a slot may close and with whom, and when a voter objects to the closing of another.
//!
//! Before its own deadline a voter refuses a closing without somebody who was drawn, or a proposer could close slots
//! the moment they open. Its own push counts into its slot time, or who trains faster than it uploads is always late.

use super::Ground;
use super::{COPIES, OpenSlot, Slots};
use crate::agreed::block::{Closing, Counted, Slot};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};

/// How long a voter refuses, once all that it waited for is here, what leaves out anything that it sees nothing wrong with.
/// Others may have measured what it did not (one byte per sample): two who did and two who did not, of four, would refuse each
/// other's proposals until the deadline, which may be minutes away.
const INSISTENCE: Span = Span::seconds(10);
/// How long after that, or past its deadline for a slot, a voter objects to a contribution that it disputes.
const OBJECTION: Span = Span::seconds(10);

impl Slots {
    /// Whether a proposal counts what this voter disputes.
    pub fn objects(&self, now: Time, ground: Ground<'_>, closings: &[&Closing]) -> bool {
        closings.iter().any(|closing| {
            let Some(open) = self.open.get(&closing.slot) else { return false };
            let key = |counted: &Counted| {
                ground.state.control.members.get(usize::from(counted.member)).map(|member| member.key)
            };
            let disputed = |counted| {
                let dispute = key(counted).and_then(|key| open.disputed.get(&key));
                dispute.is_some_and(|dispute| dispute.sure)
            };
            closing.counted.iter().any(disputed) && self.may_object(now, ground, closing.slot)
        })
    }

    /// Whether this voter may still object to what a slot counts. After that it goes by what the others hold to be
    /// right: by then a proposal without it can have been made, and nobody had a reason to refuse that.
    pub fn may_object(&self, now: Time, ground: Ground<'_>, slot: Slot) -> bool {
        let open = self.next_to_close(ground).find(|(next, _)| **next == slot);
        open.is_some_and(|(slot, open)| now < self.deadline(*slot, open) + OBJECTION)
    }

    /// When this voter objects no longer.
    pub fn ends_of_objections<'a>(&'a self, ground: Ground<'a>) -> impl Iterator<Item = Time> + 'a {
        let disputed = self.next_to_close(ground).filter(|(_, open)| !open.disputed.is_empty());
        disputed.map(|(slot, open)| self.deadline(*slot, open) + OBJECTION)
    }

    /// Whether a voter should start the next height: not while blobs are still on their way, since attempts that fail for
    /// want of them hold up the one that could succeed.
    pub fn wants_height(&self, now: Time, ground: Ground<'_>) -> bool {
        self.ready(now, ground).next().is_some()
    }

    /// When the deadlines pass of the slots that can close next.
    pub fn deadlines<'a>(&'a self, ground: Ground<'a>) -> impl Iterator<Item = Time> + 'a {
        self.next_to_close(ground).map(|(slot, open)| self.deadline(*slot, open))
    }

    /// The closings that a proposer would make now: complete slots whose blobs are all here, and
    /// late ones with what is here.
    pub fn closable(&self, now: Time, ground: Ground<'_>) -> Vec<Closing> {
        let closing = |(slot, open): (&Slot, &OpenSlot)| Closing { slot: *slot, counted: open.proposable() };
        self.ready(now, ground).map(closing).collect()
    }

    fn ready<'a>(
        &'a self,
        now: Time,
        ground: Ground<'a>,
    ) -> impl Iterator<Item = (&'a Slot, &'a OpenSlot)> + 'a {
        self.next_to_close(ground)
            .filter(move |(slot, open)| self.is_late(now, **slot, open) || open.is_whole())
    }

    /// Whether a proposal leaves out, before this voter's own deadline, a contribution whose blob
    /// this voter holds and sees nothing wrong with, or closes a slot before those drawn had time
    /// to contribute at all. Returns whose.
    pub fn omitted(&self, now: Time, closings: &[&Closing]) -> Option<PeerKey> {
        closings.iter().find_map(|closing| {
            let open = self.open.get(&closing.slot)?;
            if self.is_late(now, closing.slot, open) {
                return None;
            }
            let too_soon = !open.older && now < self.earliest(closing.slot, open);
            let left_out = |key: &&PeerKey| match open.entries.get(key) {
                Some(entry) => {
                    let listed = |counted: &Counted| counted.signature == entry.counted.signature;
                    entry.held && entry.rejected.is_none() && !closing.counted.iter().any(listed)
                }
                None => too_soon && !open.is_excused(key),
            };
            open.drawn.iter().filter(|key| !open.late.contains(key)).find(left_out).copied()
        })
    }

    /// Whether nobody is waited for any more in an open slot.
    pub fn is_whole(&self, slot: Slot) -> bool {
        self.open.get(&slot).is_some_and(OpenSlot::is_whole)
    }

    /// Contributions to an open slot that this voter would propose.
    pub fn usable(&self, slot: Slot) -> usize {
        self.open.get(&slot).map_or(0, |open| open.proposable().len())
    }

    fn next_to_close<'a>(
        &'a self,
        ground: Ground<'a>,
    ) -> impl Iterator<Item = (&'a Slot, &'a OpenSlot)> + 'a {
        let closed = &ground.state.control.closed;
        self.open.iter().filter(|(slot, _)| closed[usize::from(slot.stream)] == slot.ordinal)
    }

    fn deadline(&self, slot: Slot, open: &OpenSlot) -> Time {
        let patience = self.deadlines[usize::from(slot.stream)].deadline(self.slot_time(open));
        // Contributions to it were held back until its turn; but somebody may be awaited in vain for the slots before it.
        let turn = open.first.map_or(Time(u64::MAX), |first| first + self.turn_time(open));
        let start = open.roster_at.unwrap_or(open.opened);
        let deadline = turn.clamp(start + patience, start + patience.times(2));
        let whole = open.whole.map(|since| since + INSISTENCE);
        whole.into_iter().chain(self.grace_end(slot, open)).fold(deadline, Time::min)
    }

    /// When enough contributions were here for long enough.
    fn grace_end(&self, slot: Slot, open: &OpenSlot) -> Option<Time> {
        let grace = self.graces.get(usize::from(slot.stream))?;
        // The median member's time: a slow voter's own would make all wait for it after all.
        let slot_time = self.certified_slot_time.or(self.own_slot_time);
        grace.end(
            &open.arrivals(),
            open.drawn.len(),
            slot_time.map(|time| time.times(u64::from(self.window))),
        )
    }

    /// From its opening on: where the slot before is still worked on then, that comes first.
    fn slot_time(&self, open: &OpenSlot) -> Option<Span> {
        let one = self.own_slot_time.or(self.certified_slot_time)? + self.exchange_time(open);
        Some(one.times(u64::from(self.window)))
    }

    /// Until all hold all blobs: everybody gives its own to all others, no faster than to the first of them.
    fn exchange_time(&self, open: &OpenSlot) -> Span {
        let others = open.drawn.len().saturating_sub(1).max(COPIES);
        Span(self.push_time.times(others as u64).times(open.longest).0 / COPIES as u64)
    }

    /// What those drawn still need when a slot's turn comes: the steps since the one before, and the exchange.
    fn turn_time(&self, open: &OpenSlot) -> Span {
        let steps = self.own_slot_time.or(self.certified_slot_time).unwrap_or_default();
        self.minimum.max(Span(steps.0 / self.deadlines.len() as u64) + self.exchange_time(open))
    }

    /// When a slot may close without those who did not announce.
    fn earliest(&self, slot: Slot, open: &OpenSlot) -> Time {
        open.opened + self.deadlines[usize::from(slot.stream)].earliest(self.slot_time(open))
    }

    pub(super) fn is_late(&self, now: Time, slot: Slot, open: &OpenSlot) -> bool {
        now >= self.deadline(slot, open)
    }
}

/// The median member's time for a slot, by its last certified speed.
pub(super) fn certified_slot_time(ground: Ground<'_>) -> Option<Span> {
    let speeds = ground.state.control.members.iter().map(|member| member.speed);
    let mut speeds: Vec<u32> = speeds.filter(|speed| *speed > 0).collect();
    let middle = speeds.len().checked_sub(1)? / 2;
    let speed = *speeds.select_nth_unstable(middle).1;
    let steps = u64::from(ground.charter.steps_for(speed));
    // Speeds are steps in 1000 seconds.
    Some(Span(Span::seconds(1000).0.saturating_mul(steps) / u64::from(speed)))
}
