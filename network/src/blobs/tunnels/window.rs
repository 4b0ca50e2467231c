//! Delay-based congestion control for tunnels, in the spirit of LEDBAT (RFC 6817).
//!
//! A tunnel loses no packets, so a loss-based controller would fill every buffer on the way, and votes and pings on the
//! same connection would wait behind megabytes. This window grows while the queueing delay is short and shrinks otherwise.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;

/// The queueing delay above which the window shrinks.
const TARGET: Duration = Duration::from_millis(400);
/// The window's bounds, in bytes.
const SMALLEST: u64 = 32 << 10;
const LARGEST: u64 = 2 << 20;

/// The bytes that may be in flight.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DelayWindow(u64);

impl Default for DelayWindow {
    fn default() -> DelayWindow {
        DelayWindow(SMALLEST)
    }
}

impl DelayWindow {
    /// Over one round trip, the window grows by half or shrinks by half.
    fn acknowledged(&mut self, bytes: u64, queued: Duration, app_limited: bool) {
        if queued > TARGET {
            self.0 = self.0.saturating_sub(bytes / 2).max(SMALLEST);
        } else if !app_limited {
            self.0 = (self.0 + bytes / 2).min(LARGEST);
        }
    }
}

impl Controller for DelayWindow {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.acknowledged(bytes, now.saturating_duration_since(sent).saturating_sub(rtt.min()), app_limited);
    }

    fn on_congestion_event(&mut self, _: Instant, _: Instant, _: bool, lost_bytes: u64) {
        self.0 = self.0.saturating_sub(lost_bytes).max(SMALLEST);
    }

    fn on_mtu_update(&mut self, _: u16) {}

    fn window(&self) -> u64 {
        self.0
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(*self)
    }

    fn initial_window(&self) -> u64 {
        SMALLEST
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

impl ControllerFactory for DelayWindow {
    fn build(self: Arc<Self>, _: Instant, _: u16) -> Box<dyn Controller> {
        Box::new(*self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Sends for a minute through a link with an unlimited buffer and a round trip of 100 ms. Returns the share of the
    /// link that was used and the longest queueing delay in seconds.
    fn through_link(bytes_per_second: f64) -> (f64, f64) {
        const PACKET: u64 = 1452;
        let mut window = DelayWindow::default();
        let mut in_flight: VecDeque<(f64, f64)> = VecDeque::new();
        let (mut now, mut link_free, mut delivered, mut longest) = (0.0_f64, 0.0_f64, 0, 0.0_f64);
        while now < 60.0 {
            while (in_flight.len() as u64 + 1) * PACKET <= window.window() {
                link_free = link_free.max(now) + PACKET as f64 / bytes_per_second;
                in_flight.push_back((link_free + 0.1, link_free - now));
            }
            let (acknowledged_at, queued) = in_flight.pop_front().unwrap();
            window.acknowledged(PACKET, Duration::from_secs_f64(queued), false);
            (now, delivered, longest) = (acknowledged_at, delivered + PACKET, longest.max(queued));
        }
        (delivered as f64 / now / bytes_per_second, longest)
    }

    #[test]
    fn the_link_is_filled_and_messages_wait_less_than_a_second() {
        for megabits in [1.0, 10.0, 100.0] {
            let (used, delay) = through_link(megabits * 125_000.0);
            assert!(used > 0.95 && delay < 1.0, "{megabits} Mbit/s: {used} of the link, {delay} s");
        }
    }
}
