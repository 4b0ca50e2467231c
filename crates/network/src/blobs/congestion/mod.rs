//! Congestion control for blobs: it follows the queueing delay, so it keeps the queue short and ignores random loss.
//!
//! The window follows FAST TCP (Wei, Jin, Low and Hegde 2006, doi 10.1109/TNET.2006.886335), applied per acknowledgement:
//!
//! ```text
//! w <- min(2 w, (1 - gamma) w + gamma (w base / rtt + alpha))        once per round trip
//! ```
//!
//! In equilibrium a flow keeps `alpha` bytes in the bottleneck's queue, so flows share it evenly whatever their round trips.
//! Three parts come from Copa (Arun and Balakrishnan, NSDI 2018): `rtt` is the standing round trip, the smallest of the
//! latest samples; slow start ends by delay; and a competitive mode (`competition.rs`) keeps loss-based flows from starving
//! this one. The rest adapts them to a node: its transfers share one `alpha`, `base` includes an allowance for jitter, and
//! loss counts as congestion only above [`MOST_LOSS`], or if a short queue overflows (`overflow.rs`).

mod competition;
mod cubic;
#[cfg(test)]
mod model;
mod overflow;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;

use competition::{Competition, Share, Transfers};
use cubic::BETA;
use overflow::Overflow;

/// The packets that all of a node's transfers together keep in the queue.
const ALPHA: f64 = 8.0;
const GAMMA: f64 = 0.5;
/// Queueing delay up to this many seconds is taken for jitter.
const JITTER: f64 = 0.010;
/// In a tunnel, packets also wait for the outer connection, whose window grows only while they do.
const TUNNEL_JITTER: f64 = 0.060;
/// The growth per round trip while the queue is empty, after slow start.
const GROWTH: f64 = 0.25;
/// A larger share of lost packets is congestion, whatever the delay. It is measured over `LOSS_SAMPLE` packets.
const MOST_LOSS: f64 = 0.06;
const LOSS_SAMPLE: f64 = 200.0;
/// The first and the smallest window, in packets. With fewer than two, every acknowledgement would be a delayed one.
const FIRST_WINDOW: f64 = 10.0;
const LEAST_WINDOW: f64 = 2.0;

/// The smallest value of the current span of time and of the one before.
#[derive(Debug, Clone, Copy)]
struct RecentMinimum {
    since: Instant,
    current: f64,
    previous: f64,
}

impl RecentMinimum {
    fn new(now: Instant) -> RecentMinimum {
        RecentMinimum { since: now, current: f64::INFINITY, previous: f64::INFINITY }
    }

    fn add(&mut self, now: Instant, value: f64, span: Duration) -> f64 {
        if now >= self.since + span {
            *self = RecentMinimum { previous: self.current, ..RecentMinimum::new(now) };
        }
        self.current = self.current.min(value);
        self.current.min(self.previous)
    }
}

/// The controller of one connection. Windows are in packets, and times in seconds.
#[derive(Debug, Clone)]
struct Fast {
    jitter: f64,
    packet: f64,
    window: f64,
    in_flight: f64,
    is_starting: bool,
    standing: RecentMinimum,
    /// The packets that were acknowledged or lost in the current sample, and the lost ones.
    settled: f64,
    lost: f64,
    reduced_at: Instant,
    competition: Competition,
    overflow: Overflow,
}

impl Fast {
    fn new(transfers: Arc<Transfers>, now: Instant, packet: u16) -> Fast {
        Fast {
            jitter: JITTER,
            packet: packet.into(),
            window: FIRST_WINDOW,
            in_flight: FIRST_WINDOW,
            is_starting: true,
            standing: RecentMinimum::new(now),
            settled: 0.0,
            lost: 0.0,
            reduced_at: now,
            competition: Competition::new(transfers, now),
            overflow: Overflow::new(now),
        }
    }

    fn packets(&self) -> f64 {
        self.competition.adjust(self.window)
    }

    fn acknowledged(&mut self, now: Instant, sent: Instant, packets: f64, app_limited: bool) {
        let sample = now.saturating_duration_since(sent).max(Duration::from_micros(1));
        let rtt = self.standing.add(now, sample.as_secs_f64(), sample / 4);
        let is_full = !app_limited && 2.0 * (self.in_flight + packets) >= self.packets();
        self.settled += packets;
        if self.settled >= LOSS_SAMPLE {
            (self.settled, self.lost) = (0.0, 0.0);
        }
        let seen = competition::Sample { now, sent, rtt, window: self.packets(), is_full };
        let earlier = self.competition.base;
        let (share, base) = (self.competition.observe(seen), self.competition.base);
        if base > earlier + self.jitter {
            self.overflow.route_grew(now, base);
        }
        self.overflow.observe(sent, sample, base);
        // What a probe delivers says nothing about this window.
        let Some(Share { transfers, floor }) = share else { return };

        let fast = GAMMA * ((base + self.jitter) / rtt - 1.0 + ALPHA / transfers / self.window);
        self.is_starting &= fast > 0.0;
        let growth = match rtt - base {
            queue if queue < self.jitter && self.is_starting => 1.0,
            queue if queue < self.jitter / 2.0 => fast.max(GROWTH),
            _ => fast,
        };
        let wanted = self.window + packets * growth.min(f64::from(is_full));
        self.window = self.overflow.limit(now, wanted, base).max(floor);
    }

    /// `packets` is zero if a router marked a packet instead of dropping it.
    fn congested(&mut self, now: Instant, sent: Instant, packets: f64) {
        self.competition.lost(now, sent);
        if self.overflow.is_regrowing() {
            return;
        }
        let Share { transfers, floor } = self.competition.share;
        // At its floor, the window follows the losses already.
        if self.window > floor + 1.0 {
            self.overflow.lost(now, sent, self.window, transfers, self.competition.base);
        }
        if sent <= self.reduced_at {
            return;
        }
        (self.settled, self.lost) = (self.settled + packets, self.lost + packets);
        if packets == 0.0 || self.lost > MOST_LOSS * LOSS_SAMPLE {
            self.window = (BETA * self.window).max(LEAST_WINDOW);
            (self.settled, self.lost, self.reduced_at, self.is_starting) = (0.0, 0.0, now, false);
        }
    }
}

impl Controller for Fast {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, _: &RttEstimator) {
        self.acknowledged(now, sent, bytes as f64 / self.packet, app_limited);
    }

    fn on_end_acks(&mut self, _: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.in_flight = in_flight as f64 / self.packet;
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.congested(now, sent, lost_bytes as f64 / self.packet);
        if is_persistent {
            (self.window, self.is_starting) = (LEAST_WINDOW, true);
            self.competition.give_up();
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.packet = mtu.into();
    }

    /// quinn sends a packet only if that leaves the window not quite full.
    fn window(&self) -> u64 {
        (self.packets() * self.packet) as u64 + 1
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        (FIRST_WINDOW * self.packet) as u64
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Builds the controllers of this process. All its sessions share one uplink.
#[derive(Debug)]
pub(super) struct Factory {
    pub is_tunnel: bool,
}

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        static TRANSFERS: LazyLock<Arc<Transfers>> = LazyLock::new(|| Arc::new(Transfers::by_wall_clock()));
        let jitter = if self.is_tunnel { TUNNEL_JITTER } else { JITTER };
        Box::new(Fast { jitter, ..Fast::new(TRANSFERS.clone(), now, mtu) })
    }
}
