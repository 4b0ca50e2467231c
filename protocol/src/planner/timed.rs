//! Estimates the steps of a round that is set by time (`session/machines/speeds.rs`).

use super::{Circumstances, has_fast_voters};
use crate::agreed::link_budget::{LinkBudget, Load};
use crate::agreed::manifest::{Manifest, TimedRounds};
use crate::agreed::transition::SCHEDULE_PARTS;
use crate::basics::time::Span;

/// A member's steps in a round, for fragments of these `lengths`. One `exchange` and the `cycle` of all streams' exchanges are given
/// in seconds.
pub(super) fn steps(
    manifest: &Manifest,
    around: &Circumstances,
    rounds: TimedRounds,
    lengths: &[usize],
    (exchange, cycle): (f64, f64),
) -> u32 {
    let Circumstances { peers, steps_per_second, .. } = *around;
    let selected = peers.contributors.min(manifest.max_contributors.into());
    let per_step = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
    let steps_for = |tokens: u64| tokens as f64 / per_step / f64::from(selected);
    let step = 1e6 / steps_per_second;
    let session = Span((steps_for(manifest.stop_at.unwrap_or(u64::MAX)) * step) as u64);
    let load = Load {
        members: peers.contributors.into(),
        voters: peers.voters.into(),
        has_fast_voters: has_fast_voters(manifest, around),
    };
    let carried =
        LinkBudget::new(manifest, lengths).map_or(Span::ZERO, |budget| budget.least_round(load, session));
    let least = rounds.length(Span(step as u64), session).max(carried);
    let wanted = (least.0 as f64 / step).round().max((cycle * steps_per_second).ceil());
    // A lease has to hold a round's steps, and those that are taken until its first update is counted.
    let usual = f64::from(manifest.method.period()) * f64::from(manifest.method.leased_slots());
    let lease = steps_for(manifest.training.budget_tokens / SCHEDULE_PARTS).max(usual);
    let leased = (lease - exchange * steps_per_second).max(lease / 2.0);
    (wanted.min(leased) as u32).clamp(1, 1 << 20)
}
