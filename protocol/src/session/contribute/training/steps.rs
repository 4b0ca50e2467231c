//! The schedule by steps, for Streaming DiLoCo, SparseLoCo, TernLoCo and EF21.
//!
//! A peer sends each fragment every H steps, and the fragments' turns are spread over that period. Once the certificate has
//! arrived, and at least `tau` steps after sending, it merges the new outer parameters into theta. If the slot closed without its
//! update, theta is rebased and the work goes into the next one. While a certificate is late, the peer trains on up to its overrun.
//!
//! The streams' slots have the same order on all peers, and a peer contributes to earlier open slots
//! before it waits for a certificate. Otherwise peers that are out of phase would deadlock.

use super::Next;
use super::shared::{Change, InFlight, Shared};
use crate::agreed::block::Slot;
use crate::agreed::schedule::StepSettings;
use crate::agreed::state::{Array, State};
use crate::session::event::Waiting;
use crate::session::machines::worker::Work;

#[derive(Debug)]
pub(super) struct Steps {
    pub settings: StepSettings,
    /// The fewest steps observed from a contribution to its certificate: the length of an exchange
    /// without stragglers.
    shortest_wait: Option<u64>,
}

/// How far a peer may train ahead of its certificates.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Ahead {
    NoStep,
    UpToOverrun,
    Unlimited,
}

impl Steps {
    pub(super) fn new(settings: StepSettings) -> Steps {
        Steps { settings, shortest_wait: None }
    }

    pub(super) fn next(&self, shared: &mut Shared, state: &State, ahead: Ahead) -> Next {
        if shared.reset {
            return Next::Work(shared.reset_to(state));
        }
        if let Some(work) = self.due_change(shared) {
            return Next::Work(work);
        }
        if let Some(waiting) = shared.why_wait() {
            return Next::Wait(waiting);
        }
        let limit = self.overrun_limit(shared, ahead);
        let waiting = match due_stream(shared, state) {
            Some(due) if let Some(slot) = open_slot(shared, due, state) => return shared.encode(slot, state),
            _ if ahead == Ahead::NoStep => return Next::Wait(Waiting::Certificate),
            due if (due.is_none() || self.settings.trains_on) && shared.step < limit => {
                match self.train(shared, limit, state) {
                    Some(work) => return Next::Work(work),
                    None => Waiting::Turn,
                }
            }
            _ => Waiting::Certificate,
        };
        match owed_stream(shared, state, waiting) {
            Some(owed) if shared.has_update(owed) => {
                shared.bring_forward(owed, shared.step);
                self.next(shared, state, ahead)
            }
            // Its update needs more rows, and the others would wait for it until the deadline.
            Some(_) => self.train(shared, shared.step + 1, state).map_or(Next::Wait(waiting), Next::Work),
            None => Next::Wait(waiting),
        }
    }

    fn due_change(&self, shared: &mut Shared) -> Option<Work> {
        let fragment = shared.streams.iter().position(|stream| match stream.changes.front() {
            // A contribution that is due needs theta merged, however early.
            Some(Change::Merge(merge)) => stream.due.min(merge.sent_at + self.settings.tau) <= shared.step,
            change => change.is_some(),
        })?;
        shared.take_change(fragment)
    }

    /// The next inner steps, up to local step `limit` or the next merge.
    fn train(&self, shared: &mut Shared, limit: u64, state: &State) -> Option<Work> {
        let merges = shared.streams.iter().filter_map(|stream| match stream.changes.front()? {
            Change::Merge(merge) => Some(merge.sent_at + self.settings.tau),
            Change::Immediate(_) => None,
        });
        shared.train(merges.fold(limit, u64::min), state)
    }

    /// The local step at which training waits for a certificate.
    fn overrun_limit(&self, shared: &Shared, ahead: Ahead) -> u64 {
        let slack = match self.settings.overrun {
            // Steps that are taken while a certificate is late depend on timing.
            _ if shared.charter.manifest.repeatable && shared.contributors == 1 => 0,
            Some(overrun) if ahead != Ahead::Unlimited => {
                let original = shared.charter.manifest.method.period();
                let period = shared.certified.period.unwrap_or(original);
                self.settings.tau + overrun * u64::from(period) / u64::from(original.max(1))
            }
            _ => return u64::MAX,
        };
        let flights = shared.streams.iter().flat_map(|stream| &stream.in_flight).map(|flight| flight.at);
        let encodings = shared.streams.iter().flat_map(|stream| &stream.encoding).map(|encoding| encoding.at);
        flights.chain(encodings).min().map_or(u64::MAX, |at| at + slack)
    }

    /// Adopts the state after a block, which has `closed` these slots with or without this peer.
    pub(super) fn apply(&mut self, shared: &mut Shared, state: &State, closed: &[(Slot, bool)]) {
        for &(slot, counted) in closed {
            let index = usize::from(slot.stream);
            match (counted, shared.close(slot)) {
                (true, Some(flight)) if !flight.restored => {
                    let (stream, outer) = (&mut shared.streams[index], state.outer(index).clone());
                    stream.base = outer.clone();
                    let merge = Merge { outer, sent_at: flight.at, steps: flight.work.steps };
                    stream.changes.push_back(Change::Merge(merge));
                    let at = self.follow_certificate(shared, index, &flight);
                    shared.fall_into_step(slot, at, &state.control.closed);
                }
                // This engine did not make the update or does not remember it, so its residual is unknown.
                (true, _) => {
                    shared.forget = true;
                    shared.start_over(state);
                }
                // The update may have been unmasked in a sum that this peer never saw. If it entered a second sum, the
                // difference between the two could isolate one site's update.
                (false, Some(_)) if shared.charter.is_masked() => shared.start_over(state),
                (false, _) if self.settings.stays_at_outer => shared.start_over(state),
                (false, flight) => {
                    if let Some(flight) = flight.filter(|flight| !flight.restored) {
                        shared.take_back(index, &flight);
                    }
                    shared.rebase(index, state.outer(index));
                }
            }
        }
        if !shared.adopt_keeping_work(&state.control) {
            shared.start_over(state);
        }
        shared.keep_up(&state.control, closed);
    }

    /// If peers keep training during an exchange, the next period starts at the step where a
    /// contribution would have been just in time for this certificate. Otherwise one late peer would
    /// leave all others permanently a period ahead of their certificates. Returns that step.
    fn follow_certificate(&mut self, shared: &mut Shared, index: usize, flight: &InFlight) -> u64 {
        if !self.settings.trains_on || shared.finish_at.is_some() {
            return flight.at;
        }
        let (period, waited) = (shared.period(), shared.step.saturating_sub(flight.at));
        let exchange = self.shortest_wait.unwrap_or(0).min(waited);
        // One that was brought forward waited for more than an exchange.
        if flight.work.steps >= period {
            self.shortest_wait = Some(self.shortest_wait.unwrap_or(waited).min(waited));
        }
        shared.streams[index].due = shared.step - exchange + u64::from(period);
        shared.step - exchange
    }

    /// This peer is selected again after a pause. The work left from its last turn counts towards the
    /// period; otherwise it would be early by that much, and the surplus would grow each time.
    pub(super) fn begin_turn(&self, shared: &mut Shared) {
        if self.settings.trains_on && shared.finish_at.is_none() {
            shared.adrift = false;
            shared.restart_period();
        }
    }
}

/// A stream's open slot, if this peer can contribute to it.
pub(super) fn open_slot(shared: &Shared, index: usize, state: &State) -> Option<Slot> {
    let slot = Slot { stream: index as u16, ordinal: state.control.closed[index] };
    shared.may_contribute(slot).then_some(slot)
}

/// The due stream whose slot comes first, preferring one that can take a contribution. None goes before an earlier one that still
/// lacks a site's minimum of rows, or the site would stay out of phase.
fn due_stream(shared: &Shared, state: &State) -> Option<usize> {
    let open_turn = |index: usize| turn(shared, index, state.control.closed[index]);
    let lacks_rows = |index: &usize| {
        shared.streams[*index].steps > 0
            && !shared.has_update(*index)
            && open_slot(shared, *index, state).is_some()
    };
    let last = (0..shared.streams.len()).filter(lacks_rows).map(open_turn).min().unwrap_or(u64::MAX);
    let is_due = |index: &usize| {
        let (stream, ordinal) = (&shared.streams[*index], state.control.closed[*index]);
        let is_for_others =
            state.control.has_draw(ordinal) && !shared.drawn.contains(&ordinal) && !stream.has_sent(ordinal);
        stream.due <= shared.step && shared.has_update(*index) && stream.encoding.is_none() && !is_for_others
    };
    let first = |index: &usize| (open_slot(shared, *index, state).is_none(), open_turn(*index));
    (0..shared.streams.len()).filter(is_due).filter(|index| open_turn(*index) <= last).min_by_key(first)
}

/// A stream that other peers may be waiting for while this peer waits: one whose slot comes before
/// the slot that blocks this peer, or any if it has no samples left.
///
/// Peers can be out of phase after a restart or a missed slot. Those waiting for the first of two
/// slots and those waiting for the second would then block each other until the deadline, and again
/// at the following slots.
fn owed_stream(shared: &Shared, state: &State, waiting: Waiting) -> Option<usize> {
    let streams = shared.streams.iter().enumerate();
    let flights = streams.flat_map(|(index, s)| s.in_flight.iter().map(move |flight| (index, flight)));
    let last = match waiting {
        Waiting::Turn => u64::MAX,
        _ => flights.map(|(index, flight)| turn(shared, index, flight.ordinal)).max()?,
    };
    let open_turn = |index: &usize| turn(shared, *index, state.control.closed[*index]);
    let is_owed = |index: &usize| {
        open_turn(index) < last
            && shared.streams[*index].steps > 0
            && open_slot(shared, *index, state).is_some()
    };
    (0..shared.streams.len()).filter(is_owed).min_by_key(open_turn)
}

/// Where a stream's slot stands in the order that is the same for all peers.
fn turn(shared: &Shared, index: usize, ordinal: u32) -> u64 {
    shared.charter.manifest.method.schedule().due(index as u16, ordinal)
}

/// The outer parameters that a counted update has led to.
#[derive(Debug, Clone)]
pub(super) struct Merge {
    outer: Array,
    /// The local step at which the update was taken, and its number of steps.
    sent_at: u64,
    steps: u32,
}

impl Merge {
    /// The command for this merge at the present step.
    pub(super) fn command(self, shared: &mut Shared, fragment: usize) -> Work {
        shared.engine.follows = false;
        let manifest = &shared.charter.manifest;
        let (alpha, lookahead) = match manifest.statistics_fragment() {
            // Statistics are replaced by their mean, unless that would then be sent in the place of this peer's own.
            Some((own, _)) if own == fragment => {
                (f32::from(shared.streams[fragment].due <= shared.step), 0.0)
            }
            _ => (manifest.method.alpha(), self.lookahead(shared).unwrap_or(0.0)),
        };
        Work::Merge { fragment, outer: self.outer, alpha, lookahead }
    }

    /// The outer steps by which theta runs ahead afterwards. The outer parameters are as old as the exchange was long, and half a
    /// round more on average. With few members, the own steps make up for much of that.
    fn lookahead(&self, shared: &Shared) -> Option<f32> {
        let delay = (shared.step.saturating_sub(self.sent_at) as f32 / self.steps.max(1) as f32).min(1.0);
        let members = shared.speeds.effective_members().min(shared.contributors as f32);
        Some(shared.charter.manifest.lookahead()? * (delay + 0.5) * (1.0 - 1.0 / members.sqrt()))
    }
}
