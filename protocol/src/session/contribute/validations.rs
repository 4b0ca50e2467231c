//! When a peer measures the validation loss of a running session.
//!
//! All peers measure after the same blocks, so that none of them is late for a slot because of it. They take the same few samples
//! each time, which costs about 3% of their time.

use crate::agreed::block::Block;
use crate::basics::time::Time;
use crate::session::context::Context;

/// A measurement takes at least this many tokens, and this many batches.
const TOKENS: u64 = 4096;
const BATCHES: u64 = 8;
/// The steps between two measurements, for each of their batches. A forward pass costs a third of a step.
const STEPS_PER_BATCH: u64 = 10;
/// If measurements take longer than that, some are skipped: they get at most one part in this many of the time.
const TIME_PARTS: u64 = 20;

#[derive(Debug, Default)]
pub(in crate::session) struct Validations {
    /// When the next measurement may begin; `None` if there are none.
    free_at: Option<Time>,
    is_due: bool,
}

/// The validation samples of one measurement.
pub(super) fn samples(cx: &Context) -> u64 {
    (BATCHES * u64::from(cx.charter.manifest.training.batch)).max(TOKENS / cx.charter.tokens_per_sample())
}

impl Validations {
    /// Tables with a schema and sessions of sites have validations of their own.
    pub fn enable(&mut self, cx: &Context) {
        let has_own = cx.charter.features.validation || cx.charter.counts_rounds();
        self.free_at = (!has_own).then_some(cx.head_at);
    }

    /// Handles a block that this peer has applied in time.
    pub fn applied(&mut self, now: Time, cx: &Context, block: &Block) {
        let steps = STEPS_PER_BATCH * samples(cx) / u64::from(cx.charter.manifest.training.batch);
        let slots = steps.div_ceil(cx.charter.period(&cx.state.control).max(1).into());
        let mut closed = block.closings().map(|closing| closing.slot).filter(|slot| slot.stream == 0);
        self.is_due |= self.free_at.is_some_and(|at| now >= at)
            && closed.any(|slot| u64::from(slot.ordinal).is_multiple_of(slots));
    }

    pub(super) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    /// A measurement that began at `since` has ended. After one without a result there are no more.
    pub(super) fn ended(&mut self, since: Time, now: Time, has_result: bool) {
        (self.free_at, self.is_due) = (has_result.then(|| since + now.since(since).times(TIME_PARTS)), false);
    }
}
