//! The length of rounds that end at a time, and not after a number of steps.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::basics::time::Span;

/// The least length of a round. It lasts longer if its exchanges do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedRounds {
    /// A round takes at least this long, unless the session would then have too few.
    #[serde(with = "super::text::span")]
    pub time: Span,
    /// The fastest members take at least this many steps in a round.
    pub steps: u32,
}

impl TimedRounds {
    /// A short session has shorter rounds than `time`, so that it has about this many if its exchanges allow, ...
    pub(crate) const WANTED_ROUNDS: u64 = 100;
    /// ... and fewer than `steps` if it would otherwise not even have this many.
    const MIN_ROUNDS: u64 = 20;
    /// That never lowers `steps` below this.
    const MIN_STEPS: u32 = 5;

    /// Rounds of at least this time and these steps.
    pub fn new(time: Span, steps: u32) -> TimedRounds {
        TimedRounds { time, steps }
    }

    /// The least length of a round, given the time of a `step` and of the whole `session`.
    pub(crate) fn length(self, step: Span, session: Span) -> Span {
        let steps = step.times(self.steps.into()).min(Span(session.0 / TimedRounds::MIN_ROUNDS));
        let steps = steps.max(step.times(self.steps.min(TimedRounds::MIN_STEPS).into()));
        self.time.min(Span(session.0 / TimedRounds::WANTED_ROUNDS)).max(steps)
    }
}
