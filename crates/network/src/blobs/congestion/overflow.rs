//! Sharing a short queue, which overflows before its delay would slow a transfer down.
//!
//! After a loss in such a queue, the window grows no faster than a fraction of CUBIC's. An overflow comes with more delay than
//! usual. If losses keep coming without that, the link loses packets at random, and none of them counts for a while.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::cubic::Cubic;

/// A queue of fewer seconds is taken for empty.
const EMPTY: f64 = 0.003;
/// In a queue of more seconds, a transfer gives way because of the delay.
const SHORT: f64 = 0.07;
/// The usual delay is a mean over this many seconds.
const MEMORY: f64 = 2.0;
/// An overflow has at least this multiple of it.
const RISE: f64 = 1.05;
/// A link is lossy once this many round trips had a random loss. Each one with an overflow takes `DOUBT` off that count.
const RANDOM_LOSSES: f64 = 2.5;
const DOUBT: f64 = 0.5;
/// On a short route they must add up to this many seconds too, since chance has more tries there.
const RANDOM_TIME: f64 = 0.4;
/// How long that is believed.
const LOSSY: Duration = Duration::from_secs(20);
/// How long losses do not count after the route became longer.
const REGROWTH: Duration = Duration::from_secs(8);
/// The fraction of CUBIC's growth that a node's transfers take together.
const PACE: f64 = 0.25;

/// The state of one connection. Times are in seconds.
#[derive(Debug, Clone)]
pub(super) struct Overflow {
    /// When the packets of the last round trip were sent, and the queueing delay that each met.
    recent: VecDeque<(Instant, f64)>,
    usual: f64,
    /// When the last round trip with a loss began.
    lost_at: Instant,
    random_losses: f64,
    lossy_until: Instant,
    /// When the regrowth ends, and the longer round trip that began it.
    regrowth: Option<(Instant, f64)>,
    /// CUBIC's window, and the part of it that this connection takes for each second of its base round trip.
    cubic: Option<(Cubic, f64)>,
}

impl Overflow {
    pub(super) fn new(now: Instant) -> Overflow {
        Overflow {
            recent: VecDeque::new(),
            usual: 0.0,
            lost_at: now,
            random_losses: 0.0,
            lossy_until: now,
            regrowth: None,
            cubic: None,
        }
    }

    /// Notes the delay of an acknowledged packet.
    pub(super) fn observe(&mut self, sent: Instant, rtt: Duration, base: f64) {
        let queue = rtt.as_secs_f64() - base;
        self.regrowth.take_if(|(until, route)| sent >= *until || base < *route - EMPTY);
        let gap = self.recent.back().map_or(rtt, |(last, _)| sent.saturating_duration_since(*last).min(rtt));
        self.usual += (queue.min(SHORT) - self.usual) * (gap.as_secs_f64() / MEMORY).min(1.0);
        while self.recent.get(1).is_some_and(|(second, _)| *second + rtt < sent) {
            self.recent.pop_front();
        }
        self.recent.push_back((sent, queue));
    }

    /// Lets the window grow back to its earlier rate. Its bursts overflow a short queue long before the link is full.
    pub(super) fn route_grew(&mut self, now: Instant, base: f64) {
        self.regrowth = self.cubic.map(|_| (now + REGROWTH, base));
    }

    /// Whether the window is on its way back to its ceiling, so that losses do not count.
    pub(super) fn is_regrowing(&self) -> bool {
        self.regrowth.is_some()
    }

    /// The window that is allowed in place of `wanted`. The ceiling grows with the route, so that the rate stays.
    pub(super) fn limit(&mut self, now: Instant, wanted: f64, base: f64) -> f64 {
        let Some((cubic, part)) = &mut self.cubic else { return wanted };
        let ceiling = *part * base * cubic.window(base);
        if wanted > ceiling && (self.regrowth.is_none() || cubic.window(base) < cubic.peak) {
            cubic.advance(now, base);
        }
        wanted.min(ceiling)
    }

    /// A packet that was sent at `sent` is lost.
    pub(super) fn lost(&mut self, now: Instant, sent: Instant, window: f64, transfers: f64, base: f64) {
        let before = self.recent.partition_point(|(other, _)| *other <= sent).checked_sub(1);
        let Some((_, queue)) = before.and_then(|before| self.recent.get(before).copied()) else { return };
        if sent <= self.lost_at || now < self.lossy_until || queue > SHORT {
            return;
        }
        self.lost_at = now;
        let has_risen = queue > (RISE * self.usual).max(EMPTY);
        self.random_losses = (self.random_losses + if has_risen { -DOUBT } else { 1.0 }).max(0.0);
        if self.random_losses >= RANDOM_LOSSES.max(RANDOM_TIME / base) {
            (self.lossy_until, self.random_losses, self.cubic) = (now + LOSSY, 0.0, None);
        } else if has_risen || (queue > EMPTY && self.cubic.is_none()) {
            // In a queue that is always full, the delay cannot rise until the window has been lowered once.
            let part = PACE / transfers;
            self.cubic = Some((Cubic::after_loss(now, window / part), part / base));
        }
    }
}
