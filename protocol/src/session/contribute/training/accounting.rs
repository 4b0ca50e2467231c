//! Accounts for this peer's work: steps taken, work claimed and announced, and work that a slot closed without.

use super::Training;
use super::shared::{Change, Encoding, InFlight, Shared, Stream};
use crate::agreed::block::{Slot, Work as ClaimedWork};
use crate::agreed::manifest::Weight;
use crate::agreed::state::{Array, State};
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::machines::worker::Work;

impl Training {
    /// Records steps that the engine took in `span`.
    pub fn trained(&mut self, steps: u32, span: Span) {
        let shared = &mut self.shared;
        // One slow command, for example across a suspend, should not distort the speed.
        let step_time = shared.step_time.min(span.0 / u64::from(steps.max(1)));
        shared.measure(steps, span);
        let in_use = std::mem::take(&mut shared.samples.in_use);
        if shared.reset {
            // A block voided these steps while they ran: theta is about to be replaced.
            return;
        }
        shared.step += u64::from(steps);
        let tokens = u64::from(steps) * shared.tokens_per_step();
        for stream in &mut shared.streams {
            stream.steps = stream.steps.saturating_add(steps);
            stream.tokens += tokens;
        }
        let samples = u64::from(steps) * shared.samples_per_step();
        shared.samples.used.extend(in_use.first(samples).pieces().iter().copied());
        shared.hurry(step_time);
    }

    /// The work that an encoded contribution to `slot` stands for.
    pub fn claim(&self, slot: Slot) -> ClaimedWork {
        let shared = &self.shared;
        let stream = &shared.streams[usize::from(slot.stream)];
        // Without expiring leases, work piles up over slots that count nothing. A claim above the limit
        // would be rejected forever.
        let steps = u64::from(stream.steps).min(shared.certified.largest_claim);
        ClaimedWork {
            steps: steps as u32,
            tokens: stream.tokens.min(steps * shared.tokens_per_step()),
            samples: match slot.stream {
                _ if shared.charter.manifest.data.is_private() => shared.declared(),
                0 => shared.samples.used.joined(),
                _ => Positions::default(),
            },
            speed: shared.speed(),
        }
    }

    /// The engine has copied this `work` for a slot, and can train on.
    pub(in crate::session) fn encoding_began(&mut self, slot: Slot, work: ClaimedWork) {
        let encoding = Encoding { at: self.shared.step, work: (!self.shared.reset).then_some(work) };
        self.shared.streams[usize::from(slot.stream)].encoding = Some(encoding);
    }

    /// The work of the update that has been encoded for a slot, if it is still valid. [`announced`](Self::announced) or
    /// [`not_announced`](Self::not_announced) must follow.
    pub(in crate::session) fn encoded_work(&self, slot: Slot) -> Option<ClaimedWork> {
        self.shared.streams[usize::from(slot.stream)].encoding.as_ref()?.work.clone()
    }

    /// The slot closed before the contribution was signed, or it may not be signed: try the next.
    pub(crate) fn not_announced(&mut self, slot: Slot) {
        let stream = &mut self.shared.streams[usize::from(slot.stream)];
        stream.encoded_at = stream.encoding.take().map_or(self.shared.step, |encoding| encoding.at);
        stream.due = stream.due.max(self.shared.step);
    }

    /// A contribution that was to be announced will not be.
    pub(crate) fn withdraw(&mut self, slot: Slot) {
        let stream = &mut self.shared.streams[usize::from(slot.stream)];
        stream.in_flight.retain(|flight| flight.ordinal != slot.ordinal);
    }

    /// Whether a contribution waits for its block.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.shared.streams.iter().any(|stream| !stream.in_flight.is_empty() || stream.encoding.is_some())
    }
}

impl Shared {
    pub(super) fn measure(&mut self, steps: u32, span: Span) {
        let sample = (span.0 / u64::from(steps.max(1))).max(1);
        self.step_time = match self.step_time {
            0 => sample,
            smoothed => (smoothed * 7 + sample) / 8,
        };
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

    /// Whether a stream has steps that may leave. An update that was not counted may be repeated, but a few more steps in it would show
    /// in the difference.
    pub(super) fn has_update(&self, index: usize) -> bool {
        let stream = &self.streams[index];
        let new = self.step.saturating_sub(stream.encoded_at).min(stream.steps.into());
        stream.steps > 0 && (new == 0 || new * self.samples_per_step() >= self.least_samples)
    }

    /// Whether this peer is selected for an open `slot`, and has not contributed to it yet.
    pub(super) fn may_contribute(&self, slot: Slot) -> bool {
        let stream = &self.streams[usize::from(slot.stream)];
        self.drawn.contains(&slot.ordinal) && !stream.has_sent(slot.ordinal) && stream.encoding.is_none()
    }

    /// Puts a contribution in flight, and makes the next one due a period later.
    pub(super) fn announced(&mut self, slot: Slot, work: ClaimedWork) {
        let (period, work) = (u64::from(self.period()), self.leased_work(work));
        self.adrift = false;
        if slot.stream == 0 {
            self.samples.used = self.samples.used.without(&work.samples);
        }
        let stream = &mut self.streams[usize::from(slot.stream)];
        stream.steps = stream.steps.saturating_sub(work.steps);
        stream.tokens = stream.tokens.saturating_sub(work.tokens);
        let at = stream.encoding.take().map_or(self.step, |encoding| encoding.at);
        stream.encoded_at = at;
        stream.in_flight.push_back(InFlight { ordinal: slot.ordinal, at, work, restored: false });
        // Steps past the due one are in this contribution: the next does not make up for them.
        let made_up = if self.charter.manifest.method.trains_on() { 0 } else { period };
        stream.due = stream.due.max(at.saturating_sub(made_up)) + period;
        self.leave_time_for_rows(slot.stream, at);
    }

    pub(super) fn restore_announced(&mut self, slot: Slot, work: ClaimedWork) {
        let (period, work) = (u64::from(self.period()), self.leased_work(work));
        let stream = &mut self.streams[usize::from(slot.stream)];
        // It may be known already, from before the state was rebuilt.
        stream.in_flight.retain(|flight| flight.ordinal != slot.ordinal);
        stream.in_flight.push_back(InFlight { ordinal: slot.ordinal, at: self.step, work, restored: true });
        stream.in_flight.make_contiguous().sort_unstable_by_key(|flight| flight.ordinal);
        if stream.due <= self.step {
            stream.due = self.step + period;
        }
    }

    /// Ends the flights up to a `slot` that has closed, and returns the contribution to it.
    pub(super) fn close(&mut self, slot: Slot) -> Option<InFlight> {
        let flights = &mut self.streams[usize::from(slot.stream)].in_flight;
        let at = flights.iter().position(|flight| flight.ordinal == slot.ordinal);
        let own = at.and_then(|at| flights.remove(at));
        flights.retain(|flight| flight.ordinal > slot.ordinal);
        own
    }

    /// The contribution missed its slot. The work is done, so the next slot gets it at once.
    pub(super) fn take_back(&mut self, index: usize, flight: &InFlight) {
        if index == 0 {
            let since = std::mem::replace(&mut self.samples.used, flight.work.samples.clone());
            self.samples.used.extend(since.pieces().iter().copied());
        }
        let stream = &mut self.streams[index];
        stream.steps = stream.steps.saturating_add(flight.work.steps);
        stream.tokens = stream.tokens.saturating_add(flight.work.tokens);
        stream.due = self.step;
    }

    /// Carries a stream's uncounted work over to these outer parameters.
    pub(super) fn rebase(&mut self, fragment: usize, now: &Array) {
        let stream = &mut self.streams[fragment];
        let (base, now) = (std::mem::replace(&mut stream.base, now.clone()), now.clone());
        match stream.changes.back_mut() {
            _ if base == now => {}
            Some(Change::Immediate(Work::Rebase { now: latest, .. })) => *latest = now,
            _ => stream.changes.push_back(Change::Immediate(Work::Rebase { fragment, base, now })),
        }
    }

    /// Drops all work that is not in flight, because theta is about to be replaced.
    pub(super) fn drop_work(&mut self) {
        self.reset = true;
        self.samples.used = Positions::default();
        for stream in &mut self.streams {
            (stream.steps, stream.tokens) = (0, 0);
            stream.encoding.iter_mut().for_each(|encoding| encoding.work = None);
            stream.changes.clear();
        }
    }

    /// theta <- outer, everywhere; all uncounted work is dropped. The residual, which is of counted work,
    /// stays.
    ///
    /// What was announced stays announced: its slot takes no second contribution, and if it is
    /// counted after all, theta starts over once more.
    pub(super) fn start_over(&mut self, state: &State) {
        self.adrift = true;
        self.drop_work();
        self.restart_period();
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.in_flight.retain(|flight| flight.ordinal >= state.control.closed[index]);
            stream.in_flight.iter_mut().for_each(|flight| flight.restored = true);
            stream.base = state.outer(index).clone();
        }
    }
}

impl Stream {
    /// The contributions in flight that this engine made since it started.
    pub(super) fn own_flights(&self) -> impl Iterator<Item = &InFlight> {
        self.in_flight.iter().filter(|flight| !flight.restored)
    }

    /// Tokens since it was last counted.
    pub(super) fn uncounted_tokens(&self) -> u64 {
        self.tokens + self.own_flights().map(|flight| flight.work.tokens).sum::<u64>()
    }

    pub(super) fn has_sent(&self, ordinal: u32) -> bool {
        self.in_flight.iter().any(|flight| flight.ordinal == ordinal)
    }
}
