//! Keeps this peer in phase with the others, by making a contribution due earlier or later than H steps
//! after the last one.

use super::{InFlight, Training};
use crate::agreed::block::Slot;
use crate::method::SyncSchedule;

impl Training {
    /// Brings forward the contributions that would be too late at this step time, in microseconds.
    pub(super) fn hurry(&mut self, step_time: u64) {
        let period = u64::from(self.period());
        // A returning peer does not know the others' phase; on average they are halfway.
        let back = (self.adrift && self.trains_on()).then_some(period / 2);
        let most = back.into_iter().chain(self.steps_within_deadline(step_time)).min();
        let Some(most) = most.filter(|most| *most < period) else { return };
        for index in 0..self.streams.len() {
            let left = most.saturating_sub(self.streams[index].steps.into());
            self.bring_forward(index, self.step + left);
        }
    }

    /// Steps in three quarters of the longest deadline: where H steps outlast it, every slot would close with nothing.
    fn steps_within_deadline(&self, step_time: u64) -> Option<u64> {
        let manifest = &self.charter.manifest;
        let open = step_time.saturating_mul(manifest.method.window().into());
        (manifest.deadline.maximum.0 / 4 * 3).checked_div(open)
    }

    /// If peers keep training during an exchange, the next period starts at the step where a
    /// contribution would have been just in time for this certificate. Otherwise one late peer would
    /// leave all others permanently a period ahead of their certificates. Returns that step.
    pub(super) fn follow_certificate(&mut self, index: usize, flight: &InFlight) -> u64 {
        if !self.trains_on() || self.finish_at.is_some() {
            return flight.at;
        }
        let (period, waited) = (self.period(), self.step.saturating_sub(flight.at));
        let exchange = self.shortest_wait.unwrap_or(0).min(waited);
        // One that was brought forward waited for more than an exchange.
        if flight.work.steps >= period {
            self.shortest_wait = Some(self.shortest_wait.unwrap_or(waited).min(waited));
        }
        self.streams[index].due = self.step - exchange + u64::from(period);
        self.step - exchange
    }

    /// This peer is selected again after a pause. The work left from its last turn counts towards the
    /// period; otherwise it would be early by that much, and the surplus would grow each time.
    pub(super) fn begin_turn(&mut self) {
        if self.trains_on() && self.finish_at.is_none() {
            self.adrift = false;
            let schedule = self.own_schedule();
            for (index, stream) in self.streams.iter_mut().enumerate() {
                stream.due = self.step + schedule.due(index as u16, 0);
            }
        }
    }

    /// The other members have just announced `slot`. This peer aligns its next contributions with
    /// theirs, however little work they contain; otherwise they would wait for it at every slot.
    pub(super) fn join_in(&mut self, slot: Slot, closed: &[u32]) {
        let schedule = self.own_schedule();
        if self.finish_at.is_none() && self.streams.iter().all(|stream| stream.steps < schedule.stagger) {
            // Missed blocks arrive late and all at once, and the last one is the best guide.
            self.streams.iter_mut().for_each(|stream| stream.due = u64::MAX);
        }
        self.fall_into_step(slot, self.step, closed);
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.due = stream.due.min(self.step + schedule.due(index as u16, 0));
        }
    }

    /// Aligns the other streams with peers that announced `slot` at the same time, if that makes them
    /// due sooner.
    pub(super) fn fall_into_step(&mut self, slot: Slot, at: u64, closed: &[u32]) {
        let schedule = self.own_schedule();
        let here = schedule.due(slot.stream, slot.ordinal);
        for (index, closed) in closed.iter().enumerate() {
            // Its own slot may close in the same block.
            let flight = self.streams[index].in_flight.back();
            let next = flight.map_or(*closed, |flight| flight.ordinal.saturating_add(1).max(*closed));
            // What comes before `slot` is left to its own time: this peer may just be slow.
            if let Some(ahead) = schedule.due(index as u16, next).checked_sub(here) {
                self.bring_forward(index, at + ahead);
            }
        }
    }

    /// The schedule in this peer's own steps.
    pub(super) fn own_schedule(&self) -> SyncSchedule {
        let steps = self.period();
        let schedule = self.charter.manifest.method.schedule();
        match steps == schedule.period {
            true => schedule,
            false => SyncSchedule { first: steps, stagger: steps / self.streams.len() as u32, period: steps },
        }
    }
}
