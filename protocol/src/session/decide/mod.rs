//! A voter's work: `voting` drives Tendermint consensus, `proposing` builds a block, and `checking`
//! recomputes another voter's block.

pub(super) mod candidates;
mod changes;
mod checking;
mod elections;
mod overhearing;
pub(super) mod pending;
mod proposing;
mod reseating;
pub(super) mod resets;
pub(super) mod voting;

pub use super::machines::consensus;

use super::context::Context;
use crate::agreed::block::Vote;
use crate::basics::holdings::Tell;
use crate::basics::time::Time;
use candidates::Candidates;
use consensus::Consensus;
use elections::Elections;
use pending::Pending;
use resets::Resets;
use voting::Voting;

/// This peer as a voter.
pub(super) struct Decide {
    pub voting: Voting,
    /// Hears the other voters while this one does not vote.
    observer: Option<Consensus>,
    pub candidates: Candidates,
    pub pending: Pending,
    pub elections: Elections,
    resets: Resets,
    /// When a peer last connected.
    pub connected_at: Time,
}

impl Decide {
    pub(super) fn new(cx: &Context) -> Decide {
        Decide {
            voting: Voting::new(&cx.charter, &cx.signer),
            observer: None,
            connected_at: cx.head_at,
            candidates: Candidates::default(),
            pending: Pending::default(),
            elections: Elections::default(),
            resets: Resets { since: cx.head_at, said: Vec::new() },
        }
    }

    /// Handles a new head.
    pub(crate) fn leave_height(&mut self, cx: &Context) {
        self.candidates.give_up();
        self.resets.said.retain(|vote| vote.height > cx.height());
    }

    /// Discards everything that this voter was about to sign.
    pub(crate) fn start_over(&mut self, cx: &Context) {
        self.voting = Voting::new(&cx.charter, &cx.signer);
    }

    /// This peer's precommits at the running height, of this generation and of earlier ones.
    pub(crate) fn own_precommits(&self) -> Vec<&Vote> {
        let said = self.voting.consensus.own_precommit().map(|vote| &vote.content);
        said.into_iter().chain(&self.resets.said).collect()
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        self.pending.holdings(to);
        self.voting.consensus.holdings(to);
        if let Some(observer) = &self.observer {
            observer.holdings(to);
        }
        self.elections.holdings(to);
        self.resets.holdings(to);
        self.candidates.holdings(to);
    }
}
