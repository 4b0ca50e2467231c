//! Whom a slot does not wait for: members that are offline, have restarted, are paused, or have caused a timeout.
//!
//! Without this, each of them would cost all others a timeout in slot after slot.

use std::collections::BTreeSet;

use super::stragglers::Blame;
use super::{Ground, MAX_GONE, OpenSlot, Slots};
use crate::agreed::block::{Height, Slot};
use crate::agreed::manifest::Pacing;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;

/// Decoupled pacing leaves slow members out by design, so a member is skipped only after this many misses in a row.
const DECOUPLED_MISSES: u16 = 4;

impl Slots {
    /// Learns from the slots that the head has closed, and removes them.
    pub(super) fn forget_closed(&mut self, now: Time, ground: Ground<'_>) {
        let control = &ground.state.control;
        let over =
            self.open.extract_if(.., |slot, _| slot.ordinal < control.closed[usize::from(slot.stream)]);
        for (slot, open) in over.collect::<Vec<_>>() {
            if let Some(grace) = self.graces.get_mut(usize::from(slot.stream)) {
                grace.observe(&open.arrivals(), open.drawn.len());
            }
            self.note_stragglers(now, ground, slot, &open);
            self.note_slow_uploads(now, ground, slot, &open);
            self.missed.extend(open.missed(slot.ordinal).map(|missed| (slot.stream, missed)));
        }
        let slot_time = self.certified_slot_time.unwrap_or_default();
        // A member reports a block after this voter has applied it, and the report may take as long as the shortest deadline.
        let lag = 1 + self.minimum.times(control.closed.len() as u64).0 / slot_time.0.max(1);
        self.stragglers.retry(now, control, slot_time + self.minimum, lag);
    }

    /// Records who was counted in a slot that the head closed, and who was waited for in vain.
    fn note_stragglers(&mut self, now: Time, ground: Ground<'_>, slot: Slot, open: &OpenSlot) {
        let (control, manifest) = (&ground.state.control, &ground.charter.manifest);
        let stream = usize::from(slot.stream);
        if control.closed[stream] != slot.ordinal + 1 {
            // The state jumped to a snapshot, which says nothing about this slot.
            return;
        }
        let members = open.drawn.iter().filter_map(|key| control.member(key));
        let (counted, mut missing): (Vec<_>, Vec<_>) = members.partition(|member| member.missed[stream] == 0);
        let misses = if matches!(manifest.pacing, Pacing::Decoupled { .. }) { DECOUPLED_MISSES } else { 1 };
        // The roster of a round of secure aggregation also excuses the sites that it waited for in vain.
        let excused = if open.roster_at.is_some() { &self.behind } else { &open.excused };
        missing.retain(|member| {
            !self.misses_skips
                && member.missed[stream] >= misses
                && !excused.contains(&member.key)
                && !open.late.contains(&member.key)
        });
        // With one byte per sample all contributions are due at the same moment, so a skipped one is never counted.
        let blame = match counted.is_empty() || manifest.method.is_lockstep() {
            true => Blame::Nobody,
            false if missing.len() > counted.len() => Blame::Deadline,
            false => Blame::Member,
        };
        let are_sites = manifest.data.is_private();
        counted.into_iter().for_each(|member| self.stragglers.counted(member, control.height, are_sites));
        missing.into_iter().for_each(|member| self.stragglers.missed(now, control, member, blame));
    }

    /// Records whether this peer votes on the next block. Only voters are told who skips a timed round. If the others took a slow
    /// machine for a slow link, they would download the results that it offers from the voters instead.
    pub(in crate::session) fn set_voting(&mut self, ground: Ground<'_>, votes: bool) {
        self.misses_skips = self.is_timed && !votes && ground.charter.manifest.combine.encoding().is_some();
    }

    /// Whether new slots do not wait for a peer because it caused a timeout.
    pub(crate) fn is_always_late(&self, key: &PeerKey) -> bool {
        self.stragglers.is_skipped(key)
    }

    /// The number of rounds that have not waited for a peer since its timeout, unless it has paused or restarted.
    pub(in crate::session) fn late_rounds(&self, ground: Ground<'_>, key: &PeerKey) -> u32 {
        if self.behind.contains(key) { 0 } else { self.stragglers.skipped_rounds(key, &ground.state.control) }
    }

    /// Treats a peer as if it had never caused a timeout.
    pub(in crate::session) fn forget_timeouts(&mut self, key: &PeerKey) {
        self.stragglers.forget(key);
    }

    /// The peers that caused a timeout lately.
    pub(crate) fn stragglers(&self) -> BTreeSet<PeerKey> {
        self.stragglers.keys().copied().collect()
    }

    /// The stragglers that should not be asked for blobs while others have them. One whose retry has begun stays among
    /// them while an older slot still skips it, or the retry would delay that slot too.
    pub(crate) fn slow_sources(&self) -> BTreeSet<PeerKey> {
        self.stragglers.unreliable().chain(self.open.values().flat_map(|open| &open.late)).copied().collect()
    }

    /// Whether a peer caused a timeout and has not kept up with the chain since, which ends at `head`.
    pub(crate) fn lags(&self, peer: &PeerKey, head: Height) -> bool {
        self.stragglers.lags(peer, head)
    }

    /// A peer has applied the block of this height.
    pub(crate) fn reached(&mut self, peer: &PeerKey, height: Height) {
        self.stragglers.reached(peer, height);
    }

    /// Whether a peer disconnected and has not returned.
    pub(crate) fn is_gone(&self, peer: &PeerKey) -> bool {
        self.gone.contains(peer)
    }

    /// Records that a peer is connected.
    pub(crate) fn came(&mut self, peer: &PeerKey) {
        self.gone.remove(peer);
    }

    /// Records that a peer disconnected. The open slots, and those that open before it announces again,
    /// close without it once all others have announced.
    pub(crate) fn went(&mut self, peer: PeerKey) {
        if self.gone.len() < MAX_GONE {
            self.gone.insert(peer);
            self.began_anew(peer);
        }
    }

    /// Records that a peer is not connected. Slots that open before it connects do not wait for it.
    pub(in crate::session) fn note_absent(&mut self, peer: PeerKey) {
        if self.gone.len() < MAX_GONE {
            self.gone.insert(peer);
        }
    }

    /// Records that this peer is back, and saw neither the open slots open nor these peers disconnect.
    pub(crate) fn came_back(&mut self, away: impl Iterator<Item = PeerKey>) {
        let away: BTreeSet<PeerKey> = away.take(MAX_GONE).collect();
        for open in self.open.values_mut() {
            open.older = true;
            open.excused.extend(&away);
        }
        self.gone = away;
    }

    /// Records that a member skips one slot of a session with timed rounds. That is no timeout, and is not held against it.
    pub(in crate::session) fn skipped(&mut self, ground: Ground<'_>, member: PeerKey, slot: Slot) {
        let control = &ground.state.control;
        let is_early = control.closed.get(usize::from(slot.stream)).is_some_and(|next| slot.ordinal >= *next);
        match self.open.get_mut(&slot) {
            _ if !self.is_timed => {}
            Some(open) if open.drawn.binary_search(&member).is_ok() => {
                open.excused.insert(member);
            }
            None if is_early && control.index_of(&member).is_some() => {
                self.early_skips.insert((slot.stream, member), slot.ordinal);
            }
            _ => {}
        }
    }

    /// Records whether the lists of a batch of steps promise a contribution from a selected member.
    pub(in crate::session) fn set_awaited(&mut self, slot: Slot, member: PeerKey, is_awaited: bool) {
        let Some(open) = self.open.get_mut(&slot) else { return };
        if is_awaited {
            open.excused.remove(&member);
        } else {
            open.excused.insert(member);
        }
    }

    /// Records that a peer's pause is over. While the session waits for its members, it has missed nothing.
    pub(in crate::session) fn resumed(&mut self, peer: &PeerKey) {
        if self.open.is_empty() {
            self.behind.remove(peer);
        }
    }

    /// Records that a peer lost its work in progress.
    pub(crate) fn began_anew(&mut self, peer: PeerKey) {
        if self.behind.len() < MAX_GONE {
            self.behind.insert(peer);
        }
        // Only selected members are waited for, and non-members come and go.
        for open in self.open.values_mut().filter(|open| open.drawn.binary_search(&peer).is_ok()) {
            open.excused.insert(peer);
        }
    }
}

impl OpenSlot {
    /// Stops waiting for stragglers, unless no other member is expected. A retry begins with a new slot,
    /// so that it has a whole one.
    pub(super) fn skip(&mut self, mut stragglers: BTreeSet<PeerKey>) {
        stragglers.extend(self.late.iter().filter(|key| self.drawn.binary_search(key).is_ok()));
        if self.drawn.iter().all(|key| stragglers.contains(key) || self.excused.contains(key)) {
            stragglers.clear();
        }
        self.late = stragglers;
    }
}
