//! Accounts for a contribution from the moment at which its fragment is copied until it is encoded. Steps that are taken meanwhile
//! belong to the next one.

use super::Training;
use crate::agreed::block::{Slot, Work as ClaimedWork};

#[derive(Debug, Clone)]
pub(super) struct Encoding {
    /// The local step of the copy.
    pub at: u64,
    /// The work in the copy, unless theta has been replaced since.
    pub work: Option<ClaimedWork>,
}

impl Training {
    /// The engine has copied this `work` for a slot, and can train on.
    pub(in crate::session) fn encoding_began(&mut self, slot: Slot, work: ClaimedWork) {
        let encoding = Encoding { at: self.step, work: (!self.reset).then_some(work) };
        self.streams[usize::from(slot.stream)].encoding = Some(encoding);
    }

    /// The work of the update that has been encoded for a slot, if it is still valid. [`announced`](Self::announced) or
    /// [`not_announced`](Self::not_announced) must follow.
    pub(in crate::session) fn encoded_work(&self, slot: Slot) -> Option<ClaimedWork> {
        self.streams[usize::from(slot.stream)].encoding.as_ref()?.work.clone()
    }
}
