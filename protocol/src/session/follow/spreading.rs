//! Spreading a decided block by gossip.
//!
//! The deciding attempt's proposer does it at once, and the next voter that speaks only if nothing of the
//! block came to it in a while, in case that one is gone. Two voters rarely hold the same certificate, so
//! a crowd would carry the block once for each of them.

use crate::agreed::block::{CertifiedBlock, Height};
use crate::agreed::election::Sitting;
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::event::Output;
use crate::session::message::Message;

/// By then gossip comes back from the neighbours of whoever began it.
const IN_VAIN: Span = Span::seconds(1);

/// Whose turn it is to spread a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::session) enum Turn {
    /// The deciding attempt's proposer.
    First,
    /// The first seat after it whose voter speaks.
    Next,
}

/// What this voter may have to spread.
#[derive(Debug, Default)]
pub(in crate::session) struct Spreading {
    /// The highest block that is being spread.
    heard: Height,
    /// The last block that this peer applied, and who voted on it.
    applied: Option<(Height, Sitting)>,
    /// A block that this voter spreads at this moment, unless it hears of it before.
    due: Option<(Time, CertifiedBlock)>,
}

impl Spreading {
    /// When a block is to be spread.
    pub fn timeout(&self) -> Option<Time> {
        self.due.as_ref().map(|(at, _)| *at)
    }

    /// A block is applied, on which these voted.
    pub fn applied(&mut self, height: Height, voters: Sitting) {
        self.applied = Some((height, voters));
    }

    /// Others spread the block of this height.
    fn heard(&mut self, height: Height) {
        self.heard = self.heard.max(height);
        self.due.take_if(|(_, certified)| certified.block.height <= height);
    }

    /// Whether a gossiped block may travel on: a certified one that is news, or was a moment ago. (Old ones
    /// could be repeated for ever, and who passes them on would look like the flooder.) Each set of
    /// precommits that is a quorum makes another certificate, so one of each height has to do.
    pub fn vouches_for_block(&self, cx: &Context, certified: &CertifiedBlock) -> bool {
        certified.block.height > self.heard && self.is_recent(cx, certified)
    }

    /// Others spread a block. One that this peer would not pass on does not count: whoever sent it may
    /// have sent it to nobody else.
    pub fn heard_spread(&mut self, cx: &Context, certified: &CertifiedBlock) {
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
    pub fn turn_to_spread(&self, now: Time, cx: &Context, certified: &CertifiedBlock) -> Option<Turn> {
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
    pub fn spread(&mut self, now: Time, cx: &mut Context, turn: Turn, certified: CertifiedBlock) {
        match turn {
            Turn::First => self.publish_block(cx, certified),
            Turn::Next => self.due = Some((now + IN_VAIN, certified)),
        }
    }

    /// Spreads what nobody else did.
    pub fn spread_due(&mut self, now: Time, cx: &mut Context) {
        if let Some((_, certified)) = self.due.take_if(|(at, _)| *at <= now) {
            self.publish_block(cx, certified);
        }
    }

    fn publish_block(&mut self, cx: &mut Context, certified: CertifiedBlock) {
        self.heard(certified.block.height);
        cx.outputs.push_back(Output::Publish(Message::Block(certified)));
    }
}
