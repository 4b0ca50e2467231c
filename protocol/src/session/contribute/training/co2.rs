//! The schedule of [CO2](crate::method::co2), whose rounds overlap and each start from their own outer parameters.
//!
//! A peer sends the whole model every H steps. It begins the next round at once if that slot is open, so the sent work is
//! no longer in theta, and there is nothing to merge. If a slot closes without its update, that is put back into theta.

use super::Next;
use super::saved::{InTheta, SavedTraining};
use super::shared::{Change, Shared};
use crate::agreed::block::Slot;
use crate::agreed::state::State;
use crate::session::event::Waiting;
use crate::session::machines::worker::Work;

#[derive(Debug)]
pub(super) struct Co2 {
    open_slots: u32,
    /// Whether theta has no work left to send, so that the next round replaces it.
    is_sent: bool,
    /// The slots that closed without this peer's update, which must be put back into theta.
    uncounted: Vec<Slot>,
}

impl Co2 {
    pub(super) fn new(open_slots: u32) -> Co2 {
        Co2 { open_slots, is_sent: true, uncounted: Vec::new() }
    }

    pub(super) fn next(&mut self, shared: &mut Shared, state: &State) -> Next {
        if let Some(work) = self.settle(shared, state) {
            return Next::Work(work);
        }
        if let Some(waiting) = shared.why_wait() {
            return Next::Wait(waiting);
        }
        // The next round's parameters come with a certificate.
        let Some(slot) = self.open_slot(shared, state) else { return Next::Wait(Waiting::Certificate) };
        if shared.streams[0].due <= shared.step && shared.has_update(0) {
            return shared.encode(slot, state);
        }
        match shared.train(u64::MAX, state) {
            Some(work) => Next::Work(work),
            // Its leases are used up, and the others would wait for it until the deadline.
            None if shared.has_update(0) => {
                shared.bring_forward(0, shared.step);
                shared.encode(slot, state)
            }
            None => Next::Wait(Waiting::Turn),
        }
    }

    /// The slot that this peer contributes to next, if it is open.
    ///
    /// A peer that starts afresh while two slots are open begins with the older one. With the newer one
    /// it would stay a round ahead of all others.
    fn open_slot(&self, shared: &Shared, state: &State) -> Option<Slot> {
        let next = state.control.closed[0];
        let ordinals = next..next.saturating_add(if shared.adrift { 1 } else { self.open_slots });
        ordinals.map(|ordinal| Slot { stream: 0, ordinal }).find(|slot| shared.may_contribute(*slot))
    }

    /// The next command that moves theta to the round that gets the next update.
    pub(super) fn settle(&mut self, shared: &mut Shared, state: &State) -> Option<Work> {
        if let Some(slot) = self.open_slot(shared, state).filter(|_| !shared.reset) {
            let now = state.base(&shared.charter.manifest.method, slot).clone();
            let stream = &mut shared.streams[0];
            let base = std::mem::replace(&mut stream.base, now.clone());
            if std::mem::take(&mut self.is_sent) {
                stream.changes.clear();
                stream.changes.push_back(Change::Immediate(Work::Begin { fragment: 0, outer: now }));
            } else if base != now {
                stream.changes.push_back(Change::Immediate(Work::Rebase { fragment: 0, base, now }));
            }
            stream
                .changes
                .extend(self.uncounted.drain(..).map(|slot| Change::Immediate(Work::PutBack { slot })));
        }
        shared.settle(state)
    }

    pub(super) fn announced(&mut self) {
        self.is_sent = true;
    }

    /// Adopts the state after a block, which has `closed` these slots with or without this peer.
    pub(super) fn apply(&mut self, shared: &mut Shared, state: &State, closed: &[(Slot, bool)]) {
        for &(slot, counted) in closed {
            let Some(flight) = shared.close(slot).filter(|flight| !flight.restored) else { continue };
            if counted {
                shared.fall_into_step(slot, flight.at, &state.control.closed);
            } else {
                shared.take_back(0, &flight);
                self.uncounted.push(slot);
            }
        }
        if !shared.adopt_keeping_work(&state.control) {
            shared.start_over(state);
            self.drop_work();
        }
        shared.keep_up(&state.control, closed);
    }

    pub(super) fn drop_work(&mut self) {
        *self = Co2::new(self.open_slots);
    }

    /// Work that must be put back is not in theta yet and may have to wait for a slot, so a checkpoint drops it.
    pub(super) fn in_theta(&self) -> InTheta {
        if self.is_sent || !self.uncounted.is_empty() { InTheta::Nothing } else { InTheta::Unsent }
    }

    /// Takes up a checkpoint's unsent work, which [`settle`](Self::settle) then carries over to the open slot.
    pub(super) fn resume(&mut self, shared: &mut Shared, saved: SavedTraining) {
        if saved.has_steps() {
            shared.resume(saved);
            self.is_sent = false;
        }
    }
}
