//! Finds the members whose links lengthen timed rounds, although they meet every deadline.
//!
//! A deadline has to allow for bursts of traffic, so a member with a third of the planned link is still in time, and every slot waits
//! for it. One that holds up many slots, for longer than the planned link would, is therefore skipped like one that has missed.

use std::collections::BTreeMap;

use super::stragglers::Blame;
use super::{Ground, OpenSlot, Slots};
use crate::agreed::block::Slot;
use crate::agreed::link_budget::Load;
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::machines::speeds::Speeds;

/// A member is skipped once its updates have been this many exchanges late, on balance.
const MAX_DELAY: u64 = 4;

/// By member, the time for which recent slots have waited for it beyond what the planned link needs.
pub(super) type Delays = BTreeMap<PeerKey, Span>;

impl Slots {
    /// Learns from the arrivals in a slot that the head has closed.
    pub(super) fn note_slow_uploads(
        &mut self,
        now: Time,
        Ground { charter, state, .. }: Ground<'_>,
        slot: Slot,
        open: &OpenSlot,
    ) {
        let (control, arrivals) = (&state.control, open.arrivals());
        let budget = charter.link_budget.filter(|_| self.is_timed && arrivals.len() > 2);
        let Some((budget, turn)) = budget.zip(open.first) else { return };
        let load = Load::of(control);
        let exchange = Span(budget.exchanges(load).0 / charter.manifest.overlapping_slots() as u64);
        let upload = Span(budget.serving_round(load, 0, 0).times(3).0 / 2);
        let allowed = charter.share_of(slot.stream, exchange.max(upload)) + Span(self.minimum.0 / 4);
        // A member may finish the step that it has begun.
        let step = Speeds::new(charter, control, None).step;
        let usual = turn.max(arrivals[arrivals.len() / 2] + step.times(2));
        let before = std::mem::take(&mut self.delays);
        for (key, entry) in &open.entries {
            let Some((member, arrived)) = control.member(key).zip(entry.arrived) else { continue };
            // One stalled transfer says little about a link.
            let waited = arrived.since(usual).min(allowed.times(2));
            let delay = before.get(key).copied().unwrap_or_default() + waited - allowed;
            if delay >= allowed.times(MAX_DELAY) {
                self.stragglers.missed(now, control, member, Blame::Member);
            }
            self.delays.extend((delay > Span::ZERO).then_some((*key, delay)));
        }
    }
}
