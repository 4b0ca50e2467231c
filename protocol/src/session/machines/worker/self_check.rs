//! Stops a damaged update before it leaves this peer. That also protects the sessions whose voters cannot read single updates.

use super::EngineFailure;
use crate::agreed::state::Array;
use crate::method::codec::Codec;
use crate::method::norm::decoded_norm;
use crate::session::machines::recent_norms::RecentNorms;

/// This peer's own updates of one fragment.
#[derive(Debug, Default)]
pub(super) struct SelfCheck {
    recent: RecentNorms,
    /// Whether an update was dropped since the last reset. Its steps may have damaged the inner optimizer too.
    pub has_dropped: bool,
}

impl SelfCheck {
    /// Judges an update of this many `steps`. The failure makes the session replace the local parameters and the residual.
    pub(super) fn check(
        &mut self,
        codec: Codec,
        update: &[u8],
        outer: &Array,
        steps: u64,
    ) -> Result<(), EngineFailure> {
        let norm = decoded_norm(codec, update, outer.len())?;
        if self.recent.accepts(norm, steps, outer) {
            return Ok(());
        }
        self.has_dropped = true;
        Err(EngineFailure::Lost(
            "an update was dropped because it was far longer than this peer's recent ones, which points to faulty memory or too \
             high a learning rate".into(),
        ))
    }
}
