//! A trainer that comes and goes while the session runs, such as a script in another process.
//!
//! Without one, the peer gives no commands to its engine. It follows and votes as a paused peer does.

use crate::basics::time::{Span, Time};
use crate::session::Session;

impl Session {
    pub(in crate::session) fn trainer_attached(&mut self, ranks: u16, rows: u32) {
        self.contribute.training.declare(rows);
        self.contribute.training.set_ranks(ranks.max(1), &self.cx.state);
    }

    pub(in crate::session) fn trainer_detached(&mut self) {
        self.contribute.training.set_ranks(0, &self.cx.state);
    }

    /// Whether this peer has a trainer.
    pub fn has_trainer(&self) -> bool {
        self.contribute.training.has_trainer()
    }

    /// Says that the trainer has spent this much of its current command on something else, which must not count towards its speed.
    pub fn trainer_was_diverted(&mut self, now: Time, span: Span) {
        self.contribute.orders.discount(now, span);
    }

    /// The number of samples in one of this peer's steps.
    pub fn samples_per_step(&self) -> u64 {
        self.contribute.training.samples_per_step()
    }

    /// The leased samples that probably follow those of the latest command, for a trainer that prefetches.
    pub fn upcoming_samples(&self, count: u64) -> Vec<u64> {
        self.contribute.training.upcoming_samples(count)
    }
}
