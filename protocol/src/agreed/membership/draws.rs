//! Who contributes to a slot, by the hash of a block.
//!
//! A draw is written down one block later: a state cannot contain its own block's hash.
//!
//! Of fewer than four places newcomers get their quarter by chance, in the long run: a quarter of two is none.

use bincode::{Decode, Encode};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::{ControlPage, Member};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::mutant::Mutant;

/// Counted slots below which a member is a newcomer.
pub const NEWCOMER_SLOTS: u32 = 8;

/// Who is drawn for one ordinal of every stream.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Draw {
    /// The slot ordinal.
    pub ordinal: u32,
    /// The drawn keys that did not leave since, ascending; `None` until the block after the one that
    /// opened it, because a state cannot contain the hash of its own block.
    pub members: Option<Vec<PeerKey>>,
}

impl Draw {
    pub(super) fn leave_out(&mut self, key: &PeerKey) {
        if let Some(members) = &mut self.members {
            members.retain(|drawn| drawn != key);
        }
    }
}

impl ControlPage {
    /// Whether contributors are drawn for `ordinal`: not before stream 0 closed the one that it follows.
    pub fn has_draw(&self, ordinal: u32) -> bool {
        self.draws.iter().any(|draw| draw.ordinal == ordinal)
    }

    /// Who is drawn for `ordinal`, seen from a head block with hash `head`.
    pub fn drawn(&self, ordinal: u32, head: Hash, maximum: usize) -> Vec<PeerKey> {
        match self.draws.iter().find(|draw| draw.ordinal == ordinal) {
            Some(Draw { members: Some(keys), .. }) => keys.clone(),
            Some(Draw { members: None, .. }) => draw_members(&self.members, head, maximum),
            None => Vec::new(),
        }
    }

    /// Writes down the draws that the parent block opened.
    pub(crate) fn settle_draws(&mut self, parent: Hash, maximum: usize) {
        for draw in &mut self.draws {
            if draw.members.is_none() {
                draw.members = Some(draw_members(&self.members, parent, maximum));
            }
        }
    }

    /// Where not all can be drawn, draws for the slot that just opened so that turns last: most of those `counted` stay. They are
    /// known to be there, their optimizers are warm, and what they trained on since is counted while it is fresh.
    pub(crate) fn extend_turns(&mut self, counted: &[PeerKey], parent: Hash, maximum: usize) {
        if let Some(draw) = self.draws.last_mut().filter(|_| self.members.len() > maximum) {
            draw.members = Some(draw_after(counted, &self.members, parent, maximum));
        }
    }
}

/// Draws at most `maximum` keys: newcomers share a quarter at most, unless the others do not fill the
/// rest; of a quarter that is no whole number, the rest by chance, so that newcomers are drawn now and
/// then where few are. Uniform by a ChaCha8 shuffle keyed by the hash of the block that opened the slot.
fn draw_members(members: &[Member], seed: Hash, maximum: usize) -> Vec<PeerKey> {
    draw_after(&[], members, seed, maximum)
}

/// The same, but each of `counted` (ascending) comes before all others with a chance of three in four.
fn draw_after(counted: &[PeerKey], members: &[Member], seed: Hash, maximum: usize) -> Vec<PeerKey> {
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
        let mut drawn: Vec<PeerKey> = all.map(|member| member.key).collect();
        drawn.sort_unstable();
        return drawn;
    }
    let quarter = (maximum + below(&mut rng, 4) as usize) / 4;
    let share = quarter.max(maximum.saturating_sub(established.len())).min(newcomers.len());
    let established = established.into_iter().take(maximum - share);
    let mut drawn: Vec<PeerKey> =
        newcomers.into_iter().take(share).chain(established).map(|member| member.key).collect();
    drawn.sort_unstable();
    drawn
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
