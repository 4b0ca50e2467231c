//! The local schedule for CO2, where each slot starts from its own outer parameters.
//!
//! A peer that has sent its contribution begins the next slot at once if it is open, so the sent work is
//! no longer in theta. If a slot closes without that contribution, it is put back into theta.

use super::{Change, Training};
use crate::agreed::block::Slot;
use crate::agreed::state::State;

impl Training {
    /// Whether slots of one stream overlap, each from its own parameters on.
    pub(super) fn has_rounds(&self) -> bool {
        self.charter.manifest.method.window() > 1
    }

    /// The slot of a stream that this peer contributes to next, if it is open.
    ///
    /// A peer that starts afresh while two slots are open begins with the older one. With the newer one
    /// it would stay a round ahead of all others.
    pub(super) fn open_slot(&self, index: usize, state: &State) -> Option<Slot> {
        let next = state.control.closed[index];
        let window = if self.adrift { 1 } else { self.charter.manifest.method.window() };
        let mut open = next..next.saturating_add(window);
        let takes = |ordinal: &u32| self.drawn.contains(ordinal) && !self.has_sent(index, *ordinal);
        let is_free = self.streams[index].encoding.is_none();
        open.find(takes).filter(|_| is_free).map(|ordinal| Slot { stream: index as u16, ordinal })
    }

    fn has_sent(&self, index: usize, ordinal: u32) -> bool {
        self.streams[index].in_flight.iter().any(|flight| flight.ordinal == ordinal)
    }

    /// Whether other members are selected for a stream's open slots and this peer is not.
    pub(super) fn is_unselected(&self, index: usize, state: &State) -> bool {
        let next = state.control.closed[index];
        let mut open = next..next.saturating_add(self.charter.manifest.method.window());
        self.open_slot(index, state).is_none()
            && open.any(|ordinal| state.control.has_draw(ordinal) && !self.has_sent(index, ordinal))
    }

    /// Moves theta to the starting point of the slot that gets the next contribution.
    pub(super) fn begin_rounds(&mut self, state: &State) {
        for index in 0..self.streams.len() {
            let Some(slot) = self.open_slot(index, state).filter(|_| self.has_rounds()) else { continue };
            let base = state.base(&self.charter.manifest.method, slot).clone();
            let stream = &mut self.streams[index];
            if std::mem::take(&mut stream.sent) {
                stream.changes.clear();
                stream.changes.push_back(Change::Begin { outer: base.clone() });
            } else if stream.base != base {
                stream.changes.push_back(Change::Rebase { base: stream.base.clone(), now: base.clone() });
            }
            stream.base = base;
            let uncounted = std::mem::take(&mut stream.uncounted);
            let put_back = |ordinal| Change::PutBack { slot: Slot { ordinal, ..slot } };
            stream.changes.extend(uncounted.into_iter().map(put_back));
        }
    }
}
