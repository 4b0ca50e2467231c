//! The messages peers exchange on the control plane, and their sizes.

pub mod credit;
mod download;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};

use crate::agreed::block::{
    Admittance, Announcement, Block, CertifiedBlock, ChangeRequest, Finding, Height, HeldOut, Join, Leave,
    Presence, Proposal, Reset, Revocation, RoundKey, Slot, Stand, Unmasking, Vote,
};
use crate::agreed::circle::Circle;
use crate::agreed::committee::MAX_SEATS;
use crate::agreed::limits::{self, check_block, check_certified, check_payload, is_possible};
use crate::agreed::membership::{Declaration, MAX_MEMBERS};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::wire::{WireError, decode, encode};
use credit::{Credit, DisplayName};
pub use download::DownloadState;

/// A tag from this one on takes two bytes: this one, and the remainder.
const LONG_TAGS: u8 = 40;

/// A control-plane message.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Message {
    /// A contribution, with peers that hold its blob already.
    Announce {
        /// The signed announcement.
        announcement: Signed<Announcement>,
        /// Hints, not signed.
        mirrors: Vec<PeerKey>,
        /// The author does not reach every voter: pass it on to the others.
        relay: bool,
    },
    /// A proposal with the block's body.
    Propose {
        /// The signed proposal.
        proposal: Signed<Proposal>,
        /// The block whose hash it names.
        block: Block,
    },
    /// A prevote or precommit.
    Vote(Signed<Vote>),
    /// A certified block.
    Block(CertifiedBlock),
    /// A request to become a member.
    Join(Signed<Join>),
    /// A member's request to leave.
    Leave(Signed<Leave>),
    /// Where the sender's data plane listens: sent on connecting, read by the driver.
    Hello {
        /// Socket addresses as text.
        data: Vec<String>,
        /// Whether the sender has the receiver's addresses. If not, the receiver answers with its own.
        /// Either side may open the session after the other's greeting was ignored.
        known: bool,
    },
    /// The sender's head, sent on connecting and periodically.
    Head {
        /// Height of the sender's last certified block.
        height: Height,
    },
    /// Asks for certified blocks from a height on.
    GetBlocks {
        /// The first height wanted.
        from: Height,
    },
    /// The answer to `GetBlocks`.
    Blocks(BlockReply),
    /// Asks for the newest snapshot, and for the blocks that led to its seats.
    GetSnapshot {
        /// The height up to which the requester knows the committee.
        since: Height,
    },
    /// The answer to `GetSnapshot`.
    Snapshot(Option<SnapshotOffer>),
    /// Asks for the session's signed manifest.
    GetManifest,
    /// The answer to `GetManifest`: the bytes of a `SignedManifest`, checked by the requester.
    Manifest(Vec<u8>),
    /// Asks for the statements signed by the sender's key that may still matter.
    GetStatements,
    /// The answer to `GetStatements`.
    Statements(Box<Statements>),
    /// A voter is online.
    Presence(Signed<Presence>),
    /// A member becomes a candidate for a seat, or withdraws.
    Stand(Signed<Stand>),
    /// The session's creator resets the committee.
    Reset(Signed<Reset>),
    /// Asks a member where other members listen.
    GetPeers,
    /// The answer to `GetPeers`, read by the driver.
    Peers(Vec<Introduction>),
    /// Asks a member to dial the sender, so that it knows whether others can; read by the driver.
    DialBack,
    /// The sender's samples of a step, for the batch's sequencer.
    Samples {
        /// The batch's slot.
        slot: Slot,
        /// The step.
        step: u32,
        /// A byte for each.
        bytes: Vec<u8>,
    },
    /// The order of a step's samples.
    List {
        /// The batch's slot.
        slot: Slot,
        /// The step.
        step: u32,
        /// Bit i is 1 if the i-th selected member is listed.
        listed: u64,
        /// The bytes of their samples in that order; the receiver's own may be left out.
        bytes: Vec<u8>,
    },
    /// Proof that the sender was invited; a closed session talks to no other peer. As a request, it is
    /// answered with a greeting.
    Show(Admittance),
    /// The answer of a closed session to any request from a non-member that has shown no invitation.
    Refused,
    /// An issuer revokes a member or an invitation of a closed session.
    Revoke(Signed<Revocation>),
    /// A site's shares of the masks that remain in a sum.
    Unmask(Signed<Unmasking>),
    /// A model's metrics on a site's validation set.
    HeldOut(Signed<HeldOut>),
    /// The secret of a closed session's new gossip key, sent only to the remaining members.
    Circle(Signed<Circle>),
    /// A site applies for the roster of a round of secure aggregation (rules 6).
    RoundKey(Signed<RoundKey>),
    /// The sender takes no further part in a round of secure aggregation, is paused, or has no state. No slot waits for it
    /// until its next announcement.
    DropOut {
        /// The next slot of stream 0 to close.
        slot: Slot,
    },
    /// The sender's single-use invitation was used, perhaps by a follower, which no block would record.
    Redeemed {
        /// The invitation's ticket.
        ticket: PeerKey,
        /// The peer that used it.
        guest: PeerKey,
    },
    /// Which blobs of a block the sender cannot serve. Neighbours exchange these to download from each other.
    Pieces {
        /// The block's height.
        height: Height,
        /// Their positions among the pieces of its result, or among its contributions if it has none.
        missing: Vec<u16>,
    },
    /// The outcome of a voter's spot check, for the other voters (rules 6).
    Finding(Signed<Finding>),
    /// Asks a voter for the members' totals, and tells it the sender's display name.
    GetCredit(Option<Signed<DisplayName>>),
    /// The answer to `GetCredit`, read by the driver.
    Credit(Credit),
    /// A member declares its noise, or that validation has stopped improving (rules 6).
    Declare(Signed<Declaration>),
    /// The metrics on the sender's validation rows, and those that its script has named, each as the bits of an f32.
    Validation(Validation, Vec<(String, u32)>),
    /// The owner changes the session.
    Change(Signed<ChangeRequest>),
    /// The sender will not be ready for this slot of a session with timed rounds, so the slot need not wait for it.
    Skip(Slot),
    /// Changes of the owner that enter one block together, or not at all. An empty list withdraws the sender's earlier ones.
    Changes(Vec<Signed<ChangeRequest>>),
    /// A voter has found that this peer cannot follow at the pace of the planned link. It goes to that peer and to the owner.
    TooSlow(PeerKey),
    /// A request of a joiner that is still getting the session's files. The driver answers it.
    Downloading(DownloadState),
    /// The answer to `Downloading`: some of the other joiners.
    Downloaders(Vec<(PeerKey, DownloadState)>),
    /// The owner's request before it makes a member the sole voter. The driver answers it.
    GetUnreached,
    /// The answer to `GetUnreached`: up to 16 of the active members with which the sender has no data connection.
    Unreached(Vec<PeerKey>),
    /// A site has admitted this peer, which can therefore get the updates of all sites. No block records a follower.
    Follower(PeerKey),
    /// The request of a script's node before its first step. The driver answers it.
    GetLabels,
    /// The answer to `GetLabels`: the hashes of the class lists and vocabularies of the creator's script, if the sender has them.
    Labels(Option<Vec<u8>>),
}

/// What a message says about a site's data. The site logs it before the message is sent.
#[derive(Clone, Copy, Debug)]
pub enum Disclosure<'a> {
    /// Validation metrics, with the named ones.
    Validation(&'a Validation, &'a [(String, u32)]),
    /// The metrics of an engine's last evaluation.
    HeldOut(&'a HeldOut),
    /// The sender's display name.
    Name(&'a DisplayName),
    /// A declaration, which may be another member's.
    Declaration(&'a Signed<Declaration>),
    /// A proposed block, which may contain declarations.
    Block(&'a Block),
}

/// The metrics of a certified model on some validation rows. Each metric is the bits of an f32.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Validation {
    /// The model's height.
    pub height: Height,
    /// The number of rows.
    pub rows: u32,
    /// The mean loss.
    pub loss: u32,
    /// The accuracy, for classification.
    pub accuracy: Option<u32>,
    /// The mean recall of the classes.
    pub balanced_accuracy: Option<u32>,
    /// The area under the ROC curve, if the rows have several classes.
    pub auc: Option<u32>,
}

/// Where a peer listens on the control plane, as another one knows it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Introduction {
    /// The peer.
    pub peer: PeerKey,
    /// Its multiaddresses, as text.
    pub addresses: Vec<String>,
}

/// The statements of one key beyond the head of a chain.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Statements {
    /// Height of the sender's last certified block.
    pub head: Height,
    /// Votes on the next height, the last first.
    pub votes: Vec<Signed<Vote>>,
    /// The last proposal for it.
    pub proposal: Option<(Signed<Proposal>, Block)>,
    /// Contributions to open slots.
    pub announcements: Vec<Signed<Announcement>>,
}

/// Consecutive certified blocks.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct BlockReply {
    /// At most 64, ascending.
    pub blocks: Vec<CertifiedBlock>,
    /// The replying peer's own height.
    pub head: Height,
}

/// A snapshot as the hashes of its pages at a certified height.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct SnapshotOffer {
    /// The block whose digest the pages have.
    pub block: CertifiedBlock,
    /// The canonical control page.
    pub control: Vec<u8>,
    /// Roots of the pages in digest order.
    pub pages: Vec<Hash>,
    /// Blocks that changed the seats after the height asked about, ascending: at most 64, so a peer that
    /// is further behind asks again.
    pub seatings: Vec<CertifiedBlock>,
}

impl Message {
    /// The most members in `Unreached`.
    pub const MAX_UNREACHED: usize = 16;
    /// The most bytes in `Labels`.
    const MAX_LABELS: usize = 1024;

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = encode(self);
        if let Some(remainder) = bytes[0].checked_sub(LONG_TAGS) {
            bytes.splice(..1, [LONG_TAGS, remainder]);
        }
        bytes
    }

    /// Whether it is sent after all other outputs of a call, and does not count as a voter's sign of life.
    pub(crate) fn is_notice(&self) -> bool {
        matches!(self, Message::Skip(_) | Message::Changes(_) | Message::TooSlow(_))
    }

    /// What it says about a site's data, unless that is logged elsewhere. Every message is named here, so that a new one does not
    /// compile until this is decided.
    pub fn disclosure(&self) -> Option<Disclosure<'_>> {
        match self {
            Message::Validation(metrics, named) => Some(Disclosure::Validation(metrics, named)),
            Message::HeldOut(signed) => Some(Disclosure::HeldOut(&signed.content)),
            Message::GetCredit(signed) => signed.as_ref().map(|signed| Disclosure::Name(&signed.content)),
            Message::Declare(signed) => Some(Disclosure::Declaration(signed)),
            Message::Propose { proposal: _, block } => Some(Disclosure::Block(block)),
            // An announcement is logged when it is signed.
            Message::Announce { announcement: _, mirrors: _, relay: _ } => None,
            // The per-sample measurements of a slot are logged as one update.
            Message::Samples { slot: _, step: _, bytes: _ }
            | Message::List { slot: _, step: _, listed: _, bytes: _ } => None,
            // These repeat statements that are logged already.
            Message::Block(_)
            | Message::Blocks(_)
            | Message::Snapshot(_)
            | Message::Statements(_)
            | Message::Credit(_) => None,
            // An audit reads the creator's schema from the manifest itself.
            Message::Manifest(_) => None,
            // Like the hashes of a script's frozen tensors, these describe the creator's model.
            Message::GetLabels | Message::Labels(_) => None,
            // These do not depend on a site's data. Spot checks are made only on a shared dataset.
            Message::Vote(_)
            | Message::Join(_)
            | Message::Leave(_)
            | Message::Hello { data: _, known: _ }
            | Message::Head { height: _ }
            | Message::GetBlocks { from: _ }
            | Message::GetSnapshot { since: _ }
            | Message::GetManifest
            | Message::GetStatements
            | Message::Presence(_)
            | Message::Stand(_)
            | Message::Reset(_)
            | Message::GetPeers
            | Message::Peers(_)
            | Message::DialBack
            | Message::Show(_)
            | Message::Refused
            | Message::Revoke(_)
            | Message::Unmask(_)
            | Message::Circle(_)
            | Message::RoundKey(_)
            | Message::DropOut { slot: _ }
            | Message::Redeemed { ticket: _, guest: _ }
            | Message::Pieces { height: _, missing: _ }
            | Message::Finding(_)
            | Message::Change(_)
            | Message::Skip(_)
            | Message::Changes(_)
            | Message::TooSlow(_)
            | Message::Downloading(_)
            | Message::Downloaders(_)
            | Message::GetUnreached
            | Message::Follower(_)
            | Message::Unreached(_) => None,
        }
    }

    /// The author and height, if it is a vote or a proposal.
    pub(crate) fn statement(&self) -> Option<(PeerKey, Height)> {
        match self {
            Message::Propose { proposal, .. } => Some((proposal.by, proposal.content.height)),
            Message::Vote(vote) => Some((vote.by, vote.content.height)),
            _ => None,
        }
    }

    /// Decodes a message that came alone (`limits::MESSAGE` bytes at most).
    pub fn from_bytes(bytes: &[u8]) -> Result<Message, WireError> {
        Self::bounded("message", bytes, limits::MESSAGE)
    }

    /// Decodes a reply (`limits::REPLY` bytes at most).
    pub fn from_reply_bytes(bytes: &[u8]) -> Result<Message, WireError> {
        Self::bounded("reply", bytes, limits::REPLY)
    }

    fn bounded(what: &'static str, bytes: &[u8], limit: usize) -> Result<Message, WireError> {
        let message: Message = match *bytes {
            [LONG_TAGS, remainder @ ..128, ref rest @ ..] => {
                decode(what, &[&[LONG_TAGS + remainder], rest].concat(), limit)?
            }
            [LONG_TAGS..=u8::MAX, ..] => return Err(WireError::OutOfBounds { what, field: "tag" }),
            _ => decode(what, bytes, limit)?,
        };
        message.check_bounds(what)?;
        Ok(message)
    }

    fn check_bounds(&self, what: &'static str) -> Result<(), WireError> {
        let out = |field| Err(WireError::OutOfBounds { what, field });
        match self {
            Message::Announce { mirrors, .. } if mirrors.len() > limits::MIRRORS => out("mirrors"),
            Message::Hello { data, .. } if data.len() > limits::ADDRESSES => out("addresses"),
            Message::Announce { announcement, .. } => check_payload(what, &announcement.content.payload),
            Message::Propose { block, .. } => check_block(what, block),
            Message::Block(certified) => check_certified(what, certified),
            Message::Blocks(reply) if reply.blocks.len() > limits::BLOCKS_PER_REPLY => out("blocks"),
            Message::Blocks(reply) => reply.blocks.iter().try_for_each(|block| check_certified(what, block)),
            Message::Snapshot(Some(offer)) if offer.seatings.len() > limits::BLOCKS_PER_REPLY => {
                out("seatings")
            }
            Message::Snapshot(Some(offer)) => {
                let mut blocks = std::iter::once(&offer.block).chain(&offer.seatings);
                blocks.try_for_each(|block| check_certified(what, block))
            }
            Message::Samples { bytes, .. } | Message::List { bytes, .. } if bytes.len() > limits::SAMPLES => {
                out("samples")
            }
            Message::Pieces { missing, .. } if missing.len() > limits::BLOBS => out("pieces"),
            Message::Unmask(statement) if !is_possible(statement) => out("parts of masks"),
            Message::Reset(reset) if reset.content.seats.len() > MAX_SEATS => out("seats"),
            Message::Statements(statements) => check_statements(what, statements),
            Message::Credit(credit) if credit.totals.len() > MAX_MEMBERS => out("totals"),
            Message::Downloading(state) if !state.is_bounded() => out("download"),
            Message::Downloaders(all) if all.len() > DownloadState::MAX_LISTED => out("joiners"),
            Message::Downloaders(all) if !all.iter().all(|(_, state)| state.is_bounded()) => out("download"),
            Message::Unreached(members) if members.len() > Self::MAX_UNREACHED => out("members"),
            Message::Labels(Some(hashes)) if hashes.len() > Self::MAX_LABELS => out("labels"),
            Message::Peers(peers) if peers.len() > limits::PEERS => out("peers"),
            Message::Peers(peers) if peers.iter().any(|peer| peer.addresses.len() > limits::ADDRESSES) => {
                out("addresses")
            }
            _ => Ok(()),
        }
    }
}

fn check_statements(what: &'static str, statements: &Statements) -> Result<(), WireError> {
    let out = |field| Err(WireError::OutOfBounds { what, field });
    if statements.votes.len() > limits::STATED_VOTES {
        return out("votes");
    }
    if statements.announcements.len() > limits::STATED_ANNOUNCEMENTS {
        return out("announcements");
    }
    let mut payloads = statements.announcements.iter().map(|announcement| &announcement.content.payload);
    payloads.try_for_each(|payload| check_payload(what, payload))?;
    statements.proposal.iter().try_for_each(|(_, block)| check_block(what, block))
}
