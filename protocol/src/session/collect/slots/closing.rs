//! Decides when a slot may close and with which contributions, and when a voter objects to a proposed
//! closing.
//!
//! Before its own deadline, a voter rejects a closing that omits a selected member; otherwise a proposer
//! could close slots as soon as they open. A voter's slot time includes its own push, or a peer that
//! trains faster than it uploads would always be late.

use super::Ground;
use super::{COPIES, OpenSlot, Slots};
use crate::agreed::block::{Closing, Counted, Slot};
use crate::agreed::link_budget::Load;
use crate::agreed::membership::Member;
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::event::patience;
use crate::session::machines::speeds::Speeds;

/// How long a voter that has all awaited contributions keeps rejecting proposals that omit one it
/// considers valid. With a one-byte method, other voters may have audited what it did not. Two voters
/// that did and two that did not would otherwise reject each other's proposals until the deadline, which
/// may be minutes away.
const INSISTENCE: Span = Span::seconds(10);
/// How long after that, or past its deadline for a slot, a voter objects to a contribution that it disputes.
const OBJECTION: Span = Span::seconds(10);
/// A member whose speed is not known yet may take this many times as long for its steps as this voter.
const UNKNOWN_SPEED: u64 = 3;
/// A slot waits for this many exchanges on the planned link if most members are missing, or if one has just joined.
const PLANNED_EXCHANGES: u64 = 3;

/// The time that the sampled members of a slot may take if their links have the admitted bandwidth.
#[derive(Debug, Clone)]
pub(super) struct LinkAllowance {
    /// For each member's steps: an eighth longer than at its certified speed, if it has one.
    steps: Vec<Option<Span>>,
    /// Those steps are spread over this many fragments. It is 1 for sites, which may need a whole round's steps before a single
    /// fragment has their minimum of rows.
    turns: u64,
    /// To fetch the others' contributions to the slot before, and to push its own.
    transfers: Span,
    /// The shortest timeout with which members on the planned link are in time.
    least_timeout: Span,
}

impl LinkAllowance {
    /// `longest` says how many times as long as usual a contribution may be. With `timed` rounds all members have that time.
    pub(super) fn of(
        ground: Ground<'_>,
        slot: Slot,
        drawn: &[PeerKey],
        longest: u64,
        timed: Option<Span>,
    ) -> Option<LinkAllowance> {
        let manifest = &ground.charter.manifest;
        if manifest.method.is_lockstep() || ground.charter.is_masked() {
            return None;
        }
        let steps = |key| timed.or_else(|| steps_time(ground, ground.state.control.member(key)?.speed));
        let blob = manifest.method.usual_bytes(ground.charter.lengths[usize::from(slot.stream)]);
        let bytes = blob.saturating_mul(longest * (ground.transfers(slot, drawn.len()) + COPIES as u64));
        let allowance = LinkAllowance {
            steps: drawn.iter().map(|key| steps(key).map(|time| time + Span(time.0 / 8))).collect(),
            turns: if manifest.data.is_private() { 1 } else { ground.state.control.closed.len() as u64 },
            transfers: Span(bytes.saturating_mul(1_000_000) / manifest.slowest_link.max(1)),
            least_timeout: Span::ZERO,
        };
        Some(allowance.on_planned_link(ground, slot, longest))
    }

    /// Allows the time that the planned link needs, if the session has one, and no more for a slower link.
    fn on_planned_link(
        mut self,
        Ground { charter, state, .. }: Ground<'_>,
        slot: Slot,
        longest: u64,
    ) -> LinkAllowance {
        let Some(budget) = charter.link_budget else { return self };
        let load = Load::of(&state.control);
        let exchange = charter.share_of(slot.stream, budget.exchanges(load)).times(longest);
        self.least_timeout =
            exchange.times(PLANNED_EXCHANGES).max(budget.open_round(&state.control, Span(u64::MAX)).times(2));
        // Of two members, neither can tell whose link is the slow one.
        if self.steps.len() > 2 {
            let is_new = |member: &Member| member.counted < 2 && member.missed[0] == 0 && member.joined > 0;
            let exchanges = if state.control.members.iter().any(is_new) { PLANNED_EXCHANGES } else { 1 };
            self.transfers = exchange.times(exchanges);
        }
        self
    }
}

impl Slots {
    /// Whether a proposal counts what this voter disputes.
    pub(crate) fn objects(&self, now: Time, ground: Ground<'_>, closings: &[&Closing]) -> bool {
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

    /// Whether this voter may still object to a slot's contributions. After that it defers to the
    /// others: by then, a proposal without the disputed contribution had time to be made and accepted.
    pub(crate) fn may_object(&self, now: Time, ground: Ground<'_>, slot: Slot) -> bool {
        let open = self.next_to_close(ground).find(|(next, _)| **next == slot);
        open.is_some_and(|(slot, open)| now < self.deadline(*slot, open) + OBJECTION)
    }

    /// When this voter objects no longer.
    pub(crate) fn ends_of_objections<'a>(&'a self, ground: Ground<'a>) -> impl Iterator<Item = Time> + 'a {
        let disputed = self.next_to_close(ground).filter(|(_, open)| !open.disputed.is_empty());
        disputed.map(|(slot, open)| self.deadline(*slot, open) + OBJECTION)
    }

    /// Whether a voter should start the next height. It waits while blobs are still being fetched, since
    /// attempts that fail for lack of them delay the one that could succeed.
    pub(crate) fn wants_height(&self, now: Time, ground: Ground<'_>) -> bool {
        self.ready(now, ground).next().is_some()
    }

    /// When the deadlines pass of the slots that can close next.
    pub(crate) fn deadlines<'a>(&'a self, ground: Ground<'a>) -> impl Iterator<Item = Time> + 'a {
        self.next_to_close(ground).map(|(slot, open)| self.deadline(*slot, open)).chain(self.held_until)
    }

    /// The closings that a proposer would make now: complete slots whose blobs are all here, and
    /// late ones with what is here.
    pub(crate) fn closable(&self, now: Time, ground: Ground<'_>) -> Vec<Closing> {
        let closing =
            |(slot, open): (&Slot, &OpenSlot)| Closing { slot: *slot, counted: open.countable(ground) };
        let ready = self.ready(now, ground);
        match ground.charter.manifest.combine.encoding() {
            None => ready.map(closing).collect(),
            // A block has one result.
            Some(_) => {
                let schedule = ground.charter.manifest.method.schedule();
                ready
                    .min_by_key(|(slot, _)| schedule.due(slot.stream, slot.ordinal))
                    .map(closing)
                    .into_iter()
                    .collect()
            }
        }
    }

    fn ready<'a>(
        &'a self,
        now: Time,
        ground: Ground<'a>,
    ) -> impl Iterator<Item = (&'a Slot, &'a OpenSlot)> + 'a {
        self.next_to_close(ground)
            .filter(move |_| self.held_until.is_none_or(|until| now >= until))
            .filter(move |(slot, open)| self.is_late(now, **slot, open) || open.is_whole())
            .filter(move |(slot, open)| self.may_close(now, ground, **slot, open))
    }

    /// The member that a proposal unfairly omits, if any: before this voter's own deadline it leaves out
    /// a valid contribution whose blob this voter holds, or it closes a slot before the selected members
    /// had time to contribute. If it `is_backed` by an honest voter, that one may know of an absence which this one has missed.
    pub(crate) fn omitted(
        &self,
        now: Time,
        closings: &[&Closing],
        is_backed: impl Fn() -> bool,
    ) -> Option<PeerKey> {
        closings.iter().find_map(|closing| {
            let open = self.open.get(&closing.slot)?;
            if self.is_late(now, closing.slot, open) {
                return None;
            }
            let too_soon = !open.older && now < self.earliest(closing.slot, open) && !is_backed();
            let left_out = |key: &&PeerKey| match open.entries.get(key) {
                Some(entry) => {
                    let listed = |counted: &Counted| counted.signature == entry.counted.signature;
                    entry.held && entry.rejected.is_none() && !closing.counted.iter().any(listed)
                }
                None => too_soon,
            };
            // A proposer need not wait for an excused member, whose contribution may arrive all the same.
            open.drawn.iter().filter(|key| !open.is_excused(key)).find(left_out).copied()
        })
    }

    /// Whether an open slot has all the contributions that it waits for.
    pub(crate) fn is_whole(&self, slot: Slot) -> bool {
        self.open.get(&slot).is_some_and(OpenSlot::is_whole)
    }

    /// Contributions to an open slot that this voter would propose.
    pub(crate) fn usable(&self, slot: Slot) -> usize {
        self.open.get(&slot).map_or(0, |open| open.usable().count())
    }

    fn next_to_close<'a>(
        &'a self,
        ground: Ground<'a>,
    ) -> impl Iterator<Item = (&'a Slot, &'a OpenSlot)> + 'a {
        let closed = &ground.state.control.closed;
        self.open
            .iter()
            .filter(|(slot, _)| !self.is_on_hold && closed[usize::from(slot.stream)] == slot.ordinal)
    }

    fn deadline(&self, slot: Slot, open: &OpenSlot) -> Time {
        let timeout = self.deadlines[usize::from(slot.stream)].deadline(self.slot_time(open));
        let timeout =
            open.allowance.as_ref().map_or(timeout, |allowance| timeout.max(allowance.least_timeout));
        // Its contributions were held back until its turn, but the earlier slots may have waited in vain
        // for a member.
        let turn = open.first.map_or(Time(u64::MAX), |first| first + self.turn_time(open));
        let start = open.roster_at.unwrap_or(open.opened);
        let deadline = match open.first {
            // In timed rounds, members encode a fragment only when its turn has come.
            Some(first) if self.is_timed => first + timeout,
            None if self.is_timed => start + timeout.times(self.deadlines.len() as u64 + 1),
            _ => turn.clamp(start + timeout, start + timeout.times(2)),
        };
        let whole = open.whole.map(|since| since + INSISTENCE);
        [whole, self.grace_end(slot, open), self.link_deadline(open)]
            .into_iter()
            .flatten()
            .fold(deadline, Time::min)
    }

    /// When a member that is still missing would have delivered over the slowest admitted link. This
    /// holds once half of the awaited contributions are here, and counts from the last of them, so a
    /// session in which all links are slow continues.
    fn link_deadline(&self, open: &OpenSlot) -> Option<Time> {
        let (allowance, turn) = (open.allowance.as_ref()?, open.first?);
        let (mut here, mut missing, mut ready) = (0, 0, turn);
        // Both are sorted by key, and only selected members have entries. A lookup for each would dominate a voter's time
        // in a large session.
        let mut entries = open.entries.iter().peekable();
        for (key, steps) in open.drawn.iter().zip(&allowance.steps) {
            match entries.next_if(|(author, _)| *author == key).map(|(_, entry)| entry) {
                _ if open.late.contains(key) => {}
                Some(entry) if entry.is_settled() => {
                    here += 1;
                    ready = ready.max(entry.arrived.unwrap_or(turn));
                }
                None if open.is_excused(key) => {}
                _ => {
                    missing += 1;
                    let unknown =
                        || Some(self.own_slot_time.or(self.certified_slot_time)?.times(UNKNOWN_SPEED));
                    let steps = steps.or_else(unknown)?;
                    let since_turn = Span(steps.0 / allowance.turns);
                    ready = ready.max(open.opened + steps).max(turn + since_turn);
                }
            }
        }
        // No member is expected to have a faster link than this voter. One slow mirror can delay a push by `patience`.
        let pushes = Span(self.push_time.0.saturating_sub(patience(Span::ZERO).0));
        let own = Span(pushes.times(open.transfers + COPIES as u64).times(open.longest).0 / COPIES as u64);
        let latencies = Span(self.minimum.0 / 4);
        let delivered = ready + allowance.transfers.max(own) + latencies;
        (missing > 0 && here >= missing).then(|| delivered.max(turn + self.minimum))
    }

    /// When the grace window ends.
    fn grace_end(&self, slot: Slot, open: &OpenSlot) -> Option<Time> {
        let grace = self.graces.get(usize::from(slot.stream))?;
        // Use the median member's time. A slow voter's own time would make everyone wait for it after
        // all.
        let slot_time = self.certified_slot_time.or(self.own_slot_time);
        grace.end(
            &open.arrivals(),
            open.drawn.len(),
            slot_time.map(|time| time.times(u64::from(self.window))),
        )
    }

    /// The expected time from the slot's opening, including any remaining work on the previous slot.
    fn slot_time(&self, open: &OpenSlot) -> Option<Span> {
        let one = self.own_slot_time.or(self.certified_slot_time)? + self.exchange_time(open);
        Some(one.times(u64::from(self.window)))
    }

    /// The time until all peers hold all blobs: each sends its own to all others, no faster than to the
    /// first.
    fn exchange_time(&self, open: &OpenSlot) -> Span {
        Span(self.push_time.times(open.transfers.max(COPIES as u64)).times(open.longest).0 / COPIES as u64)
    }

    /// The time that the selected members still need when a slot's turn comes: the steps since the
    /// previous slot, and the exchange.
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

/// Every member's time for a slot, if rounds are set by time and a speed has been certified.
pub(super) fn timed_slot_time(Ground { charter, state, .. }: Ground<'_>) -> Option<Span> {
    let speeds = charter.features.timed_rounds.map(|_| Speeds::new(charter, &state.control, None))?;
    speeds.slot_time(speeds.round(charter, &state.control)?)
}

/// The median member's time for a slot, by its last certified speed.
pub(super) fn certified_slot_time(ground: Ground<'_>) -> Option<Span> {
    let speeds = ground.state.control.members.iter().map(|member| member.speed);
    let mut speeds: Vec<u32> = speeds.filter(|speed| *speed > 0).collect();
    let middle = speeds.len().checked_sub(1)? / 2;
    steps_time(ground, *speeds.select_nth_unstable(middle).1)
}

/// How long the steps of a slot take at a certified speed, which is in steps per 1000 seconds, or 0 if it is unknown.
fn steps_time(ground: Ground<'_>, speed: u32) -> Option<Span> {
    let steps =
        u64::from(ground.state.control.changed_periods().next().unwrap_or(ground.charter.steps_for(speed)));
    Span::seconds(1000).0.saturating_mul(steps).checked_div(u64::from(speed)).map(Span)
}
