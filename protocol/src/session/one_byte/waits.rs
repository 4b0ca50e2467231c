//! How long a step waits for members, and how fast lists may follow each other. All of it is the sequencer's own policy.
//!
//! A step of k members moves the parameters sqrt(k) times as far downhill as a step of one. So it is worth lengthening by the
//! square root of the factor by which that multiplies its members.

use crate::basics::time::{Span, Time};

/// Samples wait at least this long for the others', to allow for the network.
const MIN_WAIT: Span = Span::millis(200);
/// A step may always take this percentage of the present members' time, to allow for jitter.
const MIN_PERCENT: u64 = 125;
/// Members that a step needs may be this many times as slow as the present ones, ...
pub(super) const MAX_SLOWDOWN: u64 = 16;
/// ... and have this many times the allowance for the network, or the time of recent steps.
const NEEDED_FACTOR: u64 = 4;
/// The shortest interval between two lists, because no peer accepts more than 200 messages per second from another
/// (`network`: `control/rate`).
pub(super) const MIN_INTERVAL: Span = Span::millis(10);
/// A list's bytes on the wire besides its samples, with the acknowledgement of the receiver's.
const LIST_OVERHEAD: u64 = 150;

/// When a member's samples of a step arrived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    pub at: Time,
    /// The time since the member could begin that step.
    pub took: Span,
}

/// A step that some members have not delivered yet.
#[derive(Debug)]
pub(super) struct OpenStep {
    /// When the step before it was listed, or the batch began.
    pub began: Time,
    pub arrivals: Vec<Arrival>,
    /// The number of awaited members whose samples are missing.
    pub missing: usize,
    /// The extra wait in a batch's first step.
    pub opening: Span,
    /// Whether members measure their next step while they wait.
    pub runs_ahead: bool,
}

impl OpenStep {
    /// Until when the missing members are worth waiting for. There is no end before the first samples arrive.
    pub(crate) fn worth_until(&self) -> Option<Time> {
        let (first, pace) = self.first_and_pace()?;
        let here = self.arrivals.len() as u64;
        let percent = (100 * 100 * (here + self.missing as u64) / here).isqrt().max(MIN_PERCENT);
        // The wait costs nothing until a member runs out of work.
        let idle = self.arrivals.iter().filter(|_| self.runs_ahead).map(|one| one.at + one.took).min();
        let speedup = (self.began + Span(pace.times(percent).0 / 100)).max(idle.unwrap_or(first));
        Some(speedup.max(first + MIN_WAIT) + self.opening)
    }

    /// Until when the missing members are waited for if the step needs them, when steps have `lately` taken this long.
    pub(crate) fn needed_until(&self, lately: Span) -> Option<Time> {
        let (first, pace) = self.first_and_pace()?;
        Some(first + pace.times(MAX_SLOWDOWN).max(lately.max(MIN_WAIT + self.opening).times(NEEDED_FACTOR)))
    }

    /// Since when samples have waited, and the time of the slowest member that has delivered.
    fn first_and_pace(&self) -> Option<(Time, Span)> {
        let first = self.arrivals.iter().map(|one| one.at).min()?.max(self.began);
        Some((first, self.arrivals.iter().map(|one| one.took).max()?))
    }
}

/// The time in which a list of this many `samples` to all its `receivers` fills half of a link of `rate` bytes per second.
pub(super) fn sending_time(samples: usize, receivers: usize, rate: u64) -> Span {
    Span(Span::seconds(2 * receivers as u64 * (samples as u64 + LIST_OVERHEAD)).0 / rate.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time::default() + Span::seconds(seconds)
    }

    fn step(seconds: &[u64], missing: usize) -> OpenStep {
        let arrival = |took: &u64| Arrival { at: at(*took), took: Span::seconds(*took) };
        let arrivals = seconds.iter().map(arrival).collect();
        OpenStep { began: at(0), arrivals, missing, opening: Span::ZERO, runs_ahead: false }
    }

    #[test]
    fn a_step_waits_as_long_as_the_missing_members_are_worth() {
        assert_eq!(step(&[], 4).worth_until(), None);
        assert_eq!(step(&[30], 3).worth_until(), Some(at(60)));
        assert_eq!(step(&[30], 8).worth_until(), Some(at(90)));
        assert_eq!(step(&[30, 33, 40], 1).worth_until(), Some(at(50)));
        assert_eq!(OpenStep { runs_ahead: true, ..step(&[30, 33, 40], 1) }.worth_until(), Some(at(60)));
        assert_eq!(step(&[30], 3).needed_until(Span::ZERO), Some(at(510)));
    }
}
