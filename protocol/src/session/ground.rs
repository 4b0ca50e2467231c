//! A view of the certified head with what is needed to validate contributions to slots.

use crate::agreed::block::Slot;
use crate::agreed::charter::Charter;
use crate::agreed::link_budget::{Load, SWARM_TRANSFERS};
use crate::agreed::membership::Member;
use crate::agreed::state::State;
use crate::basics::identity::{Hash, PeerKey, Scope};

/// The certified head against which slots are validated.
#[derive(Clone, Copy)]
pub struct Ground<'a> {
    /// The charter.
    pub charter: &'a Charter,
    /// The state at the head.
    pub state: &'a State,
    /// The head block's hash.
    pub head: Hash,
}

impl Ground<'_> {
    /// The scope of statements made on this head.
    pub(crate) fn scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: self.state.control.generation }
    }

    /// Digest of the outer pages that contributions to an open slot are taken against.
    pub(crate) fn base(&self, slot: Slot) -> Hash {
        self.state.base(&self.charter.manifest.method, slot).digest()
    }

    /// The members selected for each open ordinal of all streams, stream 0 first.
    pub fn draws(&self) -> Vec<(u32, Vec<PeerKey>)> {
        let window = self.charter.manifest.method.window();
        let open = self.state.control.closed.iter().flat_map(|next| *next..next.saturating_add(window));
        open.map(|ordinal| (ordinal, self.drawn(ordinal))).collect()
    }

    /// The members selected for an ordinal.
    pub fn drawn(&self, ordinal: u32) -> Vec<PeerKey> {
        let maximum = usize::from(self.charter.manifest.max_contributors);
        self.state.control.drawn(ordinal, self.head, maximum)
    }

    /// How many contributions a peer could send in the time that an exchange among `selected` members takes.
    pub(super) fn transfers(&self, slot: Slot, selected: usize) -> u64 {
        let values = self.charter.lengths[usize::from(slot.stream)];
        match self.charter.result_bytes(slot.stream) {
            0 => selected.saturating_sub(1) as u64,
            result => {
                let contribution = self.charter.manifest.method.usual_bytes(values).max(1);
                self.state.control.seats.len() as u64 + (SWARM_TRANSFERS * result).div_ceil(contribution)
            }
        }
    }

    /// The most blocks that a peer fetches instead of a snapshot. With small updates, more than `snapshot_every` blocks are made while a
    /// snapshot is downloaded, and a joiner would fetch one snapshot after another.
    pub(super) fn longest_gap(&self) -> u64 {
        let (Charter { manifest, lengths, .. }, control) = (self.charter, &self.state.control);
        let block = match self.charter.result_bytes(0) {
            _ if !self.charter.features.full_work => u64::MAX,
            0 => manifest.method.usual_bytes(lengths[0]) * control.members.len() as u64,
            result => result,
        };
        let blocks = match self.charter.link_budget {
            Some(budget) => budget.rounds_per_snapshot(Load::of(control)) * lengths.len() as u64,
            None => (4 * manifest.arrays() * lengths.iter().sum::<usize>()) as u64 / block.max(1),
        };
        blocks.max(manifest.snapshot_every.into())
    }

    /// How many times as long as usual a contribution to a slot may be: a member's first, and those of fast rounds, may have
    /// another encoding.
    pub(super) fn longest(&self, slot: Slot, selected: &[PeerKey]) -> u64 {
        let is_new = |member: &Member| member.counted == 0 && selected.binary_search(&member.key).is_ok();
        let (method, values) =
            (&self.charter.manifest.method, self.charter.lengths[usize::from(slot.stream)]);
        let longest = match self.charter.fast_slot(&self.state.control, slot.stream) {
            Some(fast) => fast.update.encoded_len(values),
            None if self.state.control.members.iter().any(is_new) => method.blob_bytes(values),
            None => return 1,
        };
        longest.div_ceil(method.usual_bytes(values).max(1))
    }
}
