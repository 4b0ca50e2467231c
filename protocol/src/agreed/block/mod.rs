//! Blocks, certificates and the statements they are made of.
//!
//! A block lists what was counted and carries the digest of the state after it; a certificate is
//! a quorum of precommits over that block. Deterministic validity against a state is in
//! `transition/`.

mod certificate;
mod change;
mod finding;
mod roster;

pub use certificate::{Certificate, CertifiedBlock, Proposal, Step, Vote};
pub(crate) use change::change_requests;
pub use change::{Change, ChangeRequest, Rollback};
pub use finding::{Defect, Finding};
pub use roster::{Roster, RoundKey};

use bincode::{Decode, Encode};

use crate::basics::identity::{Hash, PeerKey, Signature, Signed};
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::basics::wire;
use crate::method::masking::Secret;

pub use super::grant::{Admittance, Grant, Guest, Role};
pub use crate::basics::slot::Slot;
pub use crate::method::payload::Payload;

/// Position in the chain; the genesis state has height 0.
pub type Height = u64;
/// A Tendermint round within a height.
pub type Attempt = u32;

/// The work behind a contribution, as its author claims it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Work {
    /// Inner steps since this stream was last counted.
    pub steps: u32,
    /// Tokens (or bytes, or samples) trained on in those steps.
    pub tokens: u64,
    /// Which samples of the author's leases were used; none on streams other than 0.
    pub samples: Positions,
    /// The author's training speed in steps per 1000 seconds; 0 if not measured yet.
    pub speed: u32,
}

/// A contribution to a slot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Announcement {
    /// Which slot.
    pub slot: Slot,
    /// Digest of that stream's outer pages that the contribution was taken against.
    pub base: Hash,
    /// The contribution.
    pub payload: Payload,
    /// The work that it represents.
    pub work: Work,
}

/// An announcement as a block lists it; slot and base are the closing's.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Counted {
    /// Index into the members of the state before the block.
    pub member: u16,
    /// The contribution.
    pub payload: Payload,
    /// The claimed work.
    pub work: Work,
    /// The member's signature over the whole announcement.
    pub signature: Signature,
}

impl Counted {
    /// The announcement that the member signed.
    pub fn announcement(&self, slot: Slot, base: Hash) -> Announcement {
        Announcement { slot, base, payload: self.payload.clone(), work: self.work.clone() }
    }
}

/// The end of one slot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Closing {
    /// Which slot.
    pub slot: Slot,
    /// The counted contributions, by ascending member index; may be empty.
    pub counted: Vec<Counted>,
}

/// A request to become a member.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Join {
    /// Height of the joiner's state: a replayed request is refused once it is too old.
    pub height: Height,
    /// Proof of an invitation, where admission asks for one.
    pub admittance: Option<Admittance>,
}

/// A member's request to leave.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Leave {
    /// Height of the state at which the member decided to leave.
    pub height: Height,
}

/// A member's statement of whether it is a candidate for a seat. A candidate must be dialable and stay
/// online.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Stand {
    /// The height of the state at which it decided. Later statements replace earlier ones.
    pub height: Height,
    /// Whether it is a candidate.
    pub stands: bool,
}

/// A voter's statement that it applied a block and is voting on the next one.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Presence {
    /// The block's height.
    pub height: Height,
    /// Its hash.
    pub block: Hash,
}

/// A roll call: the voters that a proposer heard from at the previous block. That block's precommits
/// would not do, because slower voters learn of the certificate before they precommit.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Roll {
    /// Height of the proposer's block.
    pub height: Height,
    /// Seat index and signature over the [`Presence`], by ascending seat; without the proposer's own.
    pub present: Vec<(u8, Signature)>,
}

/// The voters from the next height on.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Seating {
    /// The seats.
    pub seats: Vec<PeerKey>,
    /// The height of the previous change of seats.
    pub before: Height,
}

/// The creator's appointment of a new committee, to replace one that can no longer reach a quorum.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Reset {
    /// The new committee's generation, higher than any before.
    pub generation: u32,
    /// Height of the last block that the old one decided.
    pub height: Height,
    /// That block's hash.
    pub parent: Hash,
    /// The new seats.
    pub seats: Vec<PeerKey>,
}

/// The reason to ban a key: two conflicting statements that it signed (equivocation), a revocation, or failed
/// spot checks.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Evidence {
    /// Two announcements for one slot.
    Announcements(Box<[Signed<Announcement>; 2]>),
    /// Two votes for one height, attempt and step.
    Votes(Box<[Signed<Vote>; 2]>),
    /// Two proposals for one height and attempt.
    Proposals(Box<[Signed<Proposal>; 2]>),
    /// A revocation. In a closed session, an issuer of invitations may remove a member without evidence.
    Revoked(Signed<Revocation>),
    /// The findings of a majority of the voters against one member of an open session (rules 6).
    FailedChecks(Vec<Signed<Finding>>),
}

/// An issuer's revocation of a member or of an unused invitation.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Revocation {
    /// A peer's key, or a ticket's.
    pub key: PeerKey,
}

/// An update that reached the coordinator of a federated session.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Arrival {
    /// The coordinator's time.
    pub at: Span,
    /// What the member signed. Its slot's ordinal is how many updates it delivered before.
    pub update: Signed<Announcement>,
}

/// An update that moves the parameters of a federated session.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Merged {
    /// The contributor.
    pub member: PeerKey,
    /// Which of its updates.
    pub number: u32,
    /// The version, in aggregations, of the parameters that it was trained from.
    pub base: u64,
    /// Local steps in it.
    pub steps: u32,
    /// The bits of the f32 that it is multiplied by.
    pub rate: u32,
    /// The update.
    pub payload: Payload,
}

/// The metrics of a certified model on a site's validation set.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct HeldOut {
    /// The model's height.
    pub height: Height,
    /// The bits of the loss, an f64.
    pub loss: u64,
    /// The bits of the accuracy, for classification.
    pub accuracy: Option<u64>,
}

/// A site's shares of the masks that remain in a sum.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Unmasking {
    /// Height of the state that has the sum.
    pub height: Height,
    /// Ordered by contribution, then by the index of the secret.
    pub parts: Vec<Secret>,
}

/// One entry of a block.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Item {
    /// A slot ends.
    Close(Closing),
    /// A peer becomes a member.
    Join(Signed<Join>),
    /// A member leaves.
    Leave(Signed<Leave>),
    /// A key is banned.
    Convict(Evidence),
    /// A member becomes a candidate for a seat, or withdraws.
    Stand(Signed<Stand>),
    /// The voters that the block's proposer heard from.
    Roll(Signed<Roll>),
    /// The seats after this block, which are not those before it.
    Seats(Seating),
    /// A new generation begins; nothing but the seats comes with it.
    Reset(Signed<Reset>),
    /// An update arrived.
    Arrive(Arrival),
    /// The coordinator's time, which may make groups time out.
    Clock(Span),
    /// The updates that are merged as a result, in this order.
    Merge(Vec<Merged>),
    /// Masked contributions to be summed. The slot closes in the next block, which has the unmasking
    /// shares.
    Gather(Closing),
    /// The sites' shares of the masks that remain in the sum.
    Unmask(Vec<Signed<Unmasking>>),
    /// The sites of the open round of secure aggregation, and their round keys (rules 6).
    Roster(Roster),
    /// The pieces of the encoded mean of the block's closing (rules 6).
    Result(Vec<Hash>),
    /// A member declares its noise, or that validation has stopped improving (rules 6).
    Declare(Signed<super::membership::Declaration>),
    /// The owner changes the session.
    Change(Signed<ChangeRequest>),
}

/// One step of the chain.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Block {
    /// One more than its parent's.
    pub height: Height,
    /// The committee's generation.
    pub generation: u32,
    /// Hash of the block before; the session id at height 1.
    pub parent: Hash,
    /// What changes, in the order of application.
    pub items: Vec<Item>,
    /// Digest of the state after the block.
    pub digest: Hash,
}

impl Block {
    /// The block's hash, which covers all of its contents.
    pub fn hash(&self) -> Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"driftless block\0");
        hasher.update(&wire::encode(self));
        hasher.finalize().into()
    }

    /// The reset that this block begins with, if it does.
    pub fn reset(&self) -> Option<&Signed<Reset>> {
        match self.items.first() {
            Some(Item::Reset(reset)) => Some(reset),
            _ => None,
        }
    }

    /// The seats after this block, if they are not those before it.
    pub fn seating(&self) -> Option<&Seating> {
        match self.items.last() {
            Some(Item::Seats(seating)) => Some(seating),
            _ => None,
        }
    }

    /// The updates that arrived.
    pub fn arrivals(&self) -> impl Iterator<Item = &Arrival> {
        self.items.iter().filter_map(|item| match item {
            Item::Arrive(arrival) => Some(arrival),
            _ => None,
        })
    }

    /// The updates that move the parameters.
    pub fn merged(&self) -> &[Merged] {
        let merged = self.items.iter().find_map(|item| match item {
            Item::Merge(merged) => Some(&merged[..]),
            _ => None,
        });
        merged.unwrap_or_default()
    }

    /// The payloads that it applies: the contributions that it counts and the updates that it merges.
    pub fn counted(&self) -> impl Iterator<Item = &Payload> {
        let closings = self.closings().flat_map(|closing| &closing.counted);
        closings.map(|counted| &counted.payload).chain(self.merged().iter().map(|merged| &merged.payload))
    }

    /// The blobs that it names.
    pub fn blobs(&self) -> impl Iterator<Item = Hash> {
        let arrived = self.arrivals().map(|arrival| &arrival.update.content.payload);
        let gathered = self.gathered().into_iter().flat_map(|closing| &closing.counted);
        let gathered = gathered.map(|counted| &counted.payload);
        let updates =
            self.counted().chain(arrived).chain(gathered).filter_map(|payload| Some(payload.blob()?.0));
        updates.chain(self.result().iter().copied()).chain(self.rollback().map(|rollback| rollback.root))
    }

    /// The pieces of its encoded mean; none if peers apply the contributions themselves.
    pub fn result(&self) -> &[Hash] {
        let pieces = self.items.iter().find_map(|item| match item {
            Item::Result(pieces) => Some(&pieces[..]),
            _ => None,
        });
        pieces.unwrap_or_default()
    }

    /// The blobs that a peer keeps in order to apply it again: its result, or all that it names if it has none.
    pub fn needed_blobs(&self) -> Vec<Hash> {
        match self.result() {
            [] => self.blobs().collect(),
            pieces => pieces.to_vec(),
        }
    }

    /// The masked contributions that are to be summed.
    pub(crate) fn gathered(&self) -> Option<&Closing> {
        match self.items.first() {
            Some(Item::Gather(closing)) => Some(closing),
            _ => None,
        }
    }

    /// The closings among the items.
    pub fn closings(&self) -> impl Iterator<Item = &Closing> {
        self.items.iter().filter_map(|item| match item {
            Item::Close(closing) => Some(closing),
            _ => None,
        })
    }
}
