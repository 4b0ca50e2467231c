//! Tracks the members that a slot does not wait for: those that disconnected, restarted, or are
//! persistent stragglers.
//!
//! Without this, every restart and every slow link would make all peers wait for the deadline, slot
//! after slot.

use std::collections::BTreeSet;

use super::Ground;
use super::{MAX_GONE, Slots};
use crate::agreed::membership::{ControlPage, Member};
use crate::basics::identity::PeerKey;

/// After this many consecutive missed slots, a non-voting member is waited for in only one slot out of
/// this many, in case it has become fast enough.
const TRIAL: u16 = 4;

impl Slots {
    /// Updates the set of persistent stragglers; absent members are not in it. A member that was merely
    /// late is first in the next slot, with its work ready. If that work would be void by then, all
    /// members are waited for.
    pub(super) fn note_late(&mut self, ground: Ground<'_>) {
        let (control, method) = (&ground.state.control, &ground.charter.manifest.method);
        if method.estimates().is_some() || method.one_byte().is_some() {
            return;
        }
        for member in &control.members {
            let late = member.missed.iter().any(|missed| *missed >= TRIAL);
            if !late && member.counted > 0 {
                self.late.remove(&member.key);
            } else if late && control.seat_of(&member.key).is_none() && !self.behind.contains(&member.key) {
                if self.late.len() >= MAX_GONE {
                    self.late.retain(|key| control.index_of(key).is_some());
                }
                self.late.insert(member.key);
            }
        }
    }

    /// The persistent stragglers that the next slot of `stream` does not wait for.
    pub(super) fn excused_as_late(&self, control: &ControlPage, stream: usize) -> BTreeSet<PeerKey> {
        let on_trial = |member: &Member| (member.missed[stream] + 1).is_multiple_of(TRIAL);
        let late =
            control.members.iter().filter(|member| self.late.contains(&member.key) && !on_trial(member));
        late.map(|member| member.key).collect()
    }

    /// Whether a peer always comes too late.
    pub fn is_always_late(&self, key: &PeerKey) -> bool {
        self.late.contains(key)
    }

    /// Whether a peer disconnected and has not returned.
    pub(crate) fn is_gone(&self, peer: &PeerKey) -> bool {
        self.gone.contains(peer)
    }

    /// Records that a peer is connected.
    pub fn came(&mut self, peer: &PeerKey) {
        self.gone.remove(peer);
    }

    /// Records that a peer disconnected. The open slots, and those that open before it announces again,
    /// close without it once all others have announced.
    pub fn went(&mut self, peer: PeerKey) {
        if self.gone.len() < MAX_GONE {
            self.gone.insert(peer);
            self.began_anew(peer);
        }
    }

    /// Records that this peer is back, and saw neither the open slots open nor these peers disconnect.
    pub fn came_back(&mut self, away: impl Iterator<Item = PeerKey>) {
        let away: BTreeSet<PeerKey> = away.take(MAX_GONE).collect();
        for open in self.open.values_mut() {
            open.older = true;
            open.excused.extend(&away);
        }
        self.gone = away;
    }

    /// Records that a peer lost its work in progress.
    pub fn began_anew(&mut self, peer: PeerKey) {
        if self.behind.len() < MAX_GONE {
            self.behind.insert(peer);
        }
        // Only selected members are waited for, and non-members come and go.
        for open in self.open.values_mut().filter(|open| open.drawn.binary_search(&peer).is_ok()) {
            open.excused.insert(peer);
        }
    }
}
