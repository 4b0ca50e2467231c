//! Decides which snapshots are written, and how long they and the later blobs are kept.
//!
//! A peer that downloads a snapshot needs its pages and then the blobs of all later blocks. So after a
//! snapshot is superseded, it is kept for four times its download time at the session's minimum
//! bandwidth.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::report::counted_bytes;
use crate::agreed::block::{CertifiedBlock, Height};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::Hash;
use crate::basics::time::{Span, Time};
use crate::session::collect::blobs::needed_blobs;
use crate::session::context::{Context, page_bytes};
use crate::session::event::{Output, Record, Snapshot};

/// Snapshots that are kept in any case.
const ALWAYS: usize = 2;
/// Snapshots that are kept at most.
const AT_MOST: usize = 32;

/// This peer's snapshots.
#[derive(Debug, Default)]
pub(in crate::session) struct Snapshots {
    /// Height and time of those on disk, ascending.
    kept: VecDeque<(Height, Time)>,
    /// Blobs by the height whose block counted them.
    counted: BTreeMap<Height, Vec<Hash>>,
}

impl Snapshots {
    /// What a restart found; when they were made is not known.
    pub fn found(&mut self, now: Time, heights: &[Height]) {
        let latest = heights.len().saturating_sub(AT_MOST);
        self.kept = heights.iter().skip(latest).map(|height| (*height, now)).collect();
    }

    pub fn holdings(&self, to: Tell<'_>) {
        report_size(to, "snapshots", self.kept.len(), AT_MOST);
    }

    /// Drops the snapshots that no peer can still be downloading. Returns the oldest remaining height,
    /// or 0 while there is only one snapshot.
    fn retain(&mut self, now: Time, grace: Span) -> Height {
        while self.kept.len() > ALWAYS {
            let replaced = self.kept[1].1;
            if now < replaced + grace && self.kept.len() <= AT_MOST {
                break;
            }
            self.kept.pop_front();
        }
        let oldest = self.kept.front().filter(|_| self.kept.len() >= ALWAYS);
        oldest.map_or(0, |(height, _)| *height)
    }

    /// A block was applied: what it counted was written, and a snapshot may be due.
    pub fn is_due(&mut self, now: Time, cx: &mut Context, certified: &CertifiedBlock) -> bool {
        let height = certified.block.height;
        let block = &certified.block;
        let needed: u64 = needed_blobs(cx, block).iter().map(|(_, length)| length).sum();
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
        cx.writes.keep(if cx.options.keep_history { 0 } else { needed });
        cx.is_complete()
            || (occasion && cx.writes.wants_snapshot(now, height / every, page_bytes(cx.state.pages())))
    }

    /// Writes a snapshot, and releases the data that is no longer needed.
    pub fn store(&mut self, now: Time, cx: &mut Context, snapshot: Snapshot, needed: BTreeSet<Hash>) {
        cx.writes.wrote_snapshot(now, page_bytes(snapshot.pages()));
        self.kept.push_back((snapshot.height(), now));
        let from = self.retain(now, cx.longest_download(snapshot.pages()).times(4));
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
