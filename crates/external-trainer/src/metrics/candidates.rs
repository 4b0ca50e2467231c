//! Collects the sites' reports on each measured state until it can be judged.

use std::collections::{BTreeMap, VecDeque};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::State;

use crate::metrics::{Metrics, Reports};

/// The most states that wait for reports, and the most recent ones that are held in case another site reports on them.
const MAX_STATES: u64 = 16;
/// The memory for each of these two kinds. Two states may wait in any case.
const MAX_WAITING_BYTES: u64 = 1 << 29;
const MAX_RECENT_BYTES: u64 = 1 << 26;
/// A report may be this many blocks ahead of this peer.
const MAX_AHEAD: u64 = 64;

#[derive(Default)]
pub struct Candidate {
    /// It is missing if the first report came too late.
    pub state: Option<State>,
    pub reports: Reports,
}

#[derive(Default)]
pub struct Candidates {
    waiting: BTreeMap<Height, Candidate>,
    recent: VecDeque<State>,
    /// The last one that was taken. A late report opens it again.
    taken: (Height, Reports),
    /// The height of each site's latest report, and how far that was from the one before.
    intervals: BTreeMap<PeerKey, (Height, u64)>,
}

impl Candidates {
    /// Whether reports that last came at the height `last` are no longer expected at `height`: after three of the longest interval.
    pub fn has_lapsed(&self, last: Height, height: Height) -> bool {
        let longest = self.intervals.values().map(|(_, interval)| *interval).max().unwrap_or(0);
        height.saturating_sub(last) > 3 * longest + MAX_STATES
    }

    /// Holds on to the head for a while.
    pub fn remember(&mut self, head: &State) {
        if self.recent.back().is_none_or(|last| last.control.height != head.control.height) {
            self.recent.push_back(head.clone());
            if self.recent.len() as u64 > (MAX_RECENT_BYTES / bytes_of(head).max(1)).clamp(1, MAX_STATES) {
                self.recent.pop_front();
            }
        }
    }

    /// Finds the states that other sites have reported on, and drops those from before a rollback.
    pub fn follow(&mut self, head: &State) {
        self.waiting.retain(|height, _| !was_rolled_back(&head.control, *height));
        self.intervals.retain(|site, _| head.control.member(site).is_some());
        for state in &self.recent {
            if let Some(candidate) = self.waiting.get_mut(&state.control.height) {
                candidate.state.get_or_insert_with(|| state.clone());
            }
        }
    }

    /// Adds a report. This peer's own comes with its `state`.
    pub fn add(&mut self, site: PeerKey, metrics: Metrics, state: Option<State>, head: Height) {
        let interval = self.intervals.entry(site).or_default();
        if (interval.0 + 1..=head + MAX_AHEAD).contains(&metrics.height) {
            *interval = (metrics.height, metrics.height - interval.0);
        }
        let (taken, known) = &self.taken;
        let is_late = metrics.height == *taken;
        let is_repeated = is_late && state.is_none() && known.get(&site) == Some(&metrics);
        if is_repeated || !(*taken..=head + MAX_AHEAD).contains(&metrics.height) {
            return;
        }
        let reports = if is_late { known.clone() } else { Reports::new() };
        let candidate = self.waiting.entry(metrics.height).or_insert(Candidate { state: None, reports });
        candidate.reports.insert(site, metrics);
        candidate.state = state.or(candidate.state.take());
    }

    /// The state above this height that the most sites have measured, or the newest of several.
    pub fn most_measured(&self, above: Height) -> Option<&State> {
        let known = self.waiting.range(above + 1..).filter(|(_, candidate)| candidate.state.is_some());
        known.max_by_key(|(_, candidate)| candidate.reports.len())?.1.state.as_ref()
    }

    pub fn is_waiting(&self, head: Height) -> bool {
        self.waiting.range(..=head).next().is_some()
    }

    /// Takes the oldest candidate, unless one of the `sites` may still report on it, to judge by its `latest` report. A site
    /// that does not seem to validate is awaited only until there is another candidate.
    pub fn take(&mut self, head: &State, sites: &[PeerKey], latest: &Reports) -> Option<(Height, Candidate)> {
        let mut reached = self.waiting.range(..=head.control.height);
        let (height, newer) = (*reached.next()?.0, reached.count() as u64);
        let is_awaited = |site: &PeerKey| match latest.get(site) {
            Some(last) if !self.has_lapsed(last.height, height) => last.height < height,
            _ => newer == 0,
        };
        if sites.iter().any(is_awaited)
            && newer < (MAX_WAITING_BYTES / bytes_of(head).max(1)).clamp(2, MAX_STATES)
        {
            return None;
        }
        self.waiting.pop_first().inspect(|(_, candidate)| self.taken = (height, candidate.reports.clone()))
    }
}

/// Whether there has been a rollback after this height.
pub fn was_rolled_back(control: &ControlPage, height: Height) -> bool {
    control.changes().iter().any(|(at, change)| *at > height && change.rollback().is_some())
}

pub fn bytes_of(state: &State) -> u64 {
    state.pages().map(|page| page.bytes().len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_site_is_awaited_for_three_intervals_however_long_the_chain_is() {
        let mut candidates = Candidates::default();
        for (site, height) in [(1, 990), (1, 1000), (2, 999), (2, 1000)] {
            candidates.add(PeerKey([site; 32]), Metrics { height, ..Metrics::default() }, None, 1000);
        }
        assert_eq!([1030, 1050].map(|height| candidates.has_lapsed(1000, height)), [false, true]);
    }
}
