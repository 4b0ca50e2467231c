//! Charges the control plane's traffic to a session's bandwidth caps. Messages cannot wait, so transfers slow down for them.

use std::time::{Duration, Instant};

use crate::session::node::Traffic;
use driftless_network::bandwidth::Limiter;
use driftless_network::blobs;
use driftless_network::control::Control;

/// The most of a cap that messages take from transfers, which would otherwise starve.
const MOST: f64 = 0.5;
/// Messages beyond that are charged later, but only for this long.
const MEMORY: Duration = Duration::from_secs(2);

pub(super) struct Overhead {
    at: Instant,
    seen: Traffic,
    owed: Traffic,
}

impl Overhead {
    pub(super) fn new(control: &Control) -> Overhead {
        Overhead { at: Instant::now(), seen: Traffic::of_control(control), owed: Traffic::default() }
    }

    pub(super) fn charge(&mut self, control: &Control, caps: &blobs::Traffic) {
        let seen = std::mem::replace(&mut self.seen, Traffic::of_control(control));
        let elapsed = std::mem::replace(&mut self.at, Instant::now()).elapsed();
        self.owed.sent = pay(&caps.up, self.owed.sent + self.seen.sent - seen.sent, elapsed);
        self.owed.received =
            pay(&caps.down, self.owed.received + self.seen.received - seen.received, elapsed);
    }
}

/// Charges what the time allows, and returns what is still owed.
fn pay(cap: &Limiter, owed: u64, elapsed: Duration) -> u64 {
    let most = |time: Duration| (cap.rate().limit().unwrap_or(0) as f64 * MOST * time.as_secs_f64()) as u64;
    let paid = owed.min(most(elapsed.min(MEMORY)));
    cap.charge(paid);
    (owed - paid).min(most(MEMORY))
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_network::bandwidth::Rate;

    #[test]
    fn messages_take_at_most_half_of_a_cap() {
        let (cap, tenth) = (Limiter::new(Rate::bytes_per_second(1000)), Duration::from_millis(100));
        assert_eq!([50, 80, 9000].map(|owed| pay(&cap, owed, tenth)), [0, 30, 1000]);
        assert_eq!(pay(&Limiter::new(Rate::UNLIMITED), 9000, tenth), 0);
    }
}
