//! Accounts for this peer's work: steps taken, work claimed and announced, and what each block counted.

use super::{Change, InFlight, Settings, Training};
use crate::agreed::block::{Closing, Slot, Work as ClaimedWork};
use crate::agreed::manifest::Weight;
use crate::agreed::membership::{ControlPage, Lease, MISSED_LIMIT, positions};
use crate::agreed::state::State;
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::machines::speeds::Speeds;

impl Training {
    /// Records steps that the engine took in `span`.
    pub fn trained(&mut self, steps: u32, span: Span) {
        // One slow command, for example across a suspend, should not distort the speed.
        let step_time = self.step_time.min(span.0 / u64::from(steps.max(1)));
        self.measure(steps, span);
        let in_use = std::mem::take(&mut self.in_use);
        if self.reset {
            // A block voided these steps while they ran: theta is about to be replaced.
            return;
        }
        self.step += u64::from(steps);
        let tokens = u64::from(steps) * self.tokens_per_step();
        for stream in &mut self.streams {
            stream.steps = stream.steps.saturating_add(steps);
            stream.tokens += tokens;
        }
        let samples = u64::from(steps) * self.samples_per_step();
        self.used.extend(in_use.first(samples).pieces().iter().copied());
        self.hurry(step_time);
    }

    pub(super) fn measure(&mut self, steps: u32, span: Span) {
        let sample = (span.0 / u64::from(steps.max(1))).max(1);
        self.step_time = match self.step_time {
            0 => sample,
            smoothed => (smoothed * 7 + sample) / 8,
        };
    }

    /// The work that an encoded contribution to `slot` stands for.
    pub fn claim(&self, slot: Slot) -> ClaimedWork {
        let stream = &self.streams[usize::from(slot.stream)];
        // Without expiring leases, work piles up over slots that count nothing. A claim above the limit
        // would be rejected forever.
        let steps = u64::from(stream.steps).min(self.settings.largest_claim);
        ClaimedWork {
            steps: steps as u32,
            tokens: stream.tokens.min(steps * self.tokens_per_step()),
            samples: match slot.stream {
                _ if self.charter.manifest.data.is_private() => self.declared(),
                0 => self.used.joined(),
                _ => Positions::default(),
            },
            speed: self.speed(),
        }
    }

    /// Sets this site's number of rows, which may determine the weight of its updates.
    pub fn declare(&mut self, rows: u32) {
        self.rows = rows;
    }

    /// Lets no update leave from fewer new samples than this.
    pub(in crate::session) fn require_samples(&mut self, samples: u64) {
        self.least_samples = samples;
    }

    /// This site's number of rows, if the weights depend on it.
    pub(super) fn declared(&self) -> Positions {
        match self.charter.features.site_weight {
            Some(Weight::Rows { .. }) => Positions::range(0, self.rows),
            _ => Positions::default(),
        }
    }

    /// The part of the work that is still leased.
    fn leased_work(&self, work: ClaimedWork) -> ClaimedWork {
        match self.charter.manifest.data.is_private() {
            true => ClaimedWork { samples: Positions::default(), ..work },
            false => work,
        }
    }

    /// The contribution to `slot` is on its way; the next one is a slot's steps away.
    pub fn announced(&mut self, slot: Slot, work: ClaimedWork) {
        let steps = u64::from(self.period());
        let work = self.leased_work(work);
        self.adrift = false;
        if slot.stream == 0 {
            self.used = self.used.without(&work.samples);
        }
        let rounds = self.has_rounds();
        let stream = &mut self.streams[usize::from(slot.stream)];
        stream.steps = stream.steps.saturating_sub(work.steps);
        stream.tokens = stream.tokens.saturating_sub(work.tokens);
        stream.sent = rounds;
        let at = stream.encoding.take().map_or(self.step, |encoding| encoding.at);
        stream.encoded_at = at;
        stream.in_flight.push_back(InFlight { ordinal: slot.ordinal, at, work, restored: false });
        // Steps past the due one are in this contribution: the next does not make up for them.
        let made_up = if self.charter.manifest.method.trains_on() { 0 } else { steps };
        stream.due = stream.due.max(at.saturating_sub(made_up)) + steps;
    }

    /// Takes over a contribution that was signed before a restart and not decided yet.
    pub fn restore_announced(&mut self, slot: Slot, work: ClaimedWork) {
        let steps = u64::from(self.period());
        let (rounds, work) = (self.has_rounds(), self.leased_work(work));
        let stream = &mut self.streams[usize::from(slot.stream)];
        let restored = InFlight { ordinal: slot.ordinal, at: self.step, work, restored: true };
        // It may be known already, from before the state was rebuilt.
        stream.in_flight.retain(|flight| flight.ordinal != slot.ordinal);
        stream.in_flight.push_back(restored);
        stream.in_flight.make_contiguous().sort_unstable_by_key(|flight| flight.ordinal);
        if stream.due <= self.step {
            stream.due = self.step + steps;
        }
        if rounds {
            // The checkpoint may hold the same work.
            self.drop_work();
        }
    }

    /// Drops all work that is not in flight, because theta is about to be replaced.
    fn drop_work(&mut self) {
        self.reset = true;
        self.used = Positions::default();
        let rounds = self.has_rounds();
        for stream in &mut self.streams {
            (stream.steps, stream.tokens, stream.sent) = (0, 0, rounds);
            stream.encoding.iter_mut().for_each(|encoding| encoding.work = None);
            stream.changes.clear();
            stream.uncounted.clear();
        }
    }

    /// The slot closed before the contribution was signed, or it may not be signed: try the next.
    pub fn not_announced(&mut self, slot: Slot) {
        let stream = &mut self.streams[usize::from(slot.stream)];
        stream.encoded_at = stream.encoding.take().map_or(self.step, |encoding| encoding.at);
        stream.due = stream.due.max(self.step);
    }

    /// A contribution that was to be announced will not be.
    pub fn withdraw(&mut self, slot: Slot) {
        self.streams[usize::from(slot.stream)].in_flight.retain(|flight| flight.ordinal != slot.ordinal);
    }

    /// Adopts the state after a block. `counted` says whether a closing counts this peer.
    pub fn apply<'a>(&mut self, state: &State, closings: impl Iterator<Item = (&'a Closing, bool)>) {
        if self.has_batches() {
            return self.apply_to_batch(state, closings);
        }
        if self.has_assignments() {
            return self.apply_to_assignment(state);
        }
        let mut closed = Vec::new();
        for (closing, counted) in closings {
            self.apply_closing(state, closing, counted);
            if !counted {
                self.was_left_out(closing.slot);
            }
            closed.push(closing.slot);
        }
        let was_member = self.member;
        self.adopt(&state.control);
        let leased = positions(&self.leases);
        let under_way = self.streams[0].own_flights().map(|flight| &flight.work.samples);
        let kept = under_way.chain([&self.used, &self.in_use]).all(|samples| samples.are_in(&leased));
        if !was_member && self.member {
            self.start_over(state);
        } else if self.member && !kept {
            // The lease of the uncounted work has expired, and another member gets those samples.
            self.start_over(state);
        }
        if self.adrift {
            closed.into_iter().for_each(|slot| self.join_in(slot, &state.control.closed));
        }
        self.keep_membership(&state.control);
    }

    /// A slow member is not waited for. It contributes the steps that it has before it is removed, or before their lease expires.
    fn keep_membership(&mut self, control: &ControlPage) {
        /// The number of slots that it may still miss then.
        const SPARE: u16 = 2;
        let Some(member) = control.member(&self.me) else { return };
        let ends =
            |lease: &&Lease| lease.granted.saturating_add(self.charter.manifest.max_lag) <= self.closed + 1;
        let ending = positions(&self.leases.iter().filter(ends).copied().collect::<Vec<_>>());
        let expires = member.missed[0] > 0 && self.used.without(&ending).len() < self.used.len();
        for (index, (stream, missed)) in self.streams.iter_mut().zip(&member.missed).enumerate() {
            if (*missed + SPARE >= MISSED_LIMIT || index == 0 && expires) && stream.in_flight.is_empty() {
                stream.due = stream.due.min(self.step);
            }
        }
    }

    fn apply_closing(&mut self, state: &State, closing: &Closing, counted: bool) {
        let index = usize::from(closing.slot.stream);
        let stream = &mut self.streams[index];
        let at = stream.in_flight.iter().position(|flight| flight.ordinal == closing.slot.ordinal);
        let flight = at.and_then(|at| stream.in_flight.remove(at));
        stream.in_flight.retain(|flight| flight.ordinal > closing.slot.ordinal);
        if flight.is_some() && !counted && self.charter.is_masked() {
            // The update may have been unmasked in a sum that this peer never saw. If it entered a second sum, the
            // difference between the two could isolate one site's update.
            return self.start_over(state);
        }
        if let Some(flight) = flight.as_ref().filter(|flight| !counted && !flight.restored) {
            self.take_back(index, flight);
        }
        if self.stays_at_outer() && !counted {
            return self.start_over(state);
        }
        match self.has_rounds() {
            true => self.close_round(closing.slot, flight.filter(|_| counted), &state.control.closed),
            false => self.move_outer(state, closing.slot, flight, counted),
        }
    }

    /// The contribution missed its slot. The work is done, so the next slot gets it at once.
    fn take_back(&mut self, index: usize, flight: &InFlight) {
        if index == 0 {
            let mut used = flight.work.samples.clone();
            used.extend(self.used.pieces().iter().copied());
            self.used = used;
        }
        let step = self.step;
        let rounds = self.has_rounds();
        let stream = &mut self.streams[index];
        stream.steps = stream.steps.saturating_add(flight.work.steps);
        stream.tokens = stream.tokens.saturating_add(flight.work.tokens);
        stream.due = step;
        if rounds {
            stream.uncounted.push(flight.ordinal);
        }
    }

    /// What was counted was not in theta any more.
    fn close_round(&mut self, slot: Slot, counted: Option<InFlight>, closed: &[u32]) {
        if let Some(flight) = counted.filter(|flight| !flight.restored) {
            self.fall_into_step(slot, flight.at, closed);
        }
    }

    /// Moves theta with the outer parameters, keeping the uncounted work.
    fn move_outer(&mut self, state: &State, slot: Slot, flight: Option<InFlight>, counted: bool) {
        let index = usize::from(slot.stream);
        let tau = u64::from(self.charter.manifest.method.tau());
        let now = state.outer(index).clone();
        let stream = &mut self.streams[index];
        let base = std::mem::replace(&mut stream.base, now.clone());
        match flight.filter(|_| counted) {
            Some(flight) => {
                let sent = (flight.at, flight.work.steps);
                stream.changes.push_back(Change::Merge { outer: now, not_before: flight.at + tau, sent });
                if flight.restored {
                    self.forget_and_start_over(state);
                } else {
                    let at = self.follow_certificate(index, &flight);
                    self.fall_into_step(slot, at, &state.control.closed);
                }
            }
            None if counted => self.forget_and_start_over(state),
            None if base == now => {}
            None => match stream.changes.back_mut() {
                Some(Change::Rebase { now: latest, .. }) => *latest = now,
                _ => stream.changes.push_back(Change::Rebase { base, now }),
            },
        }
    }

    pub(super) fn adopt(&mut self, control: &ControlPage) {
        let member = control.member(&self.me);
        self.member = member.is_some();
        self.missed = member.map_or(0, |member| member.missed[0]);
        self.group_size = control.group_size(&self.me);
        self.leases = member.map(|member| member.leases.clone()).unwrap_or_default();
        self.counted_tokens = control.scheduled_tokens();
        self.closed = control.closed[0];
        self.settings = Settings {
            period: control.changed_periods().next(),
            largest_claim: self.charter.largest_claim(control),
            schedule_tokens: self.charter.schedule_tokens(control),
            end: self.charter.stop_at(control),
            rate_factor: control.rate_factor(),
        };
        self.compare_speeds(control);
    }

    /// Updates what follows from the members' speeds, after a block or a new measurement of this peer's own.
    pub(in crate::session) fn compare_speeds(&mut self, control: &ControlPage) {
        if self.charter.features.growing_leases {
            self.speeds = Speeds::new(&self.charter, control, Some((self.me, self.speed())));
            self.round = self.speeds.round(&self.charter, control);
        }
    }

    /// Adopts `state` without history: at the start, after a snapshot, after joining. What was in flight may
    /// have been counted on the way.
    pub fn align(&mut self, state: &State) {
        self.adopt(&state.control);
        self.forget_and_start_over(state);
    }

    /// The same if a contribution was counted that this engine did not make or does not remember, so
    /// that its residual is unknown.
    fn forget_and_start_over(&mut self, state: &State) {
        self.forget = true;
        self.start_over(state);
    }

    /// theta <- outer, everywhere; all uncounted work is dropped. The residual, which is of counted work,
    /// stays.
    ///
    /// What was announced stays announced: its slot takes no second contribution, and if it is
    /// counted after all, theta starts over once more.
    pub fn start_over(&mut self, state: &State) {
        self.adrift = true;
        self.drop_work();
        let schedule = self.own_schedule();
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.in_flight.retain(|flight| flight.ordinal >= state.control.closed[index]);
            stream.in_flight.iter_mut().for_each(|flight| flight.restored = true);
            stream.due = self.step + schedule.due(index as u16, 0);
            stream.base = state.outer(index).clone();
        }
    }
}
