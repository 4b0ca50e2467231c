//! Transfer priorities for when bandwidth is the bottleneck: an earlier slot's blobs go before a later
//! one's.
//!
//! A peer that lacks a counted contribution cannot apply the block, starts its next push late, and
//! delays everyone. So the blobs that the last slots counted have priority over all open slots, both at
//! the sender (`network`'s `uplink`) and at the receiver (`downlink`).

use std::collections::{BTreeMap, BTreeSet};

use super::Collect;
use crate::agreed::block::{Block, Slot};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Span;
use crate::session::context::Context;

/// The longest that an offered blob waits for its receiver's fetches. Soon after that, the receiver
/// would be considered dead.
pub const LONGEST_WAIT: Span = Span::seconds(10);

/// The priority of each blob: the smallest number first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Priorities {
    /// Contributions, by the step after which their slot is due.
    due: BTreeMap<Hash, u64>,
    others: u64,
    last: BTreeSet<PeerKey>,
}

impl Priorities {
    /// Priorities for the contributions that a block counted and those to open slots. Each comes with
    /// the step after which its slot is due.
    pub fn new(counted: impl IntoIterator<Item = (Hash, u64)>, open: BTreeMap<Hash, u64>) -> Priorities {
        let mut due: BTreeMap<Hash, u64> = counted.into_iter().collect();
        let next = due.values().max().map_or(0, |last| last + 1);
        let others = open.values().min().copied().unwrap_or(next);
        due.extend(open);
        Priorities { due, others, last: BTreeSet::new() }
    }

    /// The same priorities with this blob before all others.
    pub(in crate::session) fn after(mut self, first: Option<Hash>) -> Priorities {
        self.due.extend(first.map(|root| (root, 0)));
        self
    }

    /// Whether a peer's downloads come after all others. One over a slow downlink would hold up the later slots and leave this
    /// peer's uplink idle.
    pub fn is_last(&self, peer: &PeerKey) -> bool {
        self.last.contains(peer)
    }

    /// The priority of a blob. Unknown blobs get that of the earliest open slot, below the counted ones:
    /// a peer that asks for them is far behind, or claims to be.
    pub fn of(&self, root: &Hash) -> u64 {
        self.due.get(root).copied().unwrap_or(self.others)
    }
}

impl Collect {
    /// The priorities of the last counted contributions, the announced ones, and this peer's `own`.
    pub(crate) fn priorities(&self, cx: &Context, own: impl Iterator<Item = (Slot, Hash)>) -> Priorities {
        let schedule = cx.charter.manifest.method.schedule();
        let due = |(slot, root): (Slot, Hash)| (root, schedule.due(slot.stream, slot.ordinal));
        let open = self.slots.blobs().chain(own);
        let mut last = cx.charter.link_budget.map(|_| self.slots.stragglers()).unwrap_or_default();
        last.retain(|key| self.slots.is_always_late(key));
        Priorities { last, ..Priorities::new(self.counted.iter().copied().map(due), open.map(due).collect()) }
    }

    /// Remembers the contributions, or the result, of the last block that closed a slot.
    pub(crate) fn keep_counted(&mut self, block: &Block) {
        if block.closings().next().is_some() {
            let counted = block.closings().flat_map(|closing| {
                let blobs = closing.counted.iter().filter_map(|counted| Some(counted.payload.blob()?.0));
                let blobs = blobs.filter(|_| block.result().is_empty()).chain(block.result().iter().copied());
                blobs.map(|root| (closing.slot, root))
            });
            self.counted = counted.collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_counted_is_first_whether_or_not_a_slot_has_contributions() {
        let [counted, open, unknown] = [1, 2, 3].map(|byte| Hash([byte; 32]));
        let both = Priorities::new([(counted, 100)], [(open, 150)].into());
        assert_eq!([counted, open, unknown].map(|root| both.of(&root)), [100, 150, 150]);
        let between = Priorities::new([(counted, 100)], BTreeMap::new());
        assert!(between.of(&counted) < between.of(&unknown));
    }
}
