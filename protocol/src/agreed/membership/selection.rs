//! Samples the members that may contribute to a slot, seeded by a block's hash.
//!
//! The selection is recorded one block later, because a state cannot contain its own block's hash.
//!
//! Newcomers get a quarter of the positions. With fewer than four positions that would round to none, so
//! they get their quarter at random, on average.

use bincode::{Decode, Encode};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::{ControlPage, Member};
use crate::agreed::election::fast_reserve;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::mutant::Mutant;

/// Counted slots below which a member is a newcomer.
pub(crate) const NEWCOMER_SLOTS: u32 = 8;

/// The members selected for one ordinal of every stream.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Draw {
    /// The slot ordinal.
    pub ordinal: u32,
    /// The selected keys that did not leave since, ascending; `None` until the block after the one that
    /// opened it, because a state cannot contain the hash of its own block.
    pub members: Option<Vec<PeerKey>>,
}

impl Draw {
    pub(super) fn leave_out(&mut self, key: &PeerKey) {
        if let Some(members) = &mut self.members {
            members.retain(|selected| selected != key);
        }
    }
}

impl ControlPage {
    /// Whether contributors have been selected for `ordinal`. That happens when stream 0 closes the slot
    /// that it follows.
    pub fn has_draw(&self, ordinal: u32) -> bool {
        self.draws.iter().any(|draw| draw.ordinal == ordinal)
    }

    /// The members selected for `ordinal`, as seen from a head block with hash `head`.
    pub fn drawn(&self, ordinal: u32, head: Hash, maximum: usize) -> Vec<PeerKey> {
        match self.draws.iter().find(|draw| draw.ordinal == ordinal) {
            Some(Draw { members: Some(keys), .. }) => keys.clone(),
            Some(Draw { members: None, .. }) => select_members(&self.members, head, maximum),
            None => Vec::new(),
        }
    }

    /// Records the selections for the slots that the parent block opened.
    pub(crate) fn settle_selections(&mut self, parent: Hash, maximum: usize) {
        for draw in &mut self.draws {
            if draw.members.is_none() {
                draw.members = Some(select_members(&self.members, parent, maximum));
            }
        }
    }

    /// If not all members can be selected, selects for the newly opened slot such that most of those
    /// `counted` stay. They are known to be online, their optimizers are warm, and their work since then
    /// is counted while it is fresh.
    pub(crate) fn extend_turns(&mut self, counted: &[PeerKey], parent: Hash, maximum: usize) {
        if let Some(draw) = self.draws.last_mut().filter(|_| self.members.len() > maximum) {
            draw.members = Some(select_after(counted, &self.members, parent, maximum));
        }
    }

    /// Like [`extend_turns`](Self::extend_turns), but all of those `counted` (ascending) stay. A member that rests takes its residual
    /// out of the training, and with a coarse codec that holds most of its work. Only a [`fast_reserve`] displaces one.
    pub(crate) fn fill_places(&mut self, counted: &[PeerKey], parent: Hash, maximum: usize) {
        if self.members.len() <= maximum {
            return;
        }
        let (reserve, replaced) = fast_reserve(self, counted).unzip();
        let stays = |key: PeerKey| {
            let has_to_go = Some(key) == replaced && counted.len() >= maximum;
            Some(key) == reserve || counted.binary_search(&key).is_ok() && !has_to_go
        };
        let (staying, others): (Vec<Member>, Vec<Member>) =
            self.members.iter().cloned().partition(|member| stays(member.key));
        let mut selected = select_members(&others, parent, maximum.saturating_sub(staying.len()));
        selected.extend(staying.iter().map(|member| member.key));
        selected.sort_unstable();
        if let Some(draw) = self.draws.last_mut() {
            draw.members = Some(selected);
        }
    }
}

/// Selects at most `maximum` keys. Newcomers get at most a quarter, unless the others do not fill the
/// rest. A fractional quarter is rounded at random, so that newcomers are sometimes selected even if few
/// members are. The selection is a uniform ChaCha8 shuffle keyed by the hash of the block that opened
/// the slot.
fn select_members(members: &[Member], seed: Hash, maximum: usize) -> Vec<PeerKey> {
    select_after(&[], members, seed, maximum)
}

/// The same, but each of `counted` (ascending) has priority with probability 3/4.
fn select_after(counted: &[PeerKey], members: &[Member], seed: Hash, maximum: usize) -> Vec<PeerKey> {
    if members.len() <= maximum {
        return members.iter().map(|member| member.key).collect();
    }
    let mut rng = ChaCha8Rng::from_seed(seed.0);
    let mut shuffled: Vec<&Member> = members.iter().collect();
    for i in (1..shuffled.len()).rev() {
        shuffled.swap(i, below(&mut rng, i as u64 + 1) as usize);
    }
    let staying: Vec<PeerKey> = counted.iter().copied().filter(|_| below(&mut rng, 4) > 0).collect();
    shuffled.sort_by_key(|member| staying.binary_search(&member.key).is_err());
    let (newcomers, established): (Vec<&Member>, Vec<&Member>) =
        shuffled.into_iter().partition(|member| member.counted < NEWCOMER_SLOTS);
    if Mutant::DrawsNewcomers.lives() {
        let all = newcomers.into_iter().chain(established).take(maximum);
        let mut selected: Vec<PeerKey> = all.map(|member| member.key).collect();
        selected.sort_unstable();
        return selected;
    }
    let quarter = (maximum + below(&mut rng, 4) as usize) / 4;
    let share = quarter.max(maximum.saturating_sub(established.len())).min(newcomers.len());
    let established = established.into_iter().take(maximum - share);
    let mut selected: Vec<PeerKey> =
        newcomers.into_iter().take(share).chain(established).map(|member| member.key).collect();
    selected.sort_unstable();
    selected
}

/// A uniform number below `bound` by rejection.
fn below(rng: &mut ChaCha8Rng, bound: u64) -> u64 {
    let limit = u64::MAX - u64::MAX % bound;
    loop {
        let word = rng.next_u64();
        if word < limit {
            return word % bound;
        }
    }
}
