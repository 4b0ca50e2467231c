//! Measures whether this peer's link is why it cannot follow a session. The voters see only that it is late.

use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::Message;
use tokio::task::AbortHandle;

use super::Driver;

/// The measurements lose half their weight in this time.
const HALF_LIFE: Duration = Duration::from_secs(120);
/// The link is a cause if transfers took this much more of the time than the planned link would have needed, ...
const LOST_SHARE: f64 = 0.1;
/// ... with this allowance for the round trips of each.
const ROUND_TRIPS: f64 = 0.5;

/// The recent use of one direction of the link.
#[derive(Debug, Default)]
struct Direction {
    /// The counter of bytes at the last measurement, and whether a transfer was under way.
    last: (u64, bool),
    /// The seconds by which the transfers took longer than planned.
    lost: f64,
}

impl Direction {
    fn measure(&mut self, seconds: f64, decay: f64, (bytes, is_busy): (u64, bool), planned: u64) {
        let (before, was_busy) = std::mem::replace(&mut self.last, (bytes, is_busy));
        self.lost *= decay;
        if was_busy {
            self.lost += seconds - bytes.saturating_sub(before) as f64 / planned as f64;
        } else if is_busy {
            self.lost -= ROUND_TRIPS;
        }
    }
}

/// The recent use of the link.
#[derive(Debug)]
pub(super) struct LinkUse {
    measured: Instant,
    seconds: f64,
    directions: [Direction; 2],
}

impl LinkUse {
    pub(super) fn new(now: Instant) -> LinkUse {
        LinkUse { measured: now, seconds: 0.0, directions: Default::default() }
    }

    /// Takes the bytes so far, whether a transfer is under way, and the planned rate, for the uplink and the downlink.
    fn measure(&mut self, now: Instant, states: [(u64, bool); 2], planned: [u64; 2]) {
        let seconds = now.duration_since(std::mem::replace(&mut self.measured, now)).as_secs_f64();
        let decay = 0.5_f64.powf(seconds / HALF_LIFE.as_secs_f64());
        self.seconds = self.seconds * decay + seconds;
        for ((direction, state), planned) in self.directions.iter_mut().zip(states).zip(planned) {
            direction.measure(seconds, decay, state, planned);
        }
    }

    fn is_slow(&self) -> bool {
        self.directions.iter().any(|direction| direction.lost > LOST_SHARE * self.seconds)
    }
}

impl Driver {
    /// Call it whenever transfers may have begun or ended.
    pub(super) fn measure_link(&mut self) {
        let Some(link) = self.parts.charter.features.planned_link else { return };
        let is_busy = [&self.pushes, &self.fetches].map(|all| !all.values().all(AbortHandle::is_finished));
        let traffic = self.parts.plane.traffic();
        let states = [(traffic.sent(), is_busy[0]), (traffic.received(), is_busy[1])];
        self.link_use.measure(Instant::now(), states, [link.up, link.down]);
    }

    /// Handles a peer's finding that this one cannot follow. The session's own warning asks for a faster link.
    pub(super) fn found_too_slow(&mut self, from: PeerKey) {
        // A full disk has had its own warning.
        if self.had_disk_trouble() || !self.session.state().control.seats.contains(&from) {
            return;
        }
        if self.link_use.is_slow() {
            let message = Message::TooSlow(self.parts.control.key());
            return self.feed(Input::Message { from, message });
        }
        self.warn_of_own_slowness(
            "this peer cannot follow the session, so its work is counted late or not at all. Its transfers are fast enough, so \
             its CPU or its disk is probably too slow or too busy. Stop other heavy programs, or raise this node's limits",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten minutes in which a megabyte is fetched in `transfer` seconds after each `pause`. The plan is 1 MB/s.
    fn is_slow(transfer: f64, pause: f64) -> bool {
        let (start, mut link, mut at, mut bytes) = (Instant::now(), None, 0.0, 0);
        while at < 600.0 {
            for (seconds, more, is_busy) in [(pause, 0, true), (transfer, 1_000_000, false)] {
                (at, bytes) = (at + seconds, bytes + more);
                let (now, states) = (start + Duration::from_secs_f64(at), [(0, false), (bytes, is_busy)]);
                link.get_or_insert(LinkUse::new(start)).measure(now, states, [1_000_000; 2]);
            }
        }
        link.unwrap().is_slow()
    }

    #[test]
    fn the_link_is_blamed_only_if_slow_transfers_take_much_of_the_time() {
        assert!(is_slow(10.0, 0.1) && is_slow(5.0, 10.0));
        assert!(!is_slow(1.2, 0.1), "the link is as planned");
        assert!(!is_slow(0.1, 30.0), "the machine is slow");
        assert!(!is_slow(3.0, 60.0), "the machine is far slower than the link");
    }
}
