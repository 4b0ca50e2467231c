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

/// The steps of the shortest round. Fewer gain nothing with AdamW.
const MIN_STEPS: u32 = 2;
/// A round takes at least this many times as long as its copies block training.
const BLOCKED_PARTS: f64 = 20.0;
/// The bytes per 4,096 values that an update may have. More gain nothing, and fewer have not been tried with AdamW.
const BYTES: RangeInclusive<u16> = 116..=640;

/// The shortest rounds that are worth their copies. They last longer by themselves if the links need that.
pub(crate) fn script_rounds(manifest: &Manifest) -> TimedRounds {
    TimedRounds::new(Span::millis((1e3 * BLOCKED_PARTS * blocked_seconds(manifest)) as u64), MIN_STEPS)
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
