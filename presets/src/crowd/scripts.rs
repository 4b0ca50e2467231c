//! The exchanges of scripts that share a dataset. A script has its own optimizer and batch size, so the links and the speeds decide
//! only the rounds and the codec.

use std::ops::RangeInclusive;

use driftless_protocol::agreed::manifest::{Manifest, TimedRounds};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::Method;
use driftless_protocol::planner::{Circumstances, blocked_seconds, plan};

use super::Worth;
use super::search::{UPDATES, ternary};
use super::worth::Workload;
use crate::settings::MIN_ROUND;

/// The steps of the shortest round. Fewer gain nothing with AdamW.
const MIN_STEPS: u32 = 2;
/// A round takes at least this many times as long as its copies block training.
const BLOCKED_PARTS: f64 = 20.0;
/// A session that would have fewer rounds than this gets shorter ones than usual. A script's warm-up and learning rate are not tuned
/// to its rounds, and its peers drift apart within few steps if that rate is high.
const WANTED_ROUNDS: f64 = 250.0;
/// The bytes per 4,096 values that an update may have. More gain nothing, and fewer have not been tried with AdamW.
const BYTES: RangeInclusive<u16> = 116..=640;

/// The shortest rounds that are worth their copies. They last longer by themselves if the links need that.
pub(crate) fn script_rounds(manifest: &Manifest, around: &Circumstances) -> TimedRounds {
    let samples_per_second =
        f64::from(manifest.training.batch) * f64::from(around.peers.contributors) * around.steps_per_second;
    let session = manifest.stop_at.map_or(f64::INFINITY, |samples| samples as f64 / samples_per_second);
    let [copies, wanted] = [BLOCKED_PARTS * blocked_seconds(manifest), session / WANTED_ROUNDS]
        .map(|seconds| Span::millis((1e3 * seconds.min(1e6)) as u64));
    TimedRounds::new(copies.max(wanted.min(MIN_ROUND)), MIN_STEPS)
}

/// Gives a manifest with TernLoCo the best codec for these peers. A coarser one allows more rounds, if the links limit those.
pub(crate) fn with_best_codec(given: &Manifest, around: Circumstances) -> Manifest {
    let choices = UPDATES.into_iter().filter(|bytes| BYTES.contains(bytes)).map(|bytes| {
        let mut manifest = given.clone();
        if let Method::TernLoCo(method) = &mut manifest.method {
            method.codec = ternary(bytes);
        }
        let plan = plan(&manifest, &around);
        let worth = Worth::of(&manifest, &around, &plan, Workload { overhead: 0.0, spread: 1.0 });
        (worth.machines, manifest)
    });
    choices.max_by(|a, b| a.0.total_cmp(&b.0)).map_or_else(|| given.clone(), |(_, best)| best)
}
