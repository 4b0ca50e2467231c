//! Runs the batches of one-byte methods: one peer, the sequencer, lists the samples of each step, and
//! the others measure, send and follow.
//!
//! The reachable voters take turns as sequencer, one batch each. The sequencer lists a step once all
//! awaited members have sent their samples, or the first samples have waited long enough (`waits.rs`). It does not
//! wait for an omitted member again until that is in time for a step. If no list arrives, the batch ends early,
//! and the listed steps are signed and counted.
//!
//! Samples and lists are control-plane messages, which are not lost while a connection lasts.

pub(super) mod auditing;
mod following;
mod ordering;
mod waits;

use std::collections::BTreeMap;

pub use super::machines::batch;

use super::collect::Collect;
use super::collect::slots::Slots;
use super::context::Context;
use super::contribute::outgoing::{Ready, sign};
use super::contribute::training::Training;
use super::readiness::Readiness;
use crate::agreed::block::{Announcement, Payload, Slot};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::method::OneByte;
use auditing::{Doubts, begin_audits};
use batch::Batch;
use waits::{Arrival, MAX_SLOWDOWN, MIN_INTERVAL};

/// The largest number of lists in one answer.
const LISTS_PER_ANSWER: u32 = 64;
/// The shortest interval between two answers to one member.
const ANSWER_INTERVAL: Span = Span::millis(250);
/// Unlisted samples are resent after the recent step time, but no sooner than this.
const SEND_AGAIN: Span = Span::millis(500);
/// The longest interval at which unlisted samples are resent.
const SEND_AGAIN_MOST: Span = Span::seconds(5);
/// A batch ends if this peer waits for a list for this long, ...
const STALLED: Span = Span::seconds(10);
/// ... for this many recent step times, ...
const STALLED_STEPS: u64 = 8;
/// ... and for this many of its own, which is longer than the sequencer waits for a member.
const STALLED_OWN_STEPS: u64 = MAX_SLOWDOWN + 4;
/// Lists that come sooner after the one before were not waited for.
const BURST: Span = Span::millis(5);
/// This many consecutive steps without a finite loss stop training.
const UNSOUND: u32 = 3;

/// This peer's state for sequencing and following a batch.
#[derive(Debug, Default)]
pub(super) struct Stepping {
    /// How many sequencers were skipped in this batch because they sent no list.
    passed_over: usize,
    /// Samples that are not listed yet, by step and index among the selected members.
    waiting: BTreeMap<(u32, usize), (Vec<u8>, Arrival)>,
    /// When each member's latest samples arrived, by its index.
    heard: BTreeMap<usize, Time>,
    /// The members that were omitted from most steps of the last batch.
    slow: Vec<PeerKey>,
    /// When each member that asked for lists was last answered, by its index.
    answered: BTreeMap<usize, Time>,
    /// The peer that this sequencer asked for the lists that it lacks.
    asked: Option<PeerKey>,
    /// A bitmap of the members that were omitted from this sequencer's last list.
    left_out: u64,
    /// When own samples were sent last, and of which step.
    sent: Option<(u32, Time)>,
    /// When each list came.
    listed_at: Vec<Time>,
    /// Since when this peer can measure nothing before a list comes.
    waits: Option<Time>,
    /// Steps in a row in which a loss was not finite.
    unsound: u32,
    /// When this peer may make its next list.
    next_list: Option<Time>,
    opened: Time,
    /// Whether the session was paused, or waited for members, at the last block.
    was_held: bool,
    /// Since when this peer could measure its next step.
    measuring_since: Time,
    /// How long it took to measure its last one.
    own_time: Span,
    /// Whether it has warned that it is too slow.
    has_warned: bool,
    /// How long a step took lately.
    step_time: Option<Span>,
    /// The sequencer of the last list.
    lists_by: Option<PeerKey>,
    /// The members that failed audits.
    doubts: Doubts,
}

impl Stepping {
    /// Starts a new batch. A slow peer `is_busy` with a step of the last one.
    fn begin(&mut self, now: Time, is_busy: bool) {
        let Stepping { step_time, own_time, measuring_since, has_warned, unsound, doubts, .. } =
            std::mem::take(self);
        *self = Stepping { step_time, own_time, has_warned, unsound, doubts, ..Stepping::default() };
        (self.opened, self.measuring_since) = (now, if is_busy { measuring_since } else { now });
    }

    pub(super) fn holdings(&self, method: Option<&OneByte>, selected: usize, to: Tell<'_>) {
        self.doubts.holdings(to);
        report_size(to, "members notified of lists", self.answered.len(), selected);
        report_size(to, "members that sent samples", self.heard.len(), selected);
        report_size(to, "members that were too slow", self.slow.len(), OneByte::MAX_LISTED.into());
        let steps = method.map_or(0, |method| method.batch_steps as usize);
        report_size(to, "times of lists", self.listed_at.len(), steps);
        let ahead = |method: &OneByte| selected * (method.staleness + 1) as usize;
        let most = method.map_or(0, ahead);
        report_size(to, "samples that are not listed", self.waiting.len(), most);
    }

    /// A list of the step before the `next` came, or was made.
    fn listed(&mut self, now: Time, next: u32) {
        if next > 1
            && let Some(&last) = self.listed_at.last()
        {
            // Waiting for a missing list says nothing about the others' speed.
            let most = self.step_time.map_or(Span(u64::MAX), |time| time.times(2).max(MIN_INTERVAL));
            let took = now.since(last).min(most);
            if took < BURST {
                return self.next_step(now, next);
            }
            self.step_time = Some(self.step_time.map_or(took, |time| Span((time.0 * 7 + took.0) / 8)));
        }
        self.next_step(now, next);
    }

    fn next_step(&mut self, now: Time, next: u32) {
        self.listed_at.resize(next as usize, now);
        self.waiting.retain(|(step, _), _| *step >= next);
    }

    /// When the last list came, or else when the batch began.
    fn progress(&self) -> Time {
        self.listed_at.last().copied().unwrap_or(self.opened)
    }

    fn send_again(&self) -> Span {
        self.step_time.unwrap_or(self.own_time).clamp(SEND_AGAIN, SEND_AGAIN_MOST)
    }

    fn stalled_after(&self, cx: &Context) -> Span {
        let steps = self.step_time.unwrap_or_default().times(STALLED_STEPS);
        let most = Span(cx.charter.manifest.deadline.maximum.0 / 8 * 5);
        steps.max(self.own_time.times(STALLED_OWN_STEPS)).min(most).max(STALLED)
    }

    /// Begins the batch of the open slot, where the method has batches.
    pub(crate) fn begin_batch(
        &mut self,
        now: Time,
        cx: &mut Context,
        training: &mut Training,
        slots: &mut Slots,
    ) {
        let Some(method) = cx.charter.manifest.method.one_byte().cloned() else { return };
        let slot = Slot { stream: 0, ordinal: cx.state.control.closed[0] };
        let (selected, is_held) =
            (cx.ground().drawn(slot.ordinal), !cx.charter.has_open_slots(&cx.state.control));
        let was_held = std::mem::replace(&mut self.was_held, is_held);
        match training.batch_mut().filter(|batch| batch.slot == slot) {
            Some(batch) if batch.listed() == 0 && (was_held || batch.drawn() != selected) => {}
            // A member left, so a peer that comes back now would read the lists' indices differently.
            Some(batch) if batch.drawn() != selected => return batch.end(),
            Some(_) => return,
            None => self.note_unfinished(now, cx, training.batch(), slots),
        }
        let slow = training.batch().map(Batch::mostly_omitted).unwrap_or_default();
        let is_slow = slow.contains(&cx.me) && training.halted().is_none();
        if is_slow {
            self.warn_if_slow(cx);
        }
        let opening = cx.charter.opening(&cx.state, slot, selected.len());
        let audits = begin_audits(cx, slot, &method);
        let batch = Batch::new(slot, opening, method, selected, cx.me, audits);
        training.begin_batch(batch);
        self.begin(now, is_slow);
        (self.slow, self.was_held) = (slow, is_held);
        self.dispute_distrusted(slots, slot);
    }

    /// Handles a new list. Voters learn from it whose contributions to expect, and when.
    fn note_list(&mut self, now: Time, cx: &Context, training: &mut Training, slots: &mut Slots) {
        let Some(batch) = training.batch_mut() else { return };
        self.listed(now, batch.listed());
        if cx.charter.features.flexible_steps && is_last_step(cx, batch) {
            batch.cut_short();
        }
        if self.waits.is_some() {
            self.measuring_since = now;
        }
        self.waits = batch.due().is_none().then_some(now);
        if let Some(step) = self.step_time {
            let steps = cx.charter.manifest.method.period();
            let rest = step.times(steps.saturating_sub(batch.listed()).into());
            slots.set_own_slot_time(step.times(steps.into()).max(now.since(self.opened) + rest));
        }
        let (ever, latest) = batch.attendance();
        for (position, key) in batch.drawn().iter().enumerate() {
            let is_active = latest >> position & 1 == 1 && (*key == cx.me || cx.connected.contains(key));
            if is_active || ever >> position & 1 == 0 {
                slots.set_awaited(batch.slot, *key, is_active);
            }
        }
    }

    /// The last batch's slot closed before it was over: it takes longer than that.
    fn note_unfinished(&self, now: Time, cx: &Context, open_batch: Option<&Batch>, slots: &mut Slots) {
        let Some(batch) = open_batch.filter(|batch| !batch.is_over()) else { return };
        let steps = u64::from(cx.charter.manifest.method.period());
        let took = now.since(self.opened).times(steps);
        let span = match batch.listed() {
            0 => now.since(self.opened).times(2),
            listed => Span(took.0 / u64::from(listed)),
        };
        slots.set_own_slot_time(span);
    }

    /// A peer connected. If it is the sequencer, it may have missed this peer's samples. It sends its own again, unless it has
    /// lost them in a restart.
    pub(crate) fn sends_again(&mut self, cx: &Context, open_batch: Option<&Batch>, peer: &PeerKey) {
        let orders = open_batch.is_some_and(|batch| self.sequencer(cx, batch) == Some(*peer));
        self.sent.take_if(|_| orders);
        let position = open_batch.and_then(|batch| batch.drawn().binary_search(peer).ok());
        self.waiting.retain(|(_, of), _| Some(*of) != position);
    }

    /// The batch's sequencer, as far as this peer knows.
    fn sequencer(&self, cx: &Context, batch: &Batch) -> Option<PeerKey> {
        let voters = cx.voters();
        let first = batch.slot.ordinal as usize % voters.len().max(1);
        let turns = voters.iter().cycle().skip(first).take(voters.len());
        let in_reach = turns.filter(|key| **key == cx.me || cx.connected.contains(key));
        let in_reach: Vec<PeerKey> = in_reach.copied().collect();
        in_reach.get(self.passed_over % in_reach.len().max(1)).copied()
    }

    /// Whether this peer is the sequencer: it is its turn, or it does not contribute itself, no list is
    /// arriving, and a member asks it to.
    fn orders(&self, now: Time, cx: &Context, batch: &Batch) -> bool {
        let apart = batch.drawn().binary_search(&cx.me).is_err();
        let asked = apart && now >= self.progress() + self.stalled_after(cx);
        cx.is_voter() && (asked || self.sequencer(cx, batch) == Some(cx.me))
    }

    /// Everything about the batch that has become possible, or due.
    pub(crate) fn make_progress(
        &mut self,
        now: Time,
        cx: &mut Context,
        training: &mut Training,
        slots: &mut Slots,
    ) {
        while let Some(batch) = training.batch() {
            if self.orders(now, cx, batch)
                && !batch.is_full()
                && self.is_step_ready(now, cx, batch)
                && slots.is_open(batch.slot)
            {
                self.list_step(now, cx, training, slots);
            } else {
                break;
            }
        }
        self.end_in_time(now, cx, training);
        self.end_stalled(now, cx, training);
        self.send_samples(now, cx, training.batch());
    }

    /// Ends the batch early, with the steps done so far, because work that is unsigned when the slot
    /// closes is lost.
    fn end_in_time(&self, now: Time, cx: &Context, training: &mut Training) {
        if self.last_call(cx, training.batch()).is_some_and(|at| now >= at) {
            training.batch_mut().into_iter().for_each(Batch::end);
        }
    }

    /// A quarter before the latest deadline that a slot may have.
    fn last_call(&self, cx: &Context, open_batch: Option<&Batch>) -> Option<Time> {
        open_batch.filter(|batch| !batch.is_over() && batch.listed() > 0)?;
        let longest = cx.charter.manifest.deadline.maximum;
        Some(self.opened + Span(longest.0 - longest.0 / 4))
    }

    /// No list is arriving: the listed steps are signed, or another peer becomes the sequencer.
    fn end_stalled(&mut self, now: Time, cx: &Context, training: &mut Training) {
        let Some(at) = self.stall(cx, training.batch()) else { return };
        if now < at {
            return;
        }
        let Some(batch) = training.batch_mut() else { return };
        if batch.log().is_empty() {
            self.passed_over = self.passed_over.saturating_add(1);
            self.sent = None;
        } else {
            batch.end();
        }
        self.waits = Some(now);
    }

    /// When the batch is held to be stalled, if this peer waits for a list.
    fn stall(&self, cx: &Context, open_batch: Option<&Batch>) -> Option<Time> {
        let batch = open_batch.filter(|batch| !batch.is_over())?;
        batch.drawn().binary_search(&cx.me).ok()?;
        Some(self.waits? + self.stalled_after(cx))
    }

    /// When something about the batch is due.
    pub(super) fn timeouts(
        &self,
        cx: &Context,
        open_batch: Option<&Batch>,
    ) -> impl Iterator<Item = Time> + use<> {
        let batch = open_batch.filter(|batch| !batch.is_full());
        let timeout = batch.and_then(|batch| self.waits_until(cx, batch));
        let unlisted = batch.is_some_and(|batch| batch.unlisted().next().is_some());
        let again = self.sent.filter(|_| unlisted).map(|(_, at)| at + self.send_again());
        let next = self.next_list.filter(|_| batch.is_some());
        timeout
            .into_iter()
            .chain(next)
            .chain(again)
            .chain(self.stall(cx, open_batch))
            .chain(self.last_call(cx, open_batch))
    }

    /// How long this peer's batch took so far, and how many steps it has.
    fn batch_took(&self, now: Time, open_batch: Option<&Batch>) -> Option<(u32, Span)> {
        let listed = open_batch?.listed();
        (listed > 0).then(|| (listed, now.since(self.opened)))
    }

    /// The batch of steps is over: what this peer sent of it is signed. The others have it from the lists.
    pub(crate) fn contribute_batch(
        &self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        training: &mut Training,
        collect: &mut Collect,
    ) -> Option<Ready> {
        let slot = training.batch()?.slot;
        if !collect.slots.is_open(slot) || !readiness.may_announce(slot) {
            return None;
        }
        if let Some((steps, span)) = self.batch_took(now, training.batch()) {
            training.batch_took(steps, span);
            training.slot_time().into_iter().for_each(|span| collect.slots.set_own_slot_time(span));
        }
        let (slot, bytes, work) = training.batch_contribution()?;
        let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
        collect.store(cx, root, bytes);
        training.announced(slot, work.clone());
        let (base, payload) = (cx.ground().base(slot), Payload::Blob { root, length });
        Some(sign(cx, Announcement { slot, base, payload, work }, Vec::new()))
    }
}

/// Whether further steps would be in vain: the session has all its tokens, or too few members are left to move the parameters.
fn is_last_step(cx: &Context, batch: &Batch) -> bool {
    let steps = if cx.charter.counts_rounds() { batch.listed().into() } else { batch.member_steps() };
    let tokens = batch.opening.counted.saturating_add(steps.saturating_mul(batch.opening.tokens));
    let (_, latest) = batch.attendance();
    cx.charter.stop_at(&cx.state.control).is_some_and(|end| tokens >= end)
        || (latest.count_ones() as usize) < cx.charter.step_rule().quorum(batch.drawn().len())
}
