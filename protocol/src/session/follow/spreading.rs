//! Gossips a decided block.
//!
//! The proposer of the deciding attempt publishes it at once. In case that proposer is gone, the next
//! responsive voter publishes it if it has not seen the block after a while. Two voters rarely hold the
//! same certificate, so if all voters published, gossip would carry the block once for each.

use crate::agreed::block::{CertifiedBlock, Height};
use crate::agreed::election::Sitting;
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::event::Output;
use crate::session::message::Message;

/// By this time, gossip has come back from the publisher's neighbours.
const ECHO_TIMEOUT: Span = Span::seconds(1);

/// Whose turn it is to spread a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::session) enum Turn {
    /// The deciding attempt's proposer.
    First,
    /// The next seat whose voter is responsive.
    Next,
}

/// What this voter may have to spread.
#[derive(Debug, Default)]
pub(in crate::session) struct Spreading {
    /// The highest block that is being spread.
    heard: Height,
    /// The last block that this peer applied, and its committee.
    applied: Option<(Height, Sitting)>,
    /// A block that this voter spreads at this moment, unless it hears of it before.
    due: Option<(Time, CertifiedBlock)>,
}

impl Spreading {
    /// When a block is to be spread.
    pub(crate) fn timeout(&self) -> Option<Time> {
        self.due.as_ref().map(|(at, _)| *at)
    }

    /// A block is applied, on which these voted.
    pub(crate) fn applied(&mut self, height: Height, voters: Sitting) {
        self.applied = Some((height, voters));
    }

    /// Others spread the block of this height.
    fn heard(&mut self, height: Height) {
        self.heard = self.heard.max(height);
        self.due.take_if(|(_, certified)| certified.block.height <= height);
    }

    /// Whether a gossiped block may be forwarded: it must be certified and recent. Old blocks could be
    /// replayed forever, and peers that forward them would look like flooders. Every quorum of
    /// precommits is a different certificate, so only one per height is forwarded.
    pub(crate) fn vouches_for_block(&self, cx: &Context, certified: &CertifiedBlock) -> bool {
        certified.block.height > self.heard && self.is_recent(cx, certified)
    }

    /// Records that others are spreading a block. A block that this peer would not forward does not
    /// count, since its sender may have sent it to no other peer.
    pub(crate) fn heard_spread(&mut self, cx: &Context, certified: &CertifiedBlock) {
        if self.is_recent(cx, certified) {
            self.heard(certified.block.height);
        }
    }

    /// Whether a block is certified, and not below the head.
    fn is_recent(&self, cx: &Context, certified: &CertifiedBlock) -> bool {
        let height = certified.block.height;
        match &self.applied {
            // The head may have changed the seats.
            Some((head, voters)) if height == *head && height == cx.height() => {
                voters.certifies(&cx.charter, certified)
            }
            _ => height >= cx.height() && cx.is_certified(certified),
        }
    }

    /// Whether it may be this voter's turn once a block of the present height is the head.
    pub(crate) fn turn_to_spread(&self, now: Time, cx: &Context, certified: &CertifiedBlock) -> Option<Turn> {
        let heard = certified.block.height <= self.heard;
        if heard || !cx.is_voter() {
            return None;
        }
        let seats = cx.seats();
        let first = seats.proposer_seat(certified.block.height, certified.certificate.attempt);
        if seats.keys[first] == cx.me {
            return Some(Turn::First);
        }
        let mut after = seats.keys.iter().cycle().skip(first + 1).take(seats.keys.len() - 1);
        let next = after.find(|key| **key == cx.me || cx.speaks(now, key))?;
        (*next == cx.me).then_some(Turn::Next)
    }

    /// A block is the head.
    pub(crate) fn spread(&mut self, now: Time, cx: &mut Context, turn: Turn, certified: CertifiedBlock) {
        match turn {
            Turn::First => self.publish_block(cx, certified),
            Turn::Next => self.due = Some((now + ECHO_TIMEOUT, certified)),
        }
    }

    /// Publishes the blocks that no other peer has published.
    pub(crate) fn spread_due(&mut self, now: Time, cx: &mut Context) {
        if let Some((_, certified)) = self.due.take_if(|(at, _)| *at <= now) {
            self.publish_block(cx, certified);
        }
    }

    fn publish_block(&mut self, cx: &mut Context, certified: CertifiedBlock) {
        self.heard(certified.block.height);
        cx.outputs.push_back(Output::Publish(Message::Block(certified)));
    }
}
