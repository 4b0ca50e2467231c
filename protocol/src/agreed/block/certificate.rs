//! Tendermint's votes and proposals, and the certificate: a quorum of precommits for a block.

use bincode::{Decode, Encode};

use super::{Attempt, Block, Height};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signature};

/// Which of Tendermint's two votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub enum Step {
    /// The voter validated the block.
    Prevote,
    /// The voter saw a quorum of prevotes for the block.
    Precommit,
}

/// A vote of a seat.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub struct Vote {
    /// The height it is about.
    pub height: Height,
    /// The attempt it is about.
    pub attempt: Attempt,
    /// Which vote.
    pub step: Step,
    /// The block voted for, or nil.
    pub block: Option<Hash>,
}

/// A proposal of an attempt's proposer; the block's body travels beside it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub struct Proposal {
    /// The height it is about.
    pub height: Height,
    /// The attempt it is about.
    pub attempt: Attempt,
    /// The attempt at which a quorum prevoted the same block, if it is proposed again.
    pub valid_attempt: Option<Attempt>,
    /// The block's hash.
    pub block: Hash,
}

/// A quorum of precommits over one block.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Certificate {
    /// The attempt that decided.
    pub attempt: Attempt,
    /// Seat index and signature over the precommit, by ascending seat.
    pub precommits: Vec<(u8, Signature)>,
}

/// A block with its certificate: what the chain is made of.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct CertifiedBlock {
    /// The block.
    pub block: Block,
    /// Its certificate.
    pub certificate: Certificate,
}

impl CertifiedBlock {
    /// Whether a quorum of `seats` signed this block in `scope`'s session.
    ///
    /// `quorum` is the number of distinct seats needed.
    pub fn is_certified(&self, session: Hash, seats: &[PeerKey], quorum: usize) -> bool {
        self.is_certified_with(session, seats, quorum, &|key, scope, vote, signature| {
            key.verify(Domain::Vote, scope, vote, signature)
        })
    }

    /// The same, with `holds` verifying a seat's signature over a vote.
    pub(crate) fn is_certified_with(
        &self,
        session: Hash,
        seats: &[PeerKey],
        quorum: usize,
        holds: &dyn Fn(&PeerKey, Scope, &Vote, &Signature) -> bool,
    ) -> bool {
        let scope = Scope { session, generation: self.block.generation };
        let vote = Vote {
            height: self.block.height,
            attempt: self.certificate.attempt,
            step: Step::Precommit,
            block: Some(self.block.hash()),
        };
        let precommits = &self.certificate.precommits;
        let ascending = precommits.windows(2).all(|pair| pair[0].0 < pair[1].0);
        ascending
            && precommits.len() >= quorum
            && precommits.iter().all(|(seat, signature)| {
                seats.get(usize::from(*seat)).is_some_and(|key| holds(key, scope, &vote, signature))
            })
    }
}
