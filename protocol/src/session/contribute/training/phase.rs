//! Keeps this peer in phase with the others, by making a contribution due earlier or later than H steps
//! after the last one. This concerns the schedules whose members train on their own for a slot: `steps`, `timed` and `co2`.

use super::shared::Shared;
use crate::agreed::block::Slot;
use crate::agreed::membership::{ControlPage, Lease, MISSED_LIMIT, positions};
use crate::method::SyncSchedule;

impl Shared {
    /// Brings forward the contributions that would be too late at this step time, in microseconds.
    pub(super) fn hurry(&mut self, step_time: u64) {
        let period = u64::from(self.period());
        // A returning peer does not know the others' phase; on average they are halfway.
        let back = (self.adrift && self.charter.manifest.method.trains_on()).then_some(period / 2);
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

    /// Moves a stream's next contribution forward to `step`, if it was due later.
    pub(super) fn bring_forward(&mut self, index: usize, step: u64) {
        let due = self.streams[index].due;
        self.streams[index].due = due.min(step);
        if index == 0 && self.finish_at == Some(due) {
            // That contribution was to be the last.
            self.finish_at = Some(due.min(step));
        }
    }

    /// Makes the contributions due as in a session that begins at this step.
    pub(super) fn restart_period(&mut self) {
        let schedule = self.own_schedule();
        for (index, stream) in self.streams.iter_mut().enumerate() {
            stream.due = self.step + schedule.due(index as u16, 0);
        }
    }

    /// Adopts the control page after a block. Returns `false` if theta must start over, because this peer has just joined, or
    /// because the lease of its uncounted work has expired and another member gets those samples.
    pub(super) fn adopt_keeping_work(&mut self, control: &ControlPage) -> bool {
        let was_member = self.certified.is_member;
        self.adopt(control);
        let leased = positions(&self.certified.leases);
        let in_flight = self.streams[0].own_flights().map(|flight| &flight.work.samples);
        let mut uncounted = in_flight.chain([&self.samples.used, &self.samples.in_use]);
        !self.certified.is_member || was_member && uncounted.all(|samples| samples.are_in(&leased))
    }

    /// Brings contributions forward after a block that has `closed` these slots. A slow member is not waited for, so it contributes
    /// the steps that it has before it is removed, or before their lease expires.
    pub(super) fn keep_up(&mut self, control: &ControlPage, closed: &[(Slot, bool)]) {
        /// The number of slots that it may still miss then.
        const SPARE: u16 = 2;
        if self.adrift {
            closed.iter().for_each(|(slot, _)| self.join_in(*slot, &control.closed));
        }
        let Some(member) = control.member(&self.me) else { return };
        let (max_lag, used) = (self.charter.manifest.max_lag, &self.samples.used);
        let ends = |lease: &&Lease| lease.granted.saturating_add(max_lag) <= control.closed[0] + 1;
        let ending = positions(&member.leases.iter().filter(ends).copied().collect::<Vec<_>>());
        let expires = member.missed[0] > 0 && used.without(&ending).len() < used.len();
        for (index, (stream, missed)) in self.streams.iter_mut().zip(&member.missed).enumerate() {
            if (*missed + SPARE >= MISSED_LIMIT || index == 0 && expires) && stream.in_flight.is_empty() {
                stream.due = stream.due.min(self.step);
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

    /// Postpones the other streams after a contribution to `sent` at step `at`. If a site sent one of them too early and waited
    /// for its certificate, too few steps would be left for its minimum of rows before the next turn of `sent`.
    pub(super) fn leave_time_for_rows(&mut self, sent: u16, at: u64) {
        if self.charter.manifest.method.trains_on() || self.finish_at.is_some() {
            return;
        }
        let (schedule, least) = (self.own_schedule(), self.least_samples.div_ceil(self.samples_per_step()));
        for (index, stream) in (0..).zip(&mut self.streams).filter(|(index, _)| *index != sent) {
            let turn = schedule.due(index, u32::from(index < sent));
            let lacking = least.saturating_sub(schedule.due(sent, 1) - turn);
            if lacking > 0 {
                stream.due = stream.due.max(at + lacking.min(turn - schedule.due(sent, 0)));
            }
        }
    }

    /// The schedule in this peer's own steps.
    fn own_schedule(&self) -> SyncSchedule {
        SyncSchedule::spread(self.period(), self.streams.len() as u16)
    }
}
