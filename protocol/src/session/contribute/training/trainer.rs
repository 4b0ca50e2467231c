//! Whether this peer has a trainer, and how many samples each of its steps takes.

use super::Training;
use crate::agreed::membership::positions;
use crate::agreed::state::State;

impl Training {
    /// Replaces the trainer by one with this many ranks, or by none. The parameters of the previous one are lost.
    pub(in crate::session) fn set_ranks(&mut self, ranks: u16, state: &State) {
        self.ranks = ranks;
        // The new trainer may not have the fault that stopped the last one, and its speed is unknown.
        self.stopped.take_if(|_| ranks > 0);
        self.step_time = 0;
        self.paused = self.paused_by_user || ranks == 0;
        let has_begun = state.control.closed.iter().any(|closed| *closed > 0);
        self.align(state);
        self.adrift = has_begun;
    }

    pub(in crate::session) fn has_trainer(&self) -> bool {
        self.ranks > 0
    }

    /// The batches of one step. A trainer with more ranks than its invitation allows divides these among them.
    pub(super) fn batches_per_step(&self) -> u64 {
        self.ranks.clamp(1, self.group_size).into()
    }

    pub(in crate::session) fn samples_per_step(&self) -> u64 {
        u64::from(self.charter.manifest.training.batch) * self.batches_per_step()
    }

    /// The next leased samples that no step has used yet.
    pub(in crate::session) fn upcoming_samples(&self, count: u64) -> Vec<u64> {
        let unused = positions(&self.leases).without(&self.used).without(&self.in_use);
        let flights = self.streams[0].in_flight.iter();
        flights
            .fold(unused, |unused, flight| unused.without(&flight.work.samples))
            .first(count)
            .iter()
            .collect()
    }
}
