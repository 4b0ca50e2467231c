//! Exchanges chain heads with other peers, and fetches blocks from those that are ahead.

use super::Follow;
use super::catch_up::Ask;
use crate::agreed::block::{CertifiedBlock, Height};
use crate::agreed::election::Sitting;
use crate::basics::identity::PeerKey;
use crate::basics::mutant::Mutant;
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::event::Event;
use crate::session::message::{BlockReply, Message};

/// The number of neighbours that each beacon goes to, besides the other voters.
const BEACON_FANOUT: usize = 16;
/// The interval at which peers announce their head.
const BEACON: Span = Span::seconds(10);
/// A vote on the head's own height that comes this long after the head was applied is a repeated one.
const LATE: Span = Span::seconds(1);

impl Follow {
    /// Handles a peer's announced head. Returns whether it has advanced.
    pub(crate) fn head_received(&mut self, cx: &mut Context, from: PeerKey, height: Height) -> bool {
        let news = self.catch_up.told_head(from, height);
        if height < cx.height() && height + 1 >= cx.height() {
            // A peer that is one block behind may have missed the gossip. One that is further behind
            // asks for blocks itself.
            let height = cx.height();
            cx.send(vec![from], Message::Head { height });
        }
        news
    }

    pub(crate) fn certified_received(&mut self, cx: &Context, from: PeerKey, certified: CertifiedBlock) {
        let height = certified.block.height;
        self.catch_up.passed_on(from, height);
        self.spreading.heard_spread(cx, &certified);
        if height > cx.height() && cx.is_certified(&certified) {
            self.catch_up.queue(cx.height(), certified);
        }
    }

    pub(crate) fn blocks_received(&mut self, now: Time, cx: &mut Context, from: PeerKey, reply: BlockReply) {
        if reply.blocks.is_empty() && reply.head > cx.height() {
            self.catch_up.lacks_blocks(from, cx.height());
        }
        if self.catch_up.set_probed(from, false) {
            return self.probe_answered(now, cx, from, &reply);
        }
        let mut useful = false;
        let mut sitting = Sitting::of(&cx.state.control);
        for certified in reply.blocks {
            // Seats may change from one block to the next.
            let next = certified.block.height > cx.height();
            if next && (Mutant::BelievesCertificates.lives() || sitting.advance(&cx.charter, &certified)) {
                useful |= self.catch_up.queue(cx.height(), certified);
            }
        }
        self.catch_up.told_head(from, reply.head);
        if useful {
            self.catch_up.answered_blocks(from);
        }
    }

    /// Requests blocks or a snapshot from a peer that is ahead.
    pub(crate) fn ask_for_blocks(&mut self, now: Time, cx: &mut Context) {
        // A kept history has no gaps, as long as others have what is in them.
        let longest = match cx.options.keep_history && !self.catch_up.are_blocks_gone(cx.height()) {
            true => u64::MAX,
            false => cx.ground().longest_gap(),
        };
        if let Some(ask) = self.next_request(now, cx, longest) {
            let (height, target) = (cx.height(), self.catch_up.target());
            if target > height + 1 {
                cx.event(Event::CatchingUp { height, target });
            }
            let is_probe = matches!(ask, Ask::Snapshot { .. }) && height > 0;
            self.catch_up.set_probed(ask.of(), is_probe);
            let message = match ask {
                _ if is_probe => Message::GetBlocks { from: height + 1 },
                Ask::Blocks { from, .. } => Message::GetBlocks { from },
                Ask::Snapshot { .. } => Message::GetSnapshot { since: self.sitting(cx).since },
            };
            cx.send(vec![ask.of()], message);
        }
    }

    fn next_request(&mut self, now: Time, cx: &Context, longest: u64) -> Option<Ask> {
        loop {
            match self.catch_up.ask(now, cx.height(), longest) {
                // Its head was handled after it disconnected.
                Some(ask) if !cx.connected.contains(&ask.of()) => self.catch_up.forget(&ask.of()),
                ask => return ask,
            }
        }
    }

    /// Votes are exchanged only between voters. A vote for a future height is accepted only from its
    /// author: it cannot be verified before that height begins, and a forged one would displace the real
    /// one.
    pub(crate) fn is_welcome(
        &mut self,
        now: Time,
        cx: &mut Context,
        from: PeerKey,
        by: PeerKey,
        height: Height,
    ) -> bool {
        if !cx.voters().contains(&from) {
            return false;
        }
        answer_statement(now, cx, from, height);
        self.catch_up.passed_on(from, height.saturating_sub(1));
        height <= cx.height() + 1 || from == by
    }

    /// The recipients of a beacon, if one is due. Voters always send to each other, and a few other
    /// neighbours take turns. In a large session every peer has many neighbours, so it always hears from
    /// some.
    pub(crate) fn beacon_recipients(&mut self, now: Time, cx: &Context) -> Option<Vec<PeerKey>> {
        if now < self.next_beacon {
            return None;
        }
        self.next_beacon = now + BEACON;
        let voters = if cx.is_voter() { cx.other_voters() } else { Vec::new() };
        let others: Vec<PeerKey> = cx.connected.iter().filter(|key| !voters.contains(key)).copied().collect();
        let turn = self.beacon_turn.min(others.len());
        let recipients: Vec<PeerKey> = others.iter().skip(turn).take(BEACON_FANOUT).copied().collect();
        self.beacon_turn = if turn + recipients.len() < others.len() { turn + recipients.len() } else { 0 };
        Some(voters.into_iter().chain(recipients).collect())
    }
}

/// A peer that still votes on a decided height has missed its block. Ordinary votes arrive late too,
/// since a quorum does not wait for everyone.
fn answer_statement(now: Time, cx: &mut Context, from: PeerKey, height: Height) {
    let late = height < cx.height() || now >= cx.head_at + LATE;
    if height <= cx.height() && late {
        let height = cx.height();
        cx.send(vec![from], Message::Head { height });
    }
}
