//! The competitive mode. A loss-based flow fills the queue, and a flow that follows the delay would give way until it has
//! nothing left.
//!
//! A connection that has not seen an empty queue for a while lowers its window for a moment, as BBR's ProbeRTT does. If most
//! of the queue stays, it is somebody else's. The node's transfers then together keep at least a fraction of the window that one
//! CUBIC flow would have with their losses. If the next probe finds the same delay again, the route has become longer instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use super::cubic::{BETA, Cubic};
use super::{JITTER, LEAST_WINDOW};

/// The seconds between two probes.
const PERIOD: u64 = 5;
/// A connection that has not filled its window for more seconds is idle.
const IDLE: u64 = 3;
/// The shortest probe.
const PROBE: Duration = Duration::from_millis(200);
/// A queue is somebody else's if a probe leaves this share of it.
const STAYS: f64 = 0.6;
/// A probe says nothing about a queue of fewer seconds.
const LEAST_QUEUE: f64 = 0.012;
/// The seconds of queue that a probe must leave if the node has several transfers, which keep a queue of their own.
const OWN_QUEUE: f64 = 0.045;
/// A queue of this many seconds calls for a probe, even if it was empty a moment ago.
const CHANGED: f64 = 0.08;
/// If two probes in a row find the same round trip within these seconds, it is the route's. A loss-based flow's queue varies.
const STEADY: f64 = 0.003;
/// The fraction of CUBIC's window that a node takes. A smaller flow also sees fewer losses, so its share of the link is larger
/// than this.
const FRACTION: f64 = 0.6;
/// In a queue of more seconds, a probe lasts so long that it often coincides with a loss of the other flow.
const LONG_QUEUE: f64 = 0.15;
/// A node with this share of the link has no need to compete.
const MOST_SHARE: f64 = 0.35;
/// In a long queue, CUBIC would need minutes to catch up with an older flow. So a probe that finds less than this share of the
/// link raises the window towards it, by at most `MOST_GAIN`. Frequent losses, as among many flows, outweigh that.
const LEAST_SHARE: f64 = 0.25;
const MOST_GAIN: f64 = 4.0;
/// The time for which QUIC delays the acknowledgement of a single packet.
const ACK_DELAY: f64 = 0.025;

/// What the transfers of one node have in common.
#[derive(Debug)]
pub(super) struct Transfers {
    /// Seconds and periods count from here.
    epoch: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    second: u64,
    /// The connections that filled their windows in this second, and in the one before.
    busy: [u32; 2],
    /// The window of those that compete.
    cubic: Option<Cubic>,
}

impl Transfers {
    pub(super) fn new(epoch: Instant) -> Transfers {
        Transfers { epoch, state: Mutex::default() }
    }

    /// Nodes whose clocks agree probe at the same moments, so they do not take each other for loss-based flows.
    pub(super) fn by_wall_clock() -> Transfers {
        let (now, time) = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        let into_period = Duration::new(time.as_secs() % PERIOD, time.subsec_nanos());
        Transfers::new(now.checked_sub(into_period).unwrap_or(now))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn second(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.epoch).as_secs()
    }

    /// Counts one more busy connection in this second, and returns how many there are.
    fn count(&self, second: u64) -> u32 {
        let mut state = self.lock();
        if second > state.second {
            state.busy = [0, if second == state.second + 1 { state.busy[0] } else { 0 }];
            state.second = second;
        }
        state.busy[0] += 1;
        state.busy[0].max(state.busy[1])
    }

    /// Raises CUBIC's window by this factor.
    fn catch_up(&self, now: Instant, rtt: f64, factor: f64) {
        if let Some(cubic) = self.lock().cubic.as_mut().filter(|_| factor > 1.0) {
            cubic.scale(now, rtt, factor);
        }
    }

    /// CUBIC's window. It starts from `current` if no connection has competed lately.
    fn cubic(&self, now: Instant, rtt: f64, current: f64) -> f64 {
        let mut state = self.lock();
        state.cubic.take_if(|cubic| now >= cubic.used + Duration::from_secs(3 * PERIOD));
        state.cubic.get_or_insert(Cubic::after_loss(now, current / BETA)).advance(now, rtt)
    }
}

/// One acknowledgement. Times are in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub now: Instant,
    pub sent: Instant,
    pub rtt: f64,
    pub window: f64,
    /// Whether the window limits the connection.
    pub is_full: bool,
}

/// A connection's place among the node's transfers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub transfers: f64,
    /// Its smallest window, in packets.
    pub floor: f64,
}

#[derive(Debug, Clone, Copy)]
struct Probe {
    began: Instant,
    ended: Option<Instant>,
    window: f64,
    /// The fraction that it takes off the window.
    cut: f64,
    /// The base round trip when it began.
    base: f64,
    /// The round trip before it, and the lowest since.
    before: f64,
    lowest: f64,
}

/// The state of one connection.
#[derive(Debug, Clone)]
pub(super) struct Competition {
    transfers: Arc<Transfers>,
    pub share: Share,
    /// The round trip without a queue.
    pub base: f64,
    /// The lowest round trip of the last probe, and the share of the link that it found.
    last_lowest: f64,
    last_share: f64,
    /// That round trip, if the probe did not lower it.
    last_flat: Option<f64>,
    had_long_queue: bool,
    /// Whether the last probe that could tell left most of the delay.
    has_stayed: bool,
    /// The last second in which it was counted as busy.
    counted: Option<u64>,
    period: u64,
    /// Whether the queue was empty at some time in this period, other than in a probe.
    was_empty: bool,
    probe: Option<Probe>,
    /// When the last probe's result was known. Losses until then come from its end, when the window grows at once.
    probed: Instant,
    competes: bool,
}

impl Competition {
    pub(super) fn new(transfers: Arc<Transfers>, now: Instant) -> Competition {
        let (period, share) = (transfers.second(now) / PERIOD, Share { transfers: 1.0, floor: LEAST_WINDOW });
        Competition {
            transfers,
            share,
            base: f64::INFINITY,
            last_lowest: 0.0,
            last_share: 1.0,
            last_flat: None,
            had_long_queue: false,
            has_stayed: false,
            counted: None,
            period,
            was_empty: false,
            probe: None,
            probed: now,
            competes: false,
        }
    }

    /// The window that applies in place of the one that follows the delay.
    pub(super) fn adjust(&self, window: f64) -> f64 {
        self.probe.filter(|probe| probe.ended.is_none()).map_or(window, |probe| probe.window)
    }

    /// Returns `None` for a packet of a probe.
    pub(super) fn observe(&mut self, sample: Sample) -> Option<Share> {
        let Sample { now, rtt, window, is_full, .. } = sample;
        self.base = self.base.min(rtt);
        let (second, queue) = (self.transfers.second(now), rtt - self.base);
        let was_idle = self.counted.is_none_or(|counted| second > counted + IDLE);
        if is_full && self.counted.replace(second) != Some(second) {
            self.share.transfers = self.transfers.count(second).into();
        }
        if was_idle && (!is_full || self.share.transfers > 1.0) {
            // It would probe out of step with the node's other transfers, and take their queue for somebody else's.
            (self.period, self.probe) = (second / PERIOD, None);
        }
        if self.is_probing(sample) {
            return None;
        }
        self.was_empty |= queue < JITTER / 2.0 && !is_full;
        self.was_empty &= queue < CHANGED;
        self.competes &= queue >= JITTER / 2.0 || is_full;
        // Probes in a long queue come unevenly, or the other flow's losses could fall into step with them. Several
        // transfers must probe together, or each would take the others for loss-based flows.
        let waits = self.had_long_queue && self.share.transfers < 2.0 && second % (2 * PERIOD) < PERIOD / 2;
        if !waits
            && std::mem::replace(&mut self.period, second / PERIOD) != self.period
            && !std::mem::take(&mut self.was_empty)
        {
            // This takes twice the queue's share off the window.
            let lowered = (window * (1.0 - 2.0 * queue / rtt).max(0.25)).max(1.0);
            let (window, cut) = (lowered, 1.0 - lowered / window);
            self.probe = Some(Probe {
                began: now,
                ended: None,
                window,
                cut,
                base: self.base,
                before: rtt,
                lowest: rtt,
            });
        }
        if !self.competes {
            self.share.floor = LEAST_WINDOW;
        } else if is_full {
            let part = FRACTION / self.share.transfers;
            // It grows by at most one packet per acknowledgement, as in slow start.
            let floor = (part * self.transfers.cubic(now, rtt, window / part)).min(window + 1.0);
            self.share.floor = floor.max(LEAST_WINDOW);
        }
        Some(self.share)
    }

    /// Advances a probe, until a packet that was sent after it has been acknowledged.
    fn is_probing(&mut self, Sample { now, sent, .. }: Sample) -> bool {
        let Some(probe) = &mut self.probe else { return false };
        if probe.ended.is_some_and(|ended| sent > ended) {
            let probe = *probe;
            self.conclude(now, probe);
            (self.probe, self.probed) = (None, now);
        } else if sent > probe.began {
            probe.lowest = probe.lowest.min(now.saturating_duration_since(sent).as_secs_f64());
            probe.ended = probe.ended.or((now >= probe.began + PROBE).then_some(now));
        }
        self.probe.is_some()
    }

    /// Raises the base if this probe found the same round trip as the last one. `lowest` allows for a delayed acknowledgement.
    fn follow_route(&mut self, probe: Probe, lowest: f64) {
        let last = std::mem::replace(&mut self.last_lowest, lowest);
        if self.has_stayed && (lowest - last).abs() < STEADY {
            self.base = self.base.max(lowest.min(last));
        }
        // A probe that changed nothing had no delayed acknowledgement to allow for.
        let flat = (probe.before - probe.lowest < STEADY).then_some(probe.lowest);
        if let Some((new, old)) = flat.zip(std::mem::replace(&mut self.last_flat, flat))
            && (new - old).abs() < STEADY
            && probe.window < 2.0
        {
            self.base = self.base.max(new.min(old));
        }
    }

    /// Decides from a probe whose queue it is, or whether the route has become longer.
    fn conclude(&mut self, now: Instant, probe: Probe) {
        let lowest = probe.lowest - if probe.window < 2.0 { ACK_DELAY } else { 0.0 };
        self.follow_route(probe, lowest);
        let queue = probe.before - self.base;
        self.had_long_queue = queue > LONG_QUEUE;
        let is_alone = self.share.transfers < 2.0;
        if !is_alone {
            // Their probes do not coincide exactly, so only a clear result counts.
            self.competes = lowest - self.base > (STAYS * queue).max(OWN_QUEUE);
        }
        // If the base fell, it had included somebody else's queue, and may still do so.
        if queue < LEAST_QUEUE || self.base < probe.base - STEADY {
            return;
        }
        // In a full queue, the round trip falls by the fraction of all packets that the probe took out.
        let found = (1.0 - lowest / probe.before) / probe.cut;
        // One high reading may come from another flow that backed off just then.
        let share = found.min(self.last_share).max(LEAST_SHARE / MOST_GAIN);
        let was_behind = self.competes && self.last_share < LEAST_SHARE && self.had_long_queue;
        self.has_stayed = share < MOST_SHARE && (was_behind || lowest - self.base > STAYS * queue);
        self.last_share = found;
        self.competes = self.has_stayed && (is_alone || self.competes);
        if self.competes && is_alone {
            self.transfers.catch_up(now, probe.before, LEAST_SHARE / share);
        }
    }

    /// Ends the competitive mode, after persistent congestion (RFC 9002, section 7.6.2).
    pub(super) fn give_up(&mut self) {
        (self.competes, self.share.floor, self.probe) = (false, LEAST_WINDOW, None);
    }

    /// A packet that was sent at `sent` is lost.
    pub(super) fn lost(&self, now: Instant, sent: Instant) {
        if self.competes
            && self.probe.is_none()
            && sent > self.probed
            && let Some(cubic) = &mut self.transfers.lock().cubic
            && sent > cubic.since
        {
            *cubic = Cubic::after_loss(now, self.share.floor * self.share.transfers / FRACTION);
        }
    }
}
