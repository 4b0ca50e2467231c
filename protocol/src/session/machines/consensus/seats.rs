//! The voters of a height, their quorum, and the proposer of each attempt.

use arc_malachitebft_core_types::{ThresholdParam, ThresholdParams};

use crate::agreed::block::{Attempt, Height};
use crate::agreed::committee::{MAX_SEATS, QuorumRule};
use crate::basics::identity::PeerKey;
use crate::basics::mutant::Mutant;

/// The voters of a height.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seats {
    /// 1 to 16 distinct keys in seat order, the order of a certificate's seat numbers.
    pub keys: Vec<PeerKey>,
    /// How many of them decide.
    pub quorum: QuorumRule,
    /// Voters that left or were banned. They are ignored and never propose, but still count towards the
    /// quorum.
    pub unheard: Vec<PeerKey>,
    /// Voters that were recently absent. Their messages count, but they are not waited for as proposers.
    pub silent: Vec<PeerKey>,
}

impl Seats {
    /// Whether these seats can decide anything: 1 to 16 distinct keys.
    pub(crate) fn are_usable(&self) -> bool {
        let mut keys = self.keys.clone();
        keys.sort_unstable();
        (1..=MAX_SEATS).contains(&keys.len()) && keys.windows(2).all(|pair| pair[0] != pair[1])
    }

    /// Votes needed for a decision.
    pub(crate) fn needed(&self) -> usize {
        self.quorum.needed(self.keys.len())
    }

    /// The seat that proposes in `attempt` of `height`, in round-robin order. A rotation based on the
    /// parent's hash could be manipulated by the parent's proposer. The result is meaningful only for
    /// usable seats.
    pub(crate) fn proposer_seat(&self, height: Height, attempt: Attempt) -> usize {
        let turn = height.saturating_sub(1).wrapping_add(u64::from(attempt));
        let there = |seat: &usize| !self.silent.contains(&self.keys[*seat]);
        let heard: Vec<usize> = (0..self.keys.len()).filter(|seat| self.hears(&self.keys[*seat])).collect();
        let there: Vec<usize> = heard.iter().copied().filter(there).collect();
        match if there.is_empty() { heard } else { there } {
            none if none.is_empty() => (turn % self.keys.len().max(1) as u64) as usize,
            seats => seats[(turn % seats.len() as u64) as usize],
        }
    }

    /// Whether statements by `key` count.
    pub(crate) fn hears(&self, key: &PeerKey) -> bool {
        self.keys.contains(key) && !self.unheard.contains(key)
    }

    /// The smallest number of seats that must include an honest one.
    pub(super) fn honest(&self) -> usize {
        match self.quorum {
            QuorumRule::TwoThirds => self.keys.len() / 3 + 1,
            QuorumRule::Majority => 1,
        }
    }

    /// The same for the driver, where "met" is strictly more than the fraction.
    pub(super) fn thresholds(&self) -> ThresholdParams {
        let (quorum, honest) = match self.quorum {
            QuorumRule::TwoThirds if Mutant::HalfDecides.lives() => {
                (ThresholdParam::new(1, 2), ThresholdParam::F_PLUS_ONE)
            }
            QuorumRule::TwoThirds => (ThresholdParam::TWO_F_PLUS_ONE, ThresholdParam::F_PLUS_ONE),
            QuorumRule::Majority => (ThresholdParam::new(1, 2), ThresholdParam::new(0, 1)),
        };
        ThresholdParams { quorum, honest }
    }
}
