//! Renews the leases at the end of a round. Growing leases follow each member's work, so that a fast member does not run out of
//! samples, and a slow one does not hold samples that it will never use.

use super::Part;
use crate::agreed::charter::Charter;
use crate::agreed::membership::{ControlPage, LeaseRules};
use crate::agreed::settings::MAX_LEASED_STEPS;

/// With timed rounds, every member has samples for at least this many steps.
const MIN_STEPS: u32 = 4;
/// A growing lease covers at least this many rounds: one is in flight, one is being trained, and both may be longer than the last.
const MIN_ROUNDS: u32 = 4;
/// It covers at most this many, since each round adds a range to it, and it has room for 16.
const MAX_ROUNDS: u32 = 12;
/// All leases together grow to at most one part in this many of the schedule. Members that could finish a short session within a
/// few exchanges then wait for them, and do not end with a model that was hardly ever averaged.
pub(crate) const SCHEDULE_PARTS: u64 = 8;

/// Ends the slot `ordinal` of stream 0, which counted these `parts`.
pub(super) fn end_round(charter: &Charter, control: &mut ControlPage, ordinal: u32, parts: &[Part]) {
    let usual = charter.leases(control);
    let least = charter.timed_rounds(control).map_or(usual.target, |_| usual.batch.saturating_mul(MIN_STEPS));
    control.turn_slot(ordinal, LeaseRules { target: least, ..usual }, charter.missed_limit());
    if !charter.features.growing_leases {
        return;
    }
    let rounds = charter.manifest.method.leased_slots().clamp(MIN_ROUNDS, MAX_ROUNDS);
    let all: u128 = parts.iter().map(|part| u128::from(part.tokens)).sum();
    let leasable = u128::from(charter.schedule_tokens(control) / SCHEDULE_PARTS);
    for part in parts {
        let samples = u128::from(part.tokens / charter.tokens_per_sample());
        let group = u128::from(control.group_size(&part.member));
        let most = (samples * leasable / all.max(1)).max(u128::from(usual.target) * group);
        let target = (samples * u128::from(rounds))
            .min(most)
            .min(usual.batch.saturating_mul(MAX_LEASED_STEPS).into()) as u32;
        control.extend_lease(&part.member, LeaseRules { target: target - target % usual.batch, ..usual });
    }
}
