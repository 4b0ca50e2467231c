//! Keeps updates out of this voter's proposals that are far longer than recent ones even after clipping, and reports who is clipped.

use std::collections::BTreeMap;

use super::Collect;
use crate::agreed::transition::UpdateSizes;
use crate::session::context::Context;
use crate::session::event::Output;
use crate::session::machines::recent_norms::RecentNorms;

/// By stream: its recent rounds, and the latest slot that has been reported.
pub(super) type LongUpdates = BTreeMap<u16, (RecentNorms, Option<u32>)>;

/// Why a slot's mean was computed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::session) enum Occasion {
    OwnProposal,
    OtherBlock,
    Replay,
}

impl Collect {
    /// Learns from a slot's updates. Returns false if this voter's proposal must be made again, without one of them.
    pub(in crate::session) fn review_sizes(
        &mut self,
        cx: &mut Context,
        sizes: UpdateSizes,
        occasion: Occasion,
    ) -> bool {
        let UpdateSizes { slot, norm, largest, tokens, clipped, empty, long_gradients } = sizes;
        let (recent, reported) = self.long_updates.entry(slot.stream).or_default();
        let is_sound =
            !cx.charter.features.recovery || recent.accepts(norm, tokens, cx.state.outer(slot.stream.into()));
        if !is_sound && occasion == Occasion::OwnProposal {
            let reason = "it is far longer than the updates of recent rounds";
            self.slots.reject(slot, &largest, reason.into());
            cx.warn(format!("an update of {} is left out: {reason}", largest.short()));
            cx.output(Output::Clipped(largest));
            return false;
        }
        if reported.replace(slot.ordinal) != Some(slot.ordinal) && occasion != Occasion::Replay {
            clipped.into_iter().for_each(|member| cx.output(Output::Clipped(member)));
            if slot.stream == 0 {
                self.empty_updates.observe(cx, empty);
                self.long_gradients.observe(cx, &long_gradients);
            }
        }
        true
    }
}
