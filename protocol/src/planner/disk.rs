//! Estimates a peer's disk use: snapshots, contributions since the older one, the chain, checkpoints.
//!
//! After a snapshot is superseded, it is kept for four times its download time at the session's minimum
//! bandwidth, or until too many contributions have arrived (`session/follow/snapshots.rs`); how often one is
//! written follows from the bytes that may be written in a day (`session/machines/writes.rs`). The dataset, and
//! contributions kept with `--keep-history`, are not counted.

use super::memory::{CHECKPOINTS_IN_FILES, moments};
use super::{Circumstances, Pace, Role, control};
use crate::agreed::manifest::Manifest;
use crate::session::follow::writes::{most_after_replacement, most_between_snapshots};

/// A node keeps its two latest checkpoints, but only the latest if that has this many bytes or more.
pub const LARGE_CHECKPOINT: u64 = 1 << 30;
/// Snapshots kept at least and at most, beside the one being written.
const SNAPSHOTS: (f64, f64) = (2.0, 32.0);
/// A node deletes old blocks as long as this many bytes of them remain, a file of a quarter of that at a time.
pub const KEPT_CHAIN: u64 = 4_000_000;
/// The database of votes and the log files.
const RECORDS: u64 = 6_000_000;
const DAY: f64 = 86_400.0;

/// Bytes on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Disk {
    /// Snapshots of the outer state, and the frozen base model of LoRA adapters.
    pub snapshots: u64,
    /// Contributions since the older snapshot.
    pub blobs: u64,
    /// The blocks that are kept, the database of votes and the log files.
    pub chain: u64,
    /// Parameters, optimizer and residual.
    pub checkpoints: u64,
    /// Bytes of contributions that are written in a day.
    pub written_a_day: u64,
}

impl Disk {
    /// All that is kept.
    pub fn total(&self) -> u64 {
        let Disk { snapshots, blobs, chain, checkpoints, .. } = *self;
        [blobs, chain, checkpoints].into_iter().fold(snapshots, u64::saturating_add)
    }
}

/// What a peer of a role keeps.
pub(super) fn disk(
    manifest: &Manifest,
    around: &Circumstances,
    role: Role,
    slots: f64,
    pace: &Pace,
    selected: u32,
    blobs: &[u64],
) -> Disk {
    let method = &manifest.method;
    let n = manifest.model.parameters();
    // Assumes the largest number of members.
    let kept = manifest.arrays() as f64 + f64::from(method.estimates().unwrap_or(0));
    let snapshot = n as f64 * 4.0 * kept;
    let contributions = blobs.iter().sum::<u64>() as f64 / blobs.len() as f64 * f64::from(selected);
    // A height for every slot.
    let height = pace.period / blobs.len() as f64;
    let (kept_per_slot, written) = match super::result_bytes(manifest) {
        0.0 => (contributions, contributions),
        result => (result, result + if role == Role::Voter { contributions } else { 0.0 }),
    };
    let a_day = written * DAY / height;
    let budget = around.writes_per_day as f64;
    let share = (budget - a_day).clamp(budget / 5.0, budget * 0.6) / 3.0;
    let time_of = |contributions: u64| contributions as f64 / kept_per_slot * height;
    let occasions = f64::from(manifest.snapshot_every) * height;
    let until_full = (time_of(most_between_snapshots(snapshot as u64)) / occasions).floor() * occasions;
    let apart = occasions.max((snapshot / share * DAY).min(until_full));
    // `new` raises the minimum bandwidth only as far as it must, however fast the planned links are.
    let download = snapshot / manifest.slowest_link.min(Manifest::USUAL_SLOWEST_LINK) as f64;
    let grace = (4.0 * download).min(time_of(most_after_replacement(snapshot as u64)));
    let kept = (1.0 + (grace / apart).ceil()).clamp(SNAPSHOTS.0, SNAPSHOTS.1);
    // A session without a token limit runs on after its learning rate schedule.
    let slots = if manifest.stop_at.is_some() { slots } else { f64::INFINITY };
    let heights = (kept * apart / height).min(slots);
    let block = control::messages(manifest, &around.peers, selected).block();
    let chain = (block * slots).min((block * heights).max(KEPT_CHAIN as f64) + KEPT_CHAIN as f64 / 4.0);
    let checkpoint = n * if method.feedback().is_some() { 16 } else { 12 };
    let kept_checkpoints = if checkpoint < LARGE_CHECKPOINT { 2 } else { 1 };
    // Moments that the optimizer does not have take no space in a file.
    let holes = if n < CHECKPOINTS_IN_FILES { 0 } else { 4 * (2 * n - moments(manifest)) };
    let base = manifest.origin.base().map_or(0, |file| file.length);
    Disk {
        snapshots: ((snapshot * (kept + 1.0)) as u64).saturating_add(base),
        blobs: (kept_per_slot * heights + written - kept_per_slot) as u64,
        chain: chain as u64 + RECORDS,
        checkpoints: match role {
            _ if method.is_lockstep() => 0,
            // One more is being written.
            Role::Contributor | Role::Voter => (kept_checkpoints + 1) * (checkpoint - holes),
            Role::Follower => 0,
        },
        written_a_day: a_day as u64,
    }
}
