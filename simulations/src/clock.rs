//! A peer's local clock, which may drift. A session only ever sees this clock's time.

use driftless_protocol::basics::time::{Span, Time};

/// The speed of an exact clock, in parts per million.
const RIGHT: u32 = 1_000_000;
/// The largest drift, in parts per million.
const MOST: i32 = 500_000;

/// The clock of one run of a peer's process. As in `node`, it starts at zero.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    origin: Time,
    rate: u32,
}

impl Clock {
    /// A clock that starts now, with a drift in parts per million.
    pub(crate) fn new(now: Time, drift: i32) -> Clock {
        Clock { origin: now, rate: RIGHT.saturating_add_signed(drift.clamp(-MOST, MOST)) }
    }

    /// The simulation time at which it started.
    pub(crate) fn origin(&self) -> Time {
        self.origin
    }

    /// Its reading at a simulation time.
    pub(crate) fn local(&self, now: Time) -> Time {
        let passed = u128::from(now.since(self.origin).0) * u128::from(self.rate) / u128::from(RIGHT);
        Time(passed.try_into().unwrap_or(u64::MAX))
    }

    /// The first simulation time at which it reads `local`, so that a timer is never early.
    pub(crate) fn moment(&self, local: Time) -> Time {
        let passed = (u128::from(local.0) * u128::from(RIGHT)).div_ceil(u128::from(self.rate));
        self.origin + Span(passed.try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_gains_or_loses_what_its_drift_says() {
        let hour = Time(7) + Span::seconds(3600);
        let shown = |drift| Clock::new(Time(7), drift).local(hour).0;
        assert_eq!([shown(0), shown(500), shown(-500)], [3_600_000_000, 3_601_800_000, 3_598_200_000]);
        assert_eq!(shown(i32::MIN), 1_800_000_000, "the bound");
        assert_eq!(Clock::new(hour, 500).local(Time(0)), Time(0));
    }

    #[test]
    fn a_timer_is_due_at_the_first_moment_at_which_the_clock_shows_it() {
        for drift in [-500_000, -500, -1, 0, 1, 333, 500, 500_000] {
            let clock = Clock::new(Time(1_234), drift);
            for local in (0..3_000).chain(1_000_000_000..1_000_003_000).map(Time) {
                let due = clock.moment(local);
                assert!(clock.local(due) >= local, "{drift} {local:?}");
                assert!(local == Time(0) || clock.local(Time(due.0 - 1)) < local, "{drift} {local:?}");
            }
            assert!(clock.moment(Time(u64::MAX)).0 > u64::MAX / 2, "far away, and no overflow");
        }
    }
}
