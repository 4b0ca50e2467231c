//! The competitive mode. A loss-based flow fills the queue, and a flow that follows the delay would give way until it has
//! nothing left.
//!
//! A connection that has not seen an empty queue for a while lowers its window for a moment, as BBR's ProbeRTT does. That also
//! renews its base round trip. If most of the queue stays, it is somebody else's. The node's transfers then together keep at least
//! a fraction of the window that one CUBIC flow (RFC 9438) would have with their losses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use super::{BETA, JITTER, LEAST_WINDOW};

/// The seconds between two probes.
const PERIOD: u64 = 5;
/// The shortest probe.
const PROBE: Duration = Duration::from_millis(200);
/// A queue is somebody else's if a probe leaves this share of it, and this many seconds.
const STAYS: f64 = 0.6;
const LEAST_QUEUE: f64 = 0.045;
/// The time for which QUIC delays the acknowledgement of a single packet.
const ACK_DELAY: f64 = 0.025;
/// The fraction of CUBIC's window that a node takes. A smaller flow also sees fewer losses, so its share of the link is larger
/// than this.
const FRACTION: f64 = 0.6;

/// CUBIC's window as a function of the time since the last loss, in packets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cubic {
    pub since: Instant,
    /// The window before that loss.
    pub peak: f64,
}

impl Cubic {
    pub(super) fn window(&self, now: Instant, rtt: f64) -> f64 {
        const C: f64 = 0.4;
        let seconds = now.saturating_duration_since(self.since).as_secs_f64();
        let cubic = C * (seconds - (self.peak * (1.0 - BETA) / C).cbrt()).powi(3) + self.peak;
        cubic.max(BETA * self.peak + 3.0 * (1.0 - BETA) / (1.0 + BETA) * seconds / rtt)
    }
}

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
    /// The window of those that compete, and when one last asked for it.
    cubic: Option<(Cubic, Instant)>,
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

    /// CUBIC's window. It starts from `current` if no connection has competed lately.
    fn cubic(&self, now: Instant, rtt: f64, current: f64) -> f64 {
        let mut state = self.lock();
        let recent = state.cubic.filter(|(_, used)| now < *used + Duration::from_secs(3 * PERIOD));
        let cubic = recent.map_or(Cubic { since: now, peak: current / BETA }, |(cubic, _)| cubic);
        state.cubic = Some((cubic, now));
        cubic.window(now, rtt)
    }
}

/// One acknowledgement. Times are in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub now: Instant,
    pub sent: Instant,
    pub base: f64,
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
    /// The queueing delay before it, and the lowest since.
    before: f64,
    lowest: f64,
}

/// The state of one connection.
#[derive(Debug, Clone)]
pub(super) struct Competition {
    transfers: Arc<Transfers>,
    share: Share,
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
        self.probe
            .filter(|probe| probe.ended.is_none())
            .map_or(window.max(self.share.floor), |probe| probe.window)
    }

    /// Returns `None` for a packet of a probe.
    pub(super) fn observe(&mut self, sample: Sample) -> Option<Share> {
        let Sample { now, base, rtt, window, is_full, .. } = sample;
        let (second, queue) = (self.transfers.second(now), rtt - base);
        if is_full && self.counted.replace(second) != Some(second) {
            self.share.transfers = self.transfers.count(second).into();
        }
        if self.is_probing(sample) {
            return None;
        }
        self.was_empty |= queue < JITTER / 2.0 && !is_full;
        self.competes &= queue >= JITTER / 2.0 || is_full;
        if std::mem::replace(&mut self.period, second / PERIOD) != self.period
            && !std::mem::take(&mut self.was_empty)
        {
            // This takes twice the queue's share off the window.
            let window = (window * (1.0 - 2.0 * queue / rtt).max(0.25)).max(1.0);
            self.probe = Some(Probe { began: now, ended: None, window, before: queue, lowest: queue });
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
    fn is_probing(&mut self, Sample { now, sent, base, .. }: Sample) -> bool {
        let Some(probe) = &mut self.probe else { return false };
        let delayed = if probe.window < 2.0 { ACK_DELAY } else { 0.0 };
        if probe.ended.is_some_and(|ended| sent > ended) {
            self.competes = probe.lowest - delayed > (STAYS * probe.before).max(LEAST_QUEUE);
            (self.probe, self.probed) = (None, now);
        } else if sent > probe.began {
            probe.lowest = probe.lowest.min(now.saturating_duration_since(sent).as_secs_f64() - base);
            probe.ended = probe.ended.or((now >= probe.began + PROBE).then_some(now));
        }
        self.probe.is_some()
    }

    /// A packet that was sent at `sent` is lost.
    pub(super) fn lost(&self, now: Instant, sent: Instant) {
        if self.competes
            && self.probe.is_none()
            && sent > self.probed
            && let Some((cubic, _)) = &mut self.transfers.lock().cubic
            && sent > cubic.since
        {
            *cubic = Cubic { since: now, peak: self.share.floor * self.share.transfers / FRACTION };
        }
    }
}
