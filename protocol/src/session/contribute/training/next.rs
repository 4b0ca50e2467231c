//! Chooses the engine's next command: a change of theta, an encoding, training steps, or a reason to
//! wait.
//!
//! The streams' slots have the same order on all peers, and a peer contributes to earlier open slots
//! before it waits for a certificate. Otherwise peers that are out of phase would deadlock.

use super::{Change, Training};
use crate::agreed::block::Slot;
use crate::agreed::membership::{Lease, positions};
use crate::agreed::state::State;
use crate::basics::identity::Hash;
use crate::basics::time::Span;
use crate::session::event::Waiting;
use crate::session::machines::batch::Batch;
use crate::session::machines::worker::{FAST_SLOT, Samples, Work};

/// One command trains for about this long, so that a certificate is merged soon after it arrives.
const CHUNK: Span = Span::millis(100);

/// The largest factor by which unexpected members raise the learning rates, unless the manifest has another.
const MAX_RETUNING: f32 = 2.0;

/// What the engine should do next.
#[derive(Debug)]
pub enum Next {
    /// Run this command.
    Work(Work),
    /// The batch of steps is over: nothing has to be computed for the contribution to its slot.
    Contribute(Slot),
    /// Nothing, because of this.
    Wait(Waiting),
}

impl Training {
    /// The pending changes that theta needs before a final checkpoint, even if they are not due yet.
    pub fn settle(&mut self, state: &State) -> Option<Work> {
        if self.reset {
            return Some(self.reset_to(state));
        }
        self.begin_rounds(state);
        let changes = self.streams.iter_mut().enumerate();
        let mut changes = changes.filter_map(|(fragment, s)| Some((fragment, s.changes.pop_front()?)));
        let (fragment, change) = changes.next()?;
        Some(self.carry_out(fragment, change))
    }

    /// What the engine should do now; nothing else is in progress.
    pub fn next(&mut self, state: &State) -> Next {
        if self.has_assignments() {
            return self.next_assigned(state);
        }
        if self.reset {
            return Next::Work(self.reset_to(state));
        }
        if self.has_batches() {
            return self.next_in_batch(state);
        }
        self.begin_rounds(state);
        if let Some(work) = self.due_change() {
            return Next::Work(work);
        }
        if let Some(waiting) = self.why_wait() {
            return Next::Wait(waiting);
        }
        let limit = self.overrun_limit(state);
        let waiting = match self.due_stream(state) {
            Some(due) if let Some(slot) = self.open_slot(due, state) => return self.contribute(slot, state),
            _ if self.clock.holds => return Next::Wait(Waiting::Certificate),
            due if (due.is_none() || self.trains_on()) && self.step < limit => match self.train(limit, state)
            {
                Some(work) => return Next::Work(work),
                None => Waiting::Turn,
            },
            _ => Waiting::Certificate,
        };
        match self.owed_stream(state, waiting) {
            Some(owed) if self.has_update(owed) => {
                self.bring_forward(owed, self.step);
                self.next(state)
            }
            // Its update needs more rows, and the others would wait for it until the deadline.
            Some(_) => self.train(self.step + 1, state).map_or(Next::Wait(waiting), Next::Work),
            None => Next::Wait(waiting),
        }
    }

    /// Moves a stream's next contribution forward to `step`, if it was due later.
    pub(super) fn bring_forward(&mut self, index: usize, step: u64) {
        let due = self.streams[index].due;
        self.streams[index].due = due.min(step);
        if index == 0 && self.finish_at == Some(due) {
            // That contribution was to be the last.
            self.finish_at = Some(due.min(step));
        }
    }

    /// The newest outer parameters: whatever waited for a fragment is in them.
    pub(super) fn reset_to(&mut self, state: &State) -> Work {
        (self.reset, self.given, self.follows) = (false, 0, false);
        self.batch.iter_mut().for_each(Batch::was_reset);
        self.streams.iter_mut().for_each(|stream| stream.changes.clear());
        Work::Reset { outer: state.arrays[0].clone(), forget: std::mem::take(&mut self.forget) }
    }

    fn due_change(&mut self) -> Option<Work> {
        for (fragment, stream) in self.streams.iter_mut().enumerate() {
            let ready = match stream.changes.front() {
                // A contribution that is due needs theta merged, however early.
                Some(Change::Merge { not_before, .. }) => *not_before <= self.step || stream.due <= self.step,
                Some(Change::Rebase { .. } | Change::Begin { .. } | Change::PutBack { .. }) => true,
                None => false,
            };
            if ready && let Some(change) = stream.changes.pop_front() {
                return Some(self.carry_out(fragment, change));
            }
        }
        None
    }

    fn carry_out(&mut self, fragment: usize, change: Change) -> Work {
        match change {
            Change::Merge { outer, sent, .. } => {
                self.follows = false;
                let alpha = match self.charter.manifest.statistics_fragment() {
                    // Statistics are replaced by their mean, unless that would then be sent in the place of this peer's own.
                    Some((own, _)) if own == fragment => {
                        f32::from(u8::from(self.streams[fragment].due <= self.step))
                    }
                    _ => self.lookahead(sent).unwrap_or_else(|| self.charter.manifest.method.alpha()),
                };
                Work::Merge { fragment, outer, alpha }
            }
            Change::Rebase { base, now } => Work::Rebase { fragment, base, now },
            Change::Begin { outer } => Work::Begin { fragment, outer },
            Change::PutBack { slot } => Work::PutBack { slot },
        }
    }

    /// The outer steps by which theta runs ahead after the merge of this many `steps`, which were sent `at` a local step. The outer
    /// parameters are as old as the exchange was long, and half a round more on average. With few members, the own steps make up for
    /// much of that.
    fn lookahead(&self, (at, steps): (u64, u32)) -> Option<f32> {
        let delay = (self.step.saturating_sub(at) as f32 / steps.max(1) as f32).min(1.0);
        let members = self.speeds.effective_members().min(self.contributors as f32);
        Some(self.charter.manifest.lookahead()? * (delay + 0.5) * (1.0 - 1.0 / members.sqrt()))
    }

    /// Why training is halted, if it stopped itself or the user paused it.
    pub(in crate::session) fn halted(&self) -> Option<Waiting> {
        self.stopped.or(self.paused.then_some(Waiting::Paused))
    }

    /// Why this peer takes no steps, whatever the state of its slots.
    pub(in crate::session) fn why_wait(&self) -> Option<Waiting> {
        if let Some(why) = self.halted() {
            return Some(why);
        }
        (!self.member || self.drawn.is_empty() || self.is_past_finish()).then_some(Waiting::Turn)
    }

    /// The local step at which training waits for a certificate.
    fn overrun_limit(&self, state: &State) -> u64 {
        if self.has_rounds() {
            // The next slot's parameters come with the certificate.
            let open = (0..self.streams.len()).any(|index| self.open_slot(index, state).is_some());
            return if open { u64::MAX } else { self.step };
        }
        let method = &self.charter.manifest.method;
        // Steps that are taken while a certificate is late depend on timing.
        let waits = self.charter.features.repeatable && self.contributors == 1;
        if !waits && (self.round.is_some() || self.charter.features.growing_leases && self.trains_on()) {
            return u64::MAX;
        }
        let (period, original) = (self.settings.period.unwrap_or(method.period()), method.period().max(1));
        let overrun = u64::from(method.overrun_steps()) * u64::from(period) / u64::from(original);
        let slack = if waits { 0 } else { u64::from(method.tau()) + overrun };
        let in_flight = self.streams.iter().flat_map(|stream| &stream.in_flight);
        let encodings = self.streams.iter().flat_map(|stream| &stream.encoding).map(|encoding| encoding.at);
        in_flight.map(|flight| flight.at).chain(encodings).min().map_or(u64::MAX, |at| at + slack)
    }

    /// Whether a stream has steps that may leave. An update that was not counted may be repeated, but a few more steps in it would show
    /// in the difference.
    fn has_update(&self, index: usize) -> bool {
        let stream = &self.streams[index];
        let new = self.step.saturating_sub(stream.encoded_at).min(stream.steps.into());
        stream.steps > 0 && (new == 0 || new * self.samples_per_step() >= self.least_samples)
    }

    /// The due stream whose slot comes first, preferring one that can take a contribution.
    fn due_stream(&self, state: &State) -> Option<usize> {
        let is_due = |index: &usize| {
            let stream = &self.streams[*index];
            stream.due <= self.step
                && self.has_update(*index)
                && stream.encoding.is_none()
                && !self.is_unselected(*index, state)
        };
        let first = |index: &usize| (self.open_slot(*index, state).is_none(), self.turn(*index, state));
        (0..self.streams.len()).filter(is_due).min_by_key(first)
    }

    /// A stream that other peers may be waiting for while this peer waits: one whose slot comes before
    /// the slot that blocks this peer, or any if it has no samples left.
    ///
    /// Peers can be out of phase after a restart or a missed slot. Those waiting for the first of two
    /// slots and those waiting for the second would then block each other until the deadline, and again
    /// at the following slots.
    fn owed_stream(&self, state: &State, waiting: Waiting) -> Option<usize> {
        let schedule = self.charter.manifest.method.schedule();
        let streams = self.streams.iter().enumerate();
        let flights = streams.flat_map(|(index, s)| s.in_flight.iter().map(move |flight| (index, flight)));
        let last = match waiting {
            Waiting::Turn => u64::MAX,
            _ => flights.map(|(index, flight)| schedule.due(index as u16, flight.ordinal)).max()?,
        };
        let owed = |index: &usize| {
            let open = self.open_slot(*index, state).is_some();
            self.turn(*index, state) < last && self.streams[*index].steps > 0 && open
        };
        (0..self.streams.len()).filter(owed).min_by_key(|index| self.turn(*index, state))
    }

    /// Where a stream's open slot stands in the order that is the same for all peers.
    fn turn(&self, index: usize, state: &State) -> u64 {
        self.charter.manifest.method.schedule().due(index as u16, state.control.closed[index])
    }

    /// All earlier changes of theta have been applied; `due_change` ensures that.
    pub(super) fn contribute(&self, slot: Slot, state: &State) -> Next {
        let outer = self.streams[usize::from(slot.stream)].base.clone();
        let estimate = state.estimates.get(&self.me).cloned();
        let is_fast = self.charter.features.fast_rounds.map(|_| state.control.is_fast_slot(slot.stream));
        let noise = is_fast.map_or_else(
            || self.noise(slot),
            |is_fast| self.noise(slot) & !FAST_SLOT | if is_fast { FAST_SLOT } else { 0 },
        );
        Next::Work(Work::Encode { slot, outer, estimate, noise })
    }

    /// The seed of the encoding's randomness: fixed for this peer and slot, and different for every
    /// peer.
    fn noise(&self, slot: Slot) -> u64 {
        let mut place = self.me.0.to_vec();
        place.extend_from_slice(&slot.stream.to_le_bytes());
        place.extend_from_slice(&slot.ordinal.to_le_bytes());
        Hash::of(&place).0.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }

    /// The next inner steps, up to local step `limit`; `None` if the leases are used up.
    pub(super) fn train(&mut self, limit: u64, state: &State) -> Option<Work> {
        let factor = self.settings.rate_factor * self.crowd_factor();
        if std::mem::replace(&mut self.rate_factor, factor) != factor {
            return Some(Work::ScaleRates(factor));
        }
        let rates = self.charter.manifest.combine.follows().filter(|rates| rates.concerns_members());
        if rates.is_some() && !std::mem::replace(&mut self.follows, true) {
            return Some(Work::Follow { rounds: state.arrays[1].clone() });
        }
        let next_due = self.streams.iter().map(|stream| stream.due).filter(|due| *due > self.step).min();
        let merges = self.streams.iter().filter_map(|stream| match stream.changes.front() {
            Some(Change::Merge { not_before, .. }) => Some(*not_before),
            _ => None,
        });
        let limit = merges.chain(next_due).min().unwrap_or(u64::MAX).min(limit);
        let chunk = match self.step_time {
            0 => 1,
            micros => (CHUNK.0 / micros).clamp(1, 1024),
        };
        let steps = chunk.min(limit.saturating_sub(self.step)).min(self.steps_to_end()) as u32;
        let samples = match self.charter.manifest.data.is_private() {
            true => Samples::Own,
            false => Samples::Leased(self.leased_samples(steps)?),
        };
        let steps = match &samples {
            Samples::Own => steps,
            Samples::Leased(samples) => (samples.len() as u64 / self.samples_per_step()) as u32,
        };
        let progress = (0..steps).map(|ahead| self.progress(ahead)).collect();
        Some(Work::Train { samples, progress })
    }

    /// The factor by which the learning rates follow the members and their speeds.
    fn crowd_factor(&self) -> f32 {
        let features = &self.charter.features;
        let all = self.contributors as f32;
        let [members, effective] = match features.growing_leases {
            true => {
                // No speed that others claim can raise the rates above those of as many equal members.
                let members = self.speeds.members_for(u64::from(self.speed()) * self.batches_per_step());
                [members, self.speeds.effective_members()].map(|count| count.min(all))
            }
            false => [all; 2],
        };
        // The best rate falls with the root of the steps that one member takes in the whole session.
        let manifest = &self.charter.manifest;
        let limit = manifest.max_retuning();
        let retuning = features
            .tuned_for
            .map_or(1.0, |planned| (members / f32::from(planned)).sqrt().min(limit.unwrap_or(MAX_RETUNING)));
        // Without that limit the factor starts from one over the members, which suits only a schedule that warms up.
        let start = if limit.is_some() { 1.0 } else { 1.0 / members.max(1.0) };
        let warming = manifest.warming_up(self.counted_tokens);
        let retuning = warming.map_or(retuning, |share| start + share * share * (retuning - start));
        retuning * effective.min(features.rate_scaling.map_or(1.0, f32::from))
    }

    /// The steps after which this peer alone would complete the session. A script's scheduler may fail beyond them.
    fn steps_to_end(&self) -> u64 {
        let done = self.counted_tokens + self.streams[0].uncounted_tokens();
        let end = self.settings.end.filter(|_| self.charter.manifest.model.is_external());
        let end = end.filter(|_| !self.charter.manifest.data.is_private());
        end.map_or(u64::MAX, |end| end.saturating_sub(done).div_ceil(self.tokens_per_step()))
    }

    /// Samples for up to `steps` steps from the unused part of the leases; at least one step's.
    fn leased_samples(&mut self, steps: u32) -> Option<Vec<u64>> {
        let batch = self.samples_per_step();
        let flights = &self.streams[0].in_flight;
        let free = |leases: &[Lease]| {
            let unused = positions(leases).without(&self.used);
            flights.iter().fold(unused, |unused, flight| unused.without(&flight.work.samples))
        };
        // Prefer samples whose lease lasts until the slot closes. With others the work would be void.
        let next = flights.back().map_or(0, |flight| flight.ordinal + 1).max(self.closed);
        // A slow member's step spans several slots. Its lease must outlast that step, and the wait until it is counted.
        let (max_lag, spanned) =
            (self.charter.manifest.max_lag, self.chosen_at.map_or(0, |at| self.closed.saturating_sub(at)));
        let next =
            next.saturating_add(if spanned > 2 { spanned.saturating_mul(2).min(max_lag / 2) } else { 0 });
        let lasts = |lease: &&Lease| lease.granted.saturating_add(max_lag) > next;
        let lasting: Vec<Lease> = self.leases.iter().filter(lasts).copied().collect();
        let unused = Some(free(&lasting)).filter(|unused| unused.len() >= batch);
        let unused = unused.unwrap_or_else(|| free(&self.leases));
        let whole = (unused.len() / batch * batch).min(u64::from(steps) * batch);
        (self.in_use, self.chosen_at) = (unused.first(whole), Some(self.closed));
        (whole > 0).then(|| self.in_use.iter().collect())
    }

    /// The fraction of the token budget used: the counted tokens, plus this peer's tokens since then
    /// and those that the others have probably trained meanwhile.
    fn progress(&self, ahead: u32) -> f32 {
        let per_step = self.tokens_per_step();
        let own = self.streams[0].uncounted_tokens() + u64::from(ahead) * per_step;
        let others = if self.charter.counts_rounds() { 0 } else { u64::from(self.contributors) - 1 };
        let since = match u64::from(self.speed()) * self.batches_per_step() {
            speed @ 1.. if others > 0 && self.charter.features.growing_leases => {
                // The counted tokens include what the others trained in the slots that this peer has missed.
                (own as f64 * self.speeds.total as f64 / speed as f64 / (f64::from(self.missed) + 1.0)) as u64
            }
            _ => own + own / self.batches_per_step() * others,
        };
        let tokens = self.counted_tokens.saturating_add(since);
        (tokens as f64 / self.settings.schedule_tokens as f64).min(1.0) as f32
    }
}
