//! When a peer measures the validation loss of a running session.
//!
//! All peers measure after the same blocks, so that none of them is late for a slot because of it. They take the same few samples
//! each time, which costs about 3% of their time.

use crate::agreed::block::Block;
use crate::basics::time::Time;
use crate::session::context::Context;
use crate::session::machines::speeds::Speeds;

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
    pub(crate) fn enable(&mut self, cx: &Context) {
        let has_own = cx.charter.features.validation || cx.charter.counts_rounds();
        self.free_at = (!has_own).then_some(cx.head_at);
    }

    /// Handles a block that this peer has applied in time.
    pub(crate) fn applied(&mut self, now: Time, cx: &Context, block: &Block) {
        let steps = STEPS_PER_BATCH * samples(cx) / u64::from(cx.charter.manifest.training.batch);
        // All peers must arrive at the same rounds, so the steps of a timed round follow from the certified speeds.
        let (charter, control) = (&cx.charter, &cx.state.control);
        let speeds = Speeds::new(charter, control, None);
        let timed = speeds.round(charter, control).and_then(|round| round.0.checked_div(speeds.step.0));
        let slots =
            steps.div_ceil(timed.map_or(charter.period(control).into(), u64::next_power_of_two).max(1));
        for closing in block.closings().filter(|closing| closing.slot.stream == 0) {
            let ordinal = u64::from(closing.slot.ordinal);
            // The first measurement is of a model that has hardly been trained, so the second follows sooner.
            let is_second = ordinal == slots.div_ceil(4);
            self.is_due |=
                self.free_at.is_some_and(|at| is_second || now >= at && ordinal.is_multiple_of(slots));
        }
    }

    pub(super) fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    /// A measurement that began at `since` has ended. After one without a result there are no more.
    pub(super) fn ended(&mut self, since: Time, now: Time, has_result: bool) {
        (self.free_at, self.is_due) = (has_result.then(|| since + now.since(since).times(TIME_PARTS)), false);
    }
}
