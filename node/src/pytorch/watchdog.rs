//! Tells a trainer that hangs from one that is slow.

use std::time::Duration;

/// A trainer that has taken steps hangs if it neither answers nor uses the CPU for this long, ...
const IDLE: Duration = Duration::from_secs(20);
/// ... or gives no answer for this long, as when it waits for a stuck GPU. Its start and its first steps may be idle for as long.
const BUSY: Duration = Duration::from_secs(600);
/// Neither limit is less than this many times its slowest answer.
const MARGIN: u32 = 10;
/// A session that is closing waits no longer.
const CLOSING: Duration = Duration::from_secs(45);

/// What the node waits for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Awaited {
    /// The trainer has yet to load its model and connect.
    Start,
    /// The trainer's part of the exchange with this number.
    Answer(u64),
}

/// What the node sees of its trainer.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub awaited: Option<Awaited>,
    /// That of all its living processes, so it may fall.
    pub cpu_time: Option<Duration>,
    pub has_trained: bool,
    pub is_closing: bool,
}

/// It adds up the intervals between readings, so the time in which the node itself was stopped does not count.
#[derive(Default)]
pub(super) struct Watchdog {
    latest: (Option<Awaited>, Option<Duration>),
    waited: Duration,
    idle: Duration,
    slowest: Duration,
}

impl Watchdog {
    /// Takes a reading, one `interval` after the last. If the trainer hangs, it returns for how long it has not answered.
    pub(super) fn observe(&mut self, reading: Reading, interval: Duration) -> Option<Duration> {
        let Reading { awaited, cpu_time, has_trained, is_closing } = reading;
        let (last_awaited, last_cpu_time) = std::mem::replace(&mut self.latest, (awaited, cpu_time));
        if awaited.is_none() || awaited != last_awaited {
            if last_awaited != Some(Awaited::Start) {
                self.slowest = self.slowest.max(self.waited);
            }
            (self.waited, self.idle) = (Duration::ZERO, Duration::ZERO);
            return None;
        }
        self.waited += interval;
        self.idle = if cpu_time.is_some() && cpu_time == last_cpu_time {
            self.idle + interval
        } else {
            Duration::ZERO
        };
        let usual = self.slowest * MARGIN;
        let hangs = match has_trained && awaited != Some(Awaited::Start) {
            true => self.idle >= IDLE.max(usual) || self.waited >= BUSY.max(usual),
            false => self.idle >= BUSY,
        };
        (hangs || is_closing && self.waited >= CLOSING).then_some(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds after which an exchange counts as hung, if it does within two hours. An `earlier` one has taken so many.
    fn seconds_until_hung(earlier: u64, is_busy: bool, has_trained: bool, is_closing: bool) -> Option<u64> {
        let mut watchdog = Watchdog::default();
        (0..7200).find_map(|second| {
            let awaited = Some(Awaited::Answer(if second <= earlier { 1 } else { 3 }));
            let cpu_time = Some(Duration::from_secs(if is_busy { second } else { second.min(earlier) }));
            let reading = Reading { awaited, cpu_time, has_trained, is_closing };
            watchdog.observe(reading, Duration::from_secs(1)).map(|waited| waited.as_secs())
        })
    }

    #[test]
    fn a_slow_or_starting_trainer_gets_more_time_than_a_frozen_one() {
        assert_eq!(seconds_until_hung(1, false, true, false), Some(20));
        assert_eq!(seconds_until_hung(30, false, true, false), Some(300));
        assert_eq!(seconds_until_hung(1, true, true, false), Some(600));
        assert_eq!(seconds_until_hung(300, true, true, false), Some(3000));
        assert_eq!(seconds_until_hung(0, false, false, false), Some(600));
        assert_eq!(seconds_until_hung(0, true, false, false), None);
        assert_eq!(seconds_until_hung(0, true, false, true), Some(45));
    }

    #[test]
    fn a_start_that_hangs_is_noticed_and_a_long_one_excuses_no_answer() {
        // It uses the CPU for 900 seconds, and then freezes.
        for (frozen_in, expected) in [(Awaited::Start, 1500), (Awaited::Answer(1), 921)] {
            let mut watchdog = Watchdog::default();
            let hung_at = (0..7200).find(|&second| {
                let awaited = Some(if second <= 900 { Awaited::Start } else { frozen_in });
                let cpu_time = Some(Duration::from_secs(second.min(900)));
                let reading = Reading { awaited, cpu_time, has_trained: true, is_closing: false };
                watchdog.observe(reading, Duration::from_secs(1)).is_some()
            });
            assert_eq!(hung_at, Some(expected));
        }
    }
}
