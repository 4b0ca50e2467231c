//! Read-only queries with which a driver inspects a session.

use std::borrow::Cow;

use super::Session;
use super::collect::priorities::Priorities;
use super::decide::resets::vouches_for_reset;
use super::event::Waiting;
use super::message::Message;
use crate::agreed::block::{Change, Height};
use crate::agreed::circle::Circle;
use crate::agreed::state::State;
use crate::agreed::transition;
use crate::basics::holdings::Tell;
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::Time;

/// A session at a glance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Height of the head.
    pub height: Height,
    /// Hash of the head block.
    pub head: Hash,
    /// Digest of the state.
    pub digest: Hash,
    /// Tokens counted so far.
    pub tokens: u64,
    /// Members.
    pub members: usize,
    /// Whether this peer is one.
    pub member: bool,
    /// Whether this peer has a seat.
    pub voter: bool,
    /// Whether peers that join with its invitations may train.
    pub invites: bool,
    /// The voters of the next height.
    pub seats: Vec<PeerKey>,
    /// Whether a single absent voter stops all decisions.
    pub all_needed: bool,
    /// Local inner steps.
    pub step: u64,
    /// Why training is not running.
    pub waiting: Waiting,
    /// Why the chain is halted on this peer.
    pub halted: Option<String>,
    /// Why this peer signs nothing.
    pub barred: Option<String>,
}

impl Session {
    /// The members' totals. The driver stores them, and exchanges them with the voters.
    pub fn credit(&mut self) -> &mut super::credit::Credit {
        &mut self.follow.credit
    }

    /// The changes that this peer's user wants, as one list. Some may be in effect already. The driver asks for them again after a
    /// restart.
    pub fn pending_changes(&self) -> impl Iterator<Item = &Vec<Change>> {
        std::iter::once(&self.decide.pending.changes.wanted).filter(|wanted| !wanted.is_empty())
    }

    /// Charges a copy of the state to the daily budget of writes, if that allows one now.
    pub fn may_keep_state(&mut self, now: Time) -> bool {
        self.cx.writes.keep_state(now, super::context::page_bytes(self.cx.state.pages()))
    }

    /// The session at a glance.
    pub fn status(&self) -> Status {
        let Session { cx, contribute, restart, .. } = self;
        Status {
            height: cx.height(),
            head: cx.head,
            digest: cx.state.digest(),
            tokens: cx.state.control.counted_tokens,
            members: cx.state.control.members.len(),
            member: cx.is_member(),
            voter: cx.is_voter(),
            invites: transition::may_invite(&cx.charter, &cx.state.control, &cx.me),
            seats: cx.voters().to_vec(),
            all_needed: cx.charter.quorum(cx.voters().len()) >= cx.remaining_voters().len(),
            step: contribute.training.step(),
            waiting: contribute.waiting,
            halted: restart.halted.clone(),
            barred: restart.recall.bar().map(|bar| bar.reason.clone()),
        }
    }

    /// Peers of this session that can be reached.
    pub fn connected(&self) -> usize {
        self.cx.connected.len()
    }

    /// The certified state.
    pub fn state(&self) -> &State {
        &self.cx.state
    }

    /// Where this peer's chain ends: the end of what is on its disk, while that is replayed.
    pub fn chain_end(&self) -> Height {
        self.restart.chain_end(&self.cx)
    }

    /// Whether a gossip message may be forwarded.
    pub fn vouches_for(&self, message: &Message) -> bool {
        match message {
            Message::Block(certified) => self.follow.spreading.vouches_for_block(&self.cx, certified),
            Message::Reset(reset) => vouches_for_reset(&self.cx, reset),
            _ => false,
        }
    }

    /// Whether the message can be gossiped without a removed member being able to read it.
    pub fn may_gossip(&self, message: &Message) -> bool {
        self.follow.ciphers.may_gossip(&self.cx, message)
    }

    /// The latest secret of a closed session's gossip, which a driver stores for [`Session::restore_circle`].
    pub fn circle(&self) -> Option<&Signed<Circle>> {
        self.follow.ciphers.statement()
    }

    /// Encrypts a message for gossip, unless the session is public.
    #[doc(alias = "encrypt")]
    pub fn encipher(&self, message: &Message) -> Vec<u8> {
        self.follow.ciphers.encipher(&self.cx, message)
    }

    /// Decrypts gossip, if this peer has the key.
    #[doc(alias = "decrypt")]
    pub fn decipher<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        self.follow.ciphers.decipher(bytes)
    }

    /// The priorities of contributions that this peer knows of, its own included.
    pub fn priorities(&self) -> Priorities {
        self.collect
            .priorities(&self.cx, self.contribute.outgoing.blobs().chain(self.follow.awaited_pieces()))
            .after(self.participation.measuring.urgent_blob())
    }

    /// Reports the size and bound of every collection. This is cheap, since it only reads lengths.
    pub fn holdings(&self, to: Tell<'_>) {
        let Session { cx, contribute, collect, decide, follow, restart, stepping, .. } = self;
        cx.holdings(to);
        contribute.holdings(cx, to);
        collect.holdings(cx, to);
        decide.holdings(to);
        follow.holdings(cx, to);
        restart.recall.holdings(to);
        let selected = usize::from(cx.charter.manifest.max_contributors);
        stepping.holdings(cx.charter.manifest.method.one_byte(), selected, to);
    }
}
