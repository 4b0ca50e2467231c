//! What this peer may sign and do, given how much it knows of its own past.
//!
//! `restart` works this out, and the other parts receive it as a value, so that none of them depends on `restart`.

use super::context::Context;
use crate::agreed::block::{Height, Slot};

/// How far this peer has recovered, at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Readiness {
    /// Blocks are being replayed from disk.
    pub replaying: bool,
    /// A state that did not match its certificate is being rebuilt.
    pub repairing: bool,
    /// The chain has stopped, and only the user can resolve that.
    pub halted: bool,
    /// The peer is still asking the voters what its key signed before the restart.
    pub listening: bool,
    /// The key signed something that this folder lacks, so it signs nothing until the user allows it.
    pub barred: bool,
    /// Another running process signs with the same key.
    pub duplicated: bool,
    /// The first height at which this peer may vote.
    pub vote_from: Height,
    /// The peer contributes only to slots after this ordinal.
    pub contribute_after: Option<u32>,
}

impl Readiness {
    /// Whether the state in memory is the peer's latest, and can be trusted.
    pub(super) fn knows_itself(self) -> bool {
        !self.replaying && !self.repairing && !self.halted
    }

    /// Whether anything may be signed.
    pub(super) fn may_sign(self) -> bool {
        !self.listening && !self.barred
    }

    /// Whether this peer takes part in consensus on the next height.
    pub(super) fn can_vote(self, cx: &Context) -> bool {
        cx.is_voter()
            && self.may_sign()
            && cx.height() + 1 >= self.vote_from
            && self.knows_itself()
            && !cx.is_complete()
    }

    /// Whether a contribution to the slots of this ordinal cannot contradict one that the key signed elsewhere.
    pub(super) fn may_contribute_to(self, ordinal: u32) -> bool {
        !self.duplicated && self.contribute_after.is_none_or(|last| ordinal > last)
    }

    /// Whether a contribution may be signed now. That can change while the contribution is encoded and pushed.
    pub(super) fn may_announce(self, slot: Slot) -> bool {
        self.may_sign() && self.may_contribute_to(slot.ordinal) && !self.repairing && !self.halted
    }
}
