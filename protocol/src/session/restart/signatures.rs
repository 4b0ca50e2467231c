//! Looks for signatures of this peer's key that are not in its folder: in votes, announcements, blocks and snapshots.

use super::Restart;
use crate::agreed::block::{Announcement, Attempt, CertifiedBlock, Height, Step, Vote};
use crate::basics::identity::{Domain, Hash, PeerKey, Signed};
use crate::session::context::Context;
use crate::session::contribute::Contribute;
use crate::session::decide::Decide;
use crate::session::machines::consensus::WalRecord;
use crate::session::message::Message;

impl Restart {
    /// A vote or a proposal of this peer's own key came while it does not vote: is it news?
    pub(crate) fn look_for_own_statement(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        statement: Message,
    ) {
        if !self.readiness().knows_itself() {
            return;
        }
        let known = |own: &WalRecord| match (own, &statement) {
            (WalRecord::OwnVote(own), Message::Vote(vote)) => own.content == vote.content,
            (WalRecord::OwnProposal { proposal: own, .. }, Message::Propose { proposal, .. }) => {
                own.content == proposal.content
            }
            _ => false,
        };
        let (what, height, holds) = match &statement {
            Message::Vote(vote) => ("vote", vote.content.height, vote.holds(Domain::Vote, cx.vote_scope())),
            Message::Propose { proposal, .. } => {
                ("proposal", proposal.content.height, proposal.holds(Domain::Proposal, cx.vote_scope()))
            }
            _ => return,
        };
        if holds && height > cx.height() && !self.logged().any(known) {
            self.recall.keep_met(statement);
            self.met_own(cx, contribute, decide, &format!("a {what} at height {height}"));
        }
    }

    /// An announcement of this peer's own key came back to it.
    pub(crate) fn own_announcement_received(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        signed: &Signed<Announcement>,
    ) {
        let slot = signed.content.slot;
        let next = cx.state.control.closed.get(usize::from(slot.stream));
        let open = next.is_some_and(|next| slot.ordinal >= *next);
        if open
            && signed.by == cx.me
            && self.readiness().knows_itself()
            && self.readiness().may_contribute_to(slot.ordinal)
            && !contribute.outgoing.signed().any(|signed| signed == slot)
            && signed.holds(Domain::Announcement, cx.scope())
        {
            self.met_contribution(cx, contribute, decide, slot);
        }
    }

    /// Looks for statements of this key in a certified block that came from others.
    pub(crate) fn look_for_own(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        certified: &CertifiedBlock,
        counts_me: &[bool],
    ) {
        let block = &certified.block;
        for (closing, _) in block.closings().zip(counts_me).filter(|(_, counted)| **counted) {
            let slot = closing.slot;
            // Skipped slots are evidence too, if they opened since then.
            let reports =
                self.readiness().may_contribute_to(slot.ordinal) || self.recall.knows_all_of(slot.ordinal);
            if !contribute.outgoing.signed().any(|signed| signed == slot) && reports {
                self.met_contribution(cx, contribute, decide, slot);
            }
        }
        if self.is_unknown_precommit(cx, decide, certified, cx.certifiers(certified)) {
            self.met_own(cx, contribute, decide, &format!("a vote at height {}", block.height));
        }
    }

    fn is_unknown_precommit(
        &self,
        cx: &Context,
        decide: &Decide,
        certified: &CertifiedBlock,
        certifiers: &[PeerKey],
    ) -> bool {
        let (height, certificate) = (certified.block.height, &certified.certificate);
        let seat = certifiers.iter().position(|key| *key == cx.me);
        let signed =
            seat.is_some_and(|seat| certificate.precommits.iter().any(|(by, _)| usize::from(*by) == seat));
        if !signed {
            return false;
        }
        let hash = certified.block.hash();
        let known = |vote: &Vote| vouches(vote, height, certificate.attempt, hash);
        let logged =
            self.logged().any(|record| matches!(record, WalRecord::OwnVote(own) if known(&own.content)));
        !(logged || decide.own_precommits().into_iter().any(known))
    }

    /// The state jumps over blocks that are not seen: what it counts of this peer must be known.
    pub(crate) fn look_for_own_in(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        block: &CertifiedBlock,
        certifiers: &[PeerKey],
        counted: u32,
    ) {
        if !self.readiness().knows_itself() {
            return;
        }
        let before = cx.state.control.member(&cx.me).map_or(0, |member| member.counted);
        let under_way = contribute.outgoing.signed().filter(|slot| slot.stream == 0).count();
        if self.is_unknown_precommit(cx, decide, block, certifiers) {
            self.met_own(cx, contribute, decide, &format!("a vote at height {}", block.block.height));
        } else if counted as usize > before as usize + under_way {
            self.met_own(
                cx,
                contribute,
                decide,
                &format!("contributions before height {}", block.block.height),
            );
        }
    }
}

/// Whether an own vote shows that a precommit in a certificate is this peer's; of later attempts only
/// the last vote is kept.
fn vouches(vote: &Vote, height: Height, attempt: Attempt, block: Hash) -> bool {
    let same = vote.attempt > attempt || vote.block == Some(block);
    vote.step == Step::Precommit && vote.height == height && vote.attempt >= attempt && same
}
