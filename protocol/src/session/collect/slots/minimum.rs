//! Keeps a session's minimum of sites in force: a slot with too few updates stays open, and counts none if it has to close.

use super::{Ground, OpenSlot, Slots};
use crate::agreed::block::{Closing, Counted, Slot};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};

/// While a needed site does not train, a slot closes empty only this often, since each costs the others some of their privacy budgets.
const RETRY: Span = Span::seconds(3600);
/// A site that has restarted or resumed may have nothing for this many slots. After those, it is taken not to train.
const EMPTY_SLOTS: u32 = 2;

impl Slots {
    /// Notes where the slots begin that have counted nothing.
    pub(super) fn note_progress(&mut self, ground: Ground<'_>) {
        let control = &ground.state.control;
        self.progress.take_if(|(tokens, _)| *tokens != control.counted_tokens);
        self.progress.get_or_insert((control.counted_tokens, control.closed[0]));
    }

    /// The members that have not disconnected.
    fn present<'a>(&'a self, ground: Ground<'a>) -> impl Iterator<Item = PeerKey> + 'a {
        ground.state.control.members.iter().map(|member| member.key).filter(|key| !self.is_gone(key))
    }

    /// Whether the session's minimum of sites is connected.
    pub(crate) fn has_enough_sites(&self, ground: Ground<'_>) -> bool {
        let needed = ground.charter.min_sites(&ground.state.control);
        needed <= 1 || self.present(ground).count() >= needed
    }

    /// The connected members that have not told this peer that they do not train.
    pub(crate) fn training_sites(&self, ground: Ground<'_>, is_voter: bool) -> usize {
        self.present(ground).filter(|key| !is_voter || !self.behind.contains(key)).count()
    }

    /// Whether a slot that waits for no further update may close.
    pub(super) fn may_close(&self, now: Time, ground: Ground<'_>, slot: Slot, open: &OpenSlot) -> bool {
        if ground.charter.is_masked() {
            return true;
        }
        if ground.charter.manifest.method.is_lockstep() {
            return self.has_enough_sites(ground);
        }
        if !is_short(ground, open.usable().count()) {
            return true;
        }
        // The next slot may have enough: a site has joined, or one was unable to contribute to this particular slot.
        let has_newcomer = self.present(ground).any(|key| open.drawn.binary_search(&key).is_err());
        let empty = self.progress.map_or(0, |(_, first)| slot.ordinal.saturating_sub(first));
        let is_resting = |key: &PeerKey| self.behind.contains(key) && empty >= EMPTY_SLOTS;
        if self.present(ground).filter(|key| !is_resting(key)).count()
            < ground.charter.min_sites(&ground.state.control)
        {
            return self.has_enough_sites(ground) && now >= open.opened + RETRY;
        }
        has_newcomer || self.is_late(now, slot, open)
    }

    /// Whether a proposed closing counts nothing, and this voter has too few updates too.
    pub(crate) fn is_given_up(&self, ground: Ground<'_>, closing: &Closing) -> bool {
        closing.counted.is_empty() && is_short(ground, self.usable(closing.slot))
    }
}

impl OpenSlot {
    /// The contributions that a block may count.
    pub(super) fn countable(&self, ground: Ground<'_>) -> Vec<Counted> {
        if is_short(ground, self.usable().count()) { Vec::new() } else { self.usable().cloned().collect() }
    }
}

fn is_short(ground: Ground<'_>, updates: usize) -> bool {
    let needed = ground.charter.min_updates(&ground.state.control);
    needed > 1 && updates < needed
}
