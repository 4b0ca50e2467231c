//! What a round of secure aggregation needs to know about its slot, and how its roster changes who is awaited.

use super::Slots;
use crate::agreed::block::Slot;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;

impl Slots {
    /// Whether this voter does not wait for a sampled member.
    pub(crate) fn is_excused(&self, slot: Slot, member: &PeerKey) -> bool {
        self.open.get(&slot).is_some_and(|open| open.is_excused(member))
    }

    /// Whether this voter's deadline for an open slot has passed.
    pub(crate) fn is_overdue(&self, now: Time, slot: Slot) -> bool {
        self.open.get(&slot).is_some_and(|open| self.is_late(now, slot, open))
    }

    /// From now on the slot waits for exactly the sites of its roster, and its deadline starts again.
    pub(crate) fn await_roster(&mut self, now: Time, slot: Slot, sites: &[PeerKey]) {
        let Some(open) = self.open.get_mut(&slot).filter(|open| open.roster_at.is_none()) else { return };
        open.roster_at = Some(now);
        // A slot that waited in vain for a member says nothing about how long slots usually take.
        open.complete |= open.drawn.iter().any(|member| !sites.contains(member) && !open.is_excused(member));
        let is_awaited = |member: &PeerKey| sites.contains(member) && !self.gone.contains(member);
        open.excused = open.drawn.iter().filter(|member| !is_awaited(member)).copied().collect();
    }
}
