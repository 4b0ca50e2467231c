//! Divides the daily disk write budget between contributions, snapshots and checkpoints.
//!
//! Every peer that may have to serve contributions writes them, whatever their size. Snapshots and
//! checkpoints share the rest, but get at least a fifth of the budget: a session without snapshots could
//! neither delete contributions nor admit new peers.

use super::cadence::{Cadence, DAY};
use crate::basics::time::{Span, Time};

/// The rate of contributions is a mean over the last day or two.
const WINDOW: Span = Span::seconds(2 * 24 * 3600);
/// Over less, a burst would be taken for a rate.
const AT_LEAST: Span = Span::seconds(3600);

/// The most bytes of contributions between two snapshots of this size, whatever the budget. Contributions stay on
/// disk until a snapshot replaces them, so this bounds the disk space, at the price of about half as many writes again.
pub(crate) fn most_between_snapshots(snapshot: u64) -> u64 {
    snapshot.saturating_mul(2).max(16_000_000_000)
}

/// The bytes of contributions after which a replaced snapshot of this size is deleted. A peer that downloads faster than
/// contributions arrive has fetched it and the contributions up to its successor by then. A slower one can never catch up.
pub(crate) fn most_after_replacement(snapshot: u64) -> u64 {
    (most_between_snapshots(snapshot) / 2).saturating_mul(3)
}

/// The writes of one session.
#[derive(Debug)]
pub struct Writes {
    /// Bytes that may be written in a day.
    budget: u64,
    /// Bytes of contributions since a moment.
    contributions: u64,
    since: Time,
    /// Snapshots: a third of what contributions leave.
    pub snapshots: Cadence,
    /// Checkpoints: two thirds of it.
    pub checkpoints: Cadence,
    /// Earlier states, once this peer keeps some: half of the checkpoints' share.
    states: Option<Cadence>,
    /// The bytes of contributions that wait for the next snapshot to replace them.
    backlog: u64,
    warned: bool,
}

impl Writes {
    /// At most this many bytes a day from now on.
    pub fn new(now: Time, budget: u64) -> Writes {
        let mut writes = Writes {
            budget,
            contributions: 0,
            since: now,
            snapshots: Cadence::new(0),
            checkpoints: Cadence::new(0),
            states: None,
            backlog: 0,
            warned: false,
        };
        writes.share_the_rest(now);
        writes
    }

    /// Records a write of `bytes` bytes of contributions.
    pub(crate) fn contributed(&mut self, now: Time, bytes: u64) {
        let lasted = now.since(self.since);
        if lasted > WINDOW {
            self.since += Span(lasted.0 / 2);
            self.contributions /= 2;
        }
        self.contributions = self.contributions.saturating_add(bytes);
        self.share_the_rest(now);
    }

    /// Records contributions that stay on disk until a snapshot replaces them.
    pub(crate) fn keep(&mut self, bytes: u64) {
        self.backlog = self.backlog.saturating_add(bytes);
    }

    /// Whether a snapshot of `bytes` bytes is due at the `number`-th occasion. Until the next one, `ahead` bytes of
    /// contributions are expected.
    pub(crate) fn wants_snapshot(&self, now: Time, number: u64, bytes: u64, ahead: u64) -> bool {
        self.snapshots.is_due_at(now, number)
            || self.backlog.saturating_add(ahead) > most_between_snapshots(bytes)
    }

    pub(crate) fn wrote_snapshot(&mut self, now: Time, bytes: u64) {
        self.snapshots.spent(now, bytes);
        self.backlog = 0;
    }

    /// Records the write of a state that is kept for later, if one is due. Returns whether it was.
    pub(crate) fn keep_state(&mut self, now: Time, bytes: u64) -> bool {
        let states = self.states.get_or_insert(Cadence::new(self.snapshots.share));
        states.is_due(now).then(|| states.spent(now, bytes)).is_some()
    }

    /// The daily bytes of contributions, returned once, when they leave too little for even the rarest
    /// snapshots and checkpoints.
    pub(crate) fn excess(&mut self, now: Time) -> Option<u64> {
        let rate = self.rate(now);
        let exceeds = now.since(self.since) >= AT_LEAST && rate > self.budget - self.least();
        let news = exceeds && !std::mem::replace(&mut self.warned, exceeds);
        news.then_some(rate)
    }

    fn rate(&self, now: Time) -> u64 {
        let lasted = now.since(self.since).max(AT_LEAST);
        let rate = u128::from(self.contributions) * u128::from(DAY.0) / u128::from(lasted.0);
        u64::try_from(rate).unwrap_or(u64::MAX)
    }

    fn least(&self) -> u64 {
        self.budget / 5
    }

    fn share_the_rest(&mut self, now: Time) {
        let rest = self.budget.saturating_sub(self.rate(now)).clamp(self.least(), self.least() * 3);
        self.snapshots.share = rest / 3;
        self.checkpoints.share = rest - rest / 3;
        if let Some(states) = &mut self.states {
            states.share = rest / 3;
            self.checkpoints.share -= states.share;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::manifest::Manifest;
    use crate::session::WRITES_PER_DAY;

    const DAYS: u64 = 20;

    /// Bytes written in 20 days of a `gpt:gpt2` session of `peers`, every slot counting all, and whether
    /// its user is warned that it is too much.
    fn days_of_gpt2(peers: u64, step: Span) -> (u64, bool) {
        let preset = Manifest::preset("gpt:gpt2").unwrap();
        let parameters = preset.model.parameters();
        // E3M0: 4 bits and a scale of 32 bits per 256 parameters. Measured in a session of three
        // processes: 64.17 MB per model, each written once.
        let model = parameters / 2 + parameters.div_ceil(256) * 4;
        let (outer, engine) = (parameters * 8, parameters * 12);
        let fragments = u64::from(preset.method.fragments());
        let slot = Span(step.0 * u64::from(preset.method.period()) / fragments);
        let mut writes = Writes::new(Time::default(), WRITES_PER_DAY);
        let (mut bytes, mut warned) = (0, false);
        for height in 1..=DAY.times(DAYS).0 / slot.0 {
            let now = Time(slot.times(height).0);
            writes.contributed(now, peers * model / fragments);
            bytes += peers * model / fragments;
            warned |= writes.excess(now).is_some();
            writes.keep(peers * model / fragments);
            if height % 16 == 0
                && writes.wants_snapshot(now, height / 16, outer, 16 * peers * model / fragments)
            {
                writes.wrote_snapshot(now, outer);
                bytes += outer;
            }
            if height % (4 * fragments) == 0 && writes.checkpoints.is_due(now) {
                writes.checkpoints.spent(now, engine);
                bytes += engine;
            }
        }
        (bytes, warned)
    }

    #[test]
    fn gpt2_at_h_100_writes_less_than_20_gb_a_day() {
        // One core takes 34 s for a step of 8,192 tokens.
        for (peers, seconds) in [(2, 34), (4, 34), (4, 17), (8, 34), (16, 60)] {
            let (bytes, warned) = days_of_gpt2(peers, Span::seconds(seconds));
            // What snapshots and checkpoints may use ahead is a quarter of a day's.
            let most = WRITES_PER_DAY * DAYS + WRITES_PER_DAY / 4;
            assert!(bytes <= most && !warned, "{peers} peers, {seconds} s a step: {bytes}");
        }
    }

    /// The budget alone would allow one of these snapshots in three days or more.
    #[test]
    fn a_snapshot_follows_16_gb_of_contributions_or_twice_its_size() {
        const GB: u64 = 1_000_000_000;
        for (size, expected) in [(4 * GB, [1, 17, 33, 49]), (10 * GB, [1, 21, 41, 61])] {
            let mut writes = Writes::new(Time::default(), WRITES_PER_DAY);
            let written = (1..=64).filter(|minute| {
                let now = Time(Span::seconds(60 * minute).0);
                writes.contributed(now, GB);
                writes.keep(GB);
                writes
                    .wants_snapshot(now, *minute, size, GB)
                    .then(|| writes.wrote_snapshot(now, size))
                    .is_some()
            });
            assert_eq!(written.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_budget_that_cannot_be_met_is_reported() {
        let (bytes, warned) = days_of_gpt2(4, Span::seconds(8));
        assert!(bytes > WRITES_PER_DAY * DAYS && warned, "{bytes}");
    }

    #[test]
    fn snapshots_and_checkpoints_have_three_fifths_while_contributions_leave_them() {
        let mut writes = Writes::new(Time::default(), 20_000);
        assert_eq!((writes.snapshots.share, writes.checkpoints.share), (4_000, 8_000));
        let hours = |from: u64, to: u64| (from..to).map(|hour| Time(Span::seconds(3600).times(hour).0));
        hours(1, 240).for_each(|now| writes.contributed(now, 7_200 / 24));
        assert_eq!((writes.snapshots.share, writes.checkpoints.share), (4_000, 8_000));
        hours(240, 480).for_each(|now| writes.contributed(now, 1_000));
        assert_eq!((writes.snapshots.share, writes.checkpoints.share), (1_333, 2_667));
    }
}
