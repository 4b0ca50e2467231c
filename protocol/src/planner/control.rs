//! Estimates a slot's control traffic by encoding the actual messages and counting their bytes.
//!
//! It models a height that closes one slot at its first attempt: announcements to the voters, the
//! proposal to the other voters, two votes from each voter to each other, the block to all peers, and
//! presence messages if voters are elected. Periodic messages (the chain's head, every ten seconds) and
//! libp2p's overhead are not counted.

use super::{ByRole, Peers, Role};
use crate::agreed::block::{
    Announcement, Block, Certificate, CertifiedBlock, Closing, Counted, Item, Payload, Presence, Proposal,
    Roll, Slot, Step, Vote, Work,
};
use crate::agreed::committee::Committee;
use crate::agreed::manifest::Manifest;
use crate::basics::identity::{Hash, PeerKey, Signature, Signed};
use crate::basics::positions::Positions;
use crate::method::OneByte;
use crate::session::message::Message;

/// A peer that waits longer than this for a certificate repeats its announcement.
/// (`session/contribute/outgoing.rs` waits half of the last slot's duration, but at least a second.)
pub(super) const RESENT_AFTER: f64 = 1.0;

/// The neighbours to which gossipsub forwards a block.
const GOSSIP_MESH: u32 = 6;

/// Bytes of the messages of one slot.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct SlotMessages {
    announcement: f64,
    proposal: f64,
    vote: f64,
    block: f64,
    /// How many more times each peer sends and receives the block.
    duplicates: f64,
    presence: f64,
    drawn: f64,
    steps: Option<Steps>,
}

/// The messages of a batch's steps: of one member's samples, and of a list as it is sent to those in it.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Steps {
    count: f64,
    samples: f64,
    list: f64,
}

/// Bytes of messages that one peer sends and receives for a slot, on average.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct MessageBytes {
    pub sent: f64,
    pub received: f64,
}

/// The messages of a slot to which `selected` contribute.
pub(super) fn messages(manifest: &Manifest, peers: &Peers, selected: u32) -> SlotMessages {
    let elected = matches!(manifest.committee, Committee::Elected { .. });
    let present = if elected { peers.voters.saturating_sub(1) } else { 0 };
    let (payload, work) = contribution(manifest);
    let mut block = block(&payload, &work, selected as usize, present as usize);
    let encoding = manifest.combine.encoding();
    block.items.extend(encoding.map(|encoding| Item::Result(vec![HASH; encoding.pieces.into()])));
    // Not fewer than a quorum: a proposer that hears more has more of them.
    let quorum = manifest.committee.quorum_rule().needed(peers.voters as usize);
    let precommits = (0..quorum).map(|seat| (seat as u8, SIGNATURE)).collect();
    let certificate = Certificate { attempt: 0, precommits };
    // Data that all peers get from the lists needs no mirrors.
    let most = if manifest.method.is_lockstep() { 0 } else { 2 };
    let mirrors = vec![PeerKey::default(); peers.count().saturating_sub(1).min(most) as usize];
    let vote = Vote { height: HEIGHT, attempt: 0, step: Step::Prevote, block: Some(HASH) };
    let proposal = Proposal { height: HEIGHT, attempt: 0, valid_attempt: None, block: HASH };
    let announcement = Announcement { slot: SLOT, base: HASH, payload, work };
    let length = |message: Message| message.to_bytes().len() as f64;
    SlotMessages {
        announcement: length(Message::Announce { announcement: signed(announcement), mirrors, relay: false }),
        proposal: length(Message::Propose { proposal: signed(proposal), block: block.clone() }),
        vote: length(Message::Vote(signed(vote))),
        block: length(Message::Block(CertifiedBlock { block, certificate })),
        presence: if elected {
            length(Message::Presence(signed(Presence { height: HEIGHT, block: HASH })))
        } else {
            0.0
        },
        // Next to one result, and in a large session, the copies that gossip makes are not negligible.
        duplicates: encoding.map_or(0.0, |_| f64::from(peers.count().saturating_sub(2).min(GOSSIP_MESH - 1))),
        drawn: f64::from(selected),
        steps: manifest.method.one_byte().map(|method| steps(method, selected)),
    }
}

impl SlotMessages {
    /// What each role sends and receives; `again` if announcements are sent twice.
    pub(super) fn bytes(&self, peers: &Peers, again: bool) -> ByRole<MessageBytes> {
        let [contributors, voters, all] = [peers.contributors, peers.voters, peers.count()].map(f64::from);
        let share = self.drawn / contributors;
        let announcement = if again { 2.0 * self.announcement } else { self.announcement };
        let others = voters - 1.0;
        let among_voters = others * (2.0 * self.vote + self.presence);
        let (steps, lists) =
            (self.steps.unwrap_or(Steps { count: 0.0, samples: 0.0, list: 0.0 }), 1.0 / voters);
        // One voter is the sequencer: it receives the others' samples and sends each a list.
        let (samples, list) = (steps.count * steps.samples, steps.count * steps.list);
        let message_bytes = |role: Role| match role {
            Role::Voter => MessageBytes {
                sent: share * (1.0 - lists) * samples
                    + lists * list * (self.drawn - share)
                    + share * announcement * others
                    + among_voters
                    + (self.proposal * others + self.block * (all - 1.0)) / voters,
                received: share * (1.0 - lists) * list
                    + lists * samples * (self.drawn - share)
                    + (self.drawn - share) * announcement
                    + among_voters
                    + (self.proposal + self.block) * others / voters,
            },
            Role::Contributor => MessageBytes {
                sent: share * (announcement * voters + samples),
                received: self.block + share * list,
            },
            Role::Follower => MessageBytes { sent: 0.0, received: self.block },
        };
        ByRole::new(|role| {
            let (MessageBytes { sent, received }, gossip) =
                (message_bytes(role), self.duplicates * self.block);
            MessageBytes { sent: sent + gossip, received: received + gossip }
        })
    }

    /// A block with its certificate, as the chain holds it.
    pub(super) fn block(&self) -> f64 {
        self.block
    }
}

// Values typical of a session's first days, since the encoded size of a number grows with its value.
const HASH: Hash = Hash([0xff; 32]);
const SIGNATURE: Signature = Signature([0xff; 64]);
const HEIGHT: u64 = 1_000;
const SLOT: Slot = Slot { stream: 0, ordinal: 500 };
const SPEED: u32 = 10_000;

fn signed<T>(content: T) -> Signed<T> {
    Signed { by: PeerKey::default(), content, signature: SIGNATURE }
}

fn steps(method: &OneByte, selected: u32) -> Steps {
    let (step, samples) = (method.batch_steps / 2, usize::from(method.samples));
    let length = |message: Message| message.to_bytes().len() as f64;
    // Batches are long: of these messages most name a small number.
    let slot = Slot { stream: 0, ordinal: 100 };
    let others = vec![0; samples * selected.saturating_sub(1) as usize];
    let listed = u64::MAX >> (64 - selected.clamp(1, 64));
    Steps {
        count: f64::from(method.batch_steps),
        samples: length(Message::Samples { slot, step, bytes: vec![0; samples] }),
        list: length(Message::List { slot, step, listed, bytes: others }),
    }
}

/// A contribution in the middle of the budget.
fn contribution(manifest: &Manifest) -> (Payload, Work) {
    let values = manifest.layout().fragments.first().map_or(0, |fragment| fragment.len);
    let length = manifest.method.usual_bytes(values as usize);
    let training = &manifest.training;
    let steps = manifest.largest_steps();
    let samples = u64::from(steps) * u64::from(training.batch);
    let context = u64::from(manifest.model.context());
    let first = training.budget_tokens / 2 / context.max(1);
    let used = Positions::range(first, u32::try_from(samples).unwrap_or(u32::MAX));
    let work = Work { steps, tokens: samples * context, samples: used, speed: SPEED };
    (Payload::Blob { root: HASH, length }, work)
}

fn block(payload: &Payload, work: &Work, counted: usize, present: usize) -> Block {
    let one = |member: usize| Counted {
        member: member as u16,
        payload: payload.clone(),
        work: work.clone(),
        signature: SIGNATURE,
    };
    let mut items = vec![Item::Close(Closing { slot: SLOT, counted: (0..counted).map(one).collect() })];
    if present > 0 {
        let present = (0..present).map(|seat| (seat as u8, SIGNATURE)).collect();
        items.push(Item::Roll(signed(Roll { height: HEIGHT, present })));
    }
    Block { height: HEIGHT, generation: 0, parent: HASH, items, digest: HASH }
}
