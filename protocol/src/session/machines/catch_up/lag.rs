//! Whether a peer keeps pace with the chain. Where blocks come faster than a round trip, some are always under way, so a distant peer
//! is never at the head.

use super::CatchUp;
use crate::agreed::block::Height;
use crate::agreed::transition::JOIN_AGE;
use crate::basics::time::{Span, Time};

/// A peer keeps pace if it applies a block within this time of hearing of it.
const MAX_LAG: Span = Span::seconds(1);

/// Times one queued block after another.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// The block that is being timed, and since when.
    awaited: Option<(Height, Time)>,
    is_short: bool,
}

impl CatchUp {
    /// Updates the measurement. Call it whenever the head or the queue may have changed.
    pub(crate) fn measure_lag(&mut self, now: Time, head: Height) {
        if let Some((height, since)) = self.lag.awaited {
            self.lag.is_short = (self.lag.is_short || height <= head) && now.since(since) <= MAX_LAG;
        }
        let newest = self.queued.last_key_value().map(|(height, _)| (*height, now));
        self.lag.awaited = self.lag.awaited.filter(|(height, _)| *height > head).or(newest);
    }

    /// Whether this peer is only a moment behind, and so few blocks that its statements are still recent.
    pub(crate) fn keeps_pace(&self, head: Height) -> bool {
        self.lag.is_short && !self.is_behind(head + JOIN_AGE / 2)
    }

    /// Whether this peer is close enough to the head to ask to join.
    pub(crate) fn may_join(&self, head: Height) -> bool {
        !self.is_behind(head) || self.keeps_pace(head)
    }
}
