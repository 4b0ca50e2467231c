//! Keeping step with the others: when a contribution is due at another time than H steps after the last.

use super::{InFlight, Training};
use crate::agreed::block::Slot;
use crate::method::SyncSchedule;

impl Training {
    /// Brings contributions forward that would come too late at so many microseconds a step.
    pub(super) fn hurry(&mut self, step_time: u64) {
        let period = u64::from(self.charter.steps_for(self.speed()));
        // Whoever is back does not know how far the others are: half way, in the mean.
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

    /// Where peers train on, the next period begins where a contribution would have been just in time for this certificate: else one
    /// peer that is late once leaves all others a period ahead of what they hear, for good. Returns that step.
    pub(super) fn follow_certificate(&mut self, index: usize, flight: &InFlight) -> u64 {
        if !self.trains_on() || self.finish_at.is_some() {
            return flight.at;
        }
        let (period, waited) = (self.charter.steps_for(self.speed()), self.step.saturating_sub(flight.at));
        let exchange = self.shortest_wait.unwrap_or(0).min(waited);
        // One that was brought forward waited for more than an exchange.
        if flight.work.steps >= period {
            self.shortest_wait = Some(self.shortest_wait.unwrap_or(waited).min(waited));
        }
        self.streams[index].due = self.step - exchange + u64::from(period);
        self.step - exchange
    }

    /// This peer is drawn after a rest. What it trained on at the end of its last turn comes on top of a period: it would be early
    /// by as much, and have more left each time.
    pub(super) fn begin_turn(&mut self) {
        if self.trains_on() && self.finish_at.is_none() {
            self.adrift = false;
            let schedule = self.own_schedule();
            for (index, stream) in self.streams.iter_mut().enumerate() {
                stream.due = self.step + schedule.due(index as u16, 0);
            }
        }
    }

    /// The others announced `slot` just now: this peer's next contributions come with theirs, however
    /// little is in them, or they would wait for it, slot after slot.
    pub(super) fn join_in(&mut self, slot: Slot, closed: &[u32]) {
        let schedule = self.own_schedule();
        if self.finish_at.is_none() && self.streams.iter().all(|stream| stream.steps < schedule.stagger) {
            // Blocks that it missed come late, all at once: the last one tells best.
            self.streams.iter_mut().for_each(|stream| stream.due = u64::MAX);
        }
        self.fall_into_step(slot, self.step, closed);
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.due = stream.due.min(self.step + schedule.due(index as u16, 0));
        }
    }

    /// The other streams' next contributions come as they do at peers that are in step and announced
    /// `slot` at the same time, if that is sooner.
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
        let steps = self.charter.steps_for(self.speed());
        let schedule = self.charter.manifest.method.schedule();
        match steps == schedule.period {
            true => schedule,
            false => SyncSchedule { first: steps, stagger: steps / self.streams.len() as u32, period: steps },
        }
    }
}
