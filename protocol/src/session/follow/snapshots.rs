//! Decides which snapshots are written, and how long they and the later blobs are kept.
//!
//! A peer that downloads a snapshot needs its pages and then the blobs of all later blocks. So after a
//! snapshot is superseded, it is kept for four times its download time at the session's minimum
//! bandwidth, unless so many contributions arrive meanwhile that such a peer could not catch up anyway.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::report::counted_bytes;
use crate::agreed::block::{CertifiedBlock, Height};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::Hash;
use crate::basics::time::{Span, Time};
use crate::session::collect::blobs::needed_blobs;
use crate::session::context::{Context, page_bytes};
use crate::session::event::{Output, Record, Snapshot};
use crate::session::machines::writes::most_after_replacement;

/// Snapshots that are kept in any case.
const ALWAYS: usize = 2;
/// Snapshots that are kept at most.
const AT_MOST: usize = 32;

/// This peer's snapshots.
#[derive(Debug, Default)]
pub(in crate::session) struct Snapshots {
    /// Those on disk, ascending.
    kept: VecDeque<Kept>,
    /// The bytes of all blobs that a joining peer would have needed since this process started.
    arrived: u64,
    /// Blobs by the height whose block counted them.
    counted: BTreeMap<Height, Vec<Hash>>,
}

/// A snapshot, and when it was written.
#[derive(Debug)]
struct Kept {
    height: Height,
    at: Time,
    arrived: u64,
}

impl Snapshots {
    /// What a restart found; when they were made is not known.
    pub(crate) fn found(&mut self, now: Time, heights: &[Height]) {
        let latest = heights.len().saturating_sub(AT_MOST);
        self.kept.clear();
        heights[latest..].iter().for_each(|height| self.add(now, *height));
    }

    fn add(&mut self, now: Time, height: Height) {
        self.kept.push_back(Kept { height, at: now, arrived: self.arrived });
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "snapshots", self.kept.len(), AT_MOST);
    }

    /// Drops the snapshots of `bytes` bytes that no peer can still use. Returns the oldest remaining height,
    /// or 0 while there is only one snapshot.
    fn retain(&mut self, now: Time, grace: Span, bytes: u64) -> Height {
        while self.kept.len() > ALWAYS {
            let successor = &self.kept[1];
            let is_useful = self.arrived - successor.arrived < most_after_replacement(bytes);
            if now < successor.at + grace && is_useful && self.kept.len() <= AT_MOST {
                break;
            }
            self.kept.pop_front();
        }
        let oldest = self.kept.front().filter(|_| self.kept.len() >= ALWAYS);
        oldest.map_or(0, |kept| kept.height)
    }

    /// A block was applied: what it counted was written, and a snapshot may be due.
    pub(crate) fn is_due(&mut self, now: Time, cx: &mut Context, certified: &CertifiedBlock) -> bool {
        let height = certified.block.height;
        let block = &certified.block;
        let needed: u64 = needed_blobs(cx, block).iter().map(|(_, length)| length).sum();
        self.arrived = self.arrived.saturating_add(needed);
        let averaged = if cx.is_voter() && !block.result().is_empty() { counted_bytes(block) } else { 0 };
        cx.writes.contributed(now, needed + averaged);
        if let Some(bytes) = cx.writes.excess(now) {
            let (day, budget) = (bytes / 1_000_000_000, cx.options.writes_per_day / 1_000_000_000);
            cx.warn(format!(
                "contributions alone write {day} GB to disk per day, too much for the {budget} GB allowed \
                 by --writes-per-day. Snapshots and checkpoints are already as rare as disk space allows, and \
                 contributions must be stored. Raise the limit, or join a session with a longer period \
                 (H)"
            ));
        }
        self.counted.insert(height, block.needed_blobs());
        let every = u64::from(cx.charter.manifest.snapshot_every);
        let occasion = height.is_multiple_of(every);
        // With the whole history, a snapshot frees no space.
        let replaceable = if cx.options.keep_history { 0 } else { needed };
        cx.writes.keep(replaceable);
        let ahead = replaceable.saturating_mul(every);
        cx.is_complete()
            || (occasion
                && cx.writes.wants_snapshot(now, height / every, page_bytes(cx.state.pages()), ahead))
    }

    /// Writes a snapshot, and releases the data that is no longer needed.
    pub(crate) fn store(&mut self, now: Time, cx: &mut Context, snapshot: Snapshot, needed: BTreeSet<Hash>) {
        let bytes = page_bytes(snapshot.pages());
        cx.writes.wrote_snapshot(now, bytes);
        if self.kept.is_empty() && cx.charter.link_budget.is_some() {
            // Early joiners start from the genesis state, and need the blobs after it as long as those after any snapshot.
            self.add(now, 0);
        }
        self.add(now, snapshot.height());
        let from = self.retain(now, cx.longest_download(snapshot.pages()).times(4), bytes);
        cx.outputs.push_back(Output::Retain { from });
        cx.persist(Record::Snapshot(snapshot));
        self.forget_blobs(cx, from, needed);
    }

    /// Blobs that only blocks up to this height name are not needed.
    fn forget_blobs(&mut self, cx: &mut Context, from: Height, mut needed: BTreeSet<Hash>) {
        let kept = self.counted.split_off(&(from + 1));
        let gone = std::mem::replace(&mut self.counted, kept);
        if cx.options.keep_history {
            return;
        }
        // A blob may have been announced again: what an open slot or a later block names stays.
        needed.extend(self.counted.values().flatten());
        let gone = gone.into_values().flatten().filter(|root| !needed.contains(root));
        let roots: Vec<Hash> = gone.collect();
        if !roots.is_empty() {
            cx.outputs.push_back(Output::Forget(roots));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// How many snapshots of 8 GB stay, if one is written every two hours after this many bytes of contributions.
    fn kept(between: u64) -> usize {
        let mut snapshots = Snapshots::default();
        for height in 1..=40 {
            let now = Time(Span::seconds(7200 * height).0);
            snapshots.arrived += between;
            snapshots.add(now, height);
            snapshots.retain(now, Span::seconds(20 * 3600), 8 * GB);
        }
        snapshots.kept.len()
    }

    #[test]
    fn a_snapshot_stays_for_its_grace_period_unless_no_peer_could_catch_up_from_it() {
        assert_eq!(kept(GB), 1 + 20 / 2);
        // A peer that just keeps up needs 8 GB for the snapshot and 16 GB for the contributions up to the next one.
        assert_eq!(kept(16 * GB), 1 + 24usize.div_ceil(16));
    }
}
