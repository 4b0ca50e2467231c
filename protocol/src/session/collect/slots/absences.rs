//! Whom a slot does not wait for: those who went, began anew, or are always late.
//!
//! Without this every restart, and every line that is too thin, would cost everybody a deadline, slot after slot.

use std::collections::BTreeSet;

use super::Ground;
use super::{MAX_GONE, Slots};
use crate::agreed::membership::{ControlPage, Member};
use crate::basics::identity::PeerKey;

/// After so many missed slots in a row a member without a seat is waited for only in one of so many: it may be as fast as
/// the others by then.
const TRIAL: u16 = 4;

impl Slots {
    /// Notes whom nobody waits for any longer, and who was counted again; whoever was away is none of them. If one was only
    /// late, its work is there first in the next slot; where it would be void then, all are waited for.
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

    /// Those always late whom nobody waits for in the next slot of `stream`.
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

    /// Whether a peer was seen to go, and did not come since.
    pub(crate) fn is_gone(&self, peer: &PeerKey) -> bool {
        self.gone.contains(peer)
    }

    /// A peer is here.
    pub fn came(&mut self, peer: &PeerKey) {
        self.gone.remove(peer);
    }

    /// A peer that was here is away: slots that are open, and those that open before it announces again,
    /// close without it once all others announced.
    pub fn went(&mut self, peer: PeerKey) {
        if self.gone.len() < MAX_GONE {
            self.gone.insert(peer);
            self.began_anew(peer);
        }
    }

    /// This peer is back, and saw neither these slots open nor these peers go.
    pub fn came_back(&mut self, away: impl Iterator<Item = PeerKey>) {
        let away: BTreeSet<PeerKey> = away.take(MAX_GONE).collect();
        for open in self.open.values_mut() {
            open.older = true;
            open.excused.extend(&away);
        }
        self.gone = away;
    }

    /// A peer lost what it worked on.
    pub fn began_anew(&mut self, peer: PeerKey) {
        if self.behind.len() < MAX_GONE {
            self.behind.insert(peer);
        }
        // Nobody waits for others, and strangers come and go.
        for open in self.open.values_mut().filter(|open| open.drawn.binary_search(&peer).is_ok()) {
            open.excused.insert(peer);
        }
    }
}
