//! Notices that the chain has forked, before this peer replaces its own certified state by one of the other branch.
//!
//! Honest voters fork a chain only if a quorum is restored from backups, or if a reset overlooks a block.

use super::Follow;
use crate::agreed::block::Height;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::session::context::Context;
use crate::session::message::{BlockReply, Message, SnapshotOffer};

impl Follow {
    /// Handles the blocks that a peer was asked for before its snapshot. They are not applied, but show whether its chain
    /// continues this peer's.
    pub(super) fn probe_answered(&mut self, now: Time, cx: &mut Context, from: PeerKey, reply: &BlockReply) {
        let next = reply.blocks.iter().find(|certified| certified.block.height == cx.height() + 1);
        if next.is_some_and(|next| next.block.parent != cx.head && cx.is_certified(next)) {
            self.conflict = Some(cx.height());
        } else if self.catch_up.ask_for_snapshot(now, from) {
            cx.send(vec![from], Message::GetSnapshot { since: self.sitting(cx).since });
        }
    }

    /// Why this peer must stop, if it has just learned of a fork.
    pub(crate) fn take_conflict(&mut self, cx: &Context) -> Option<String> {
        let (height, session) = (self.conflict.take()?, cx.charter.session.short());
        let to_follow = match cx.voters() == [cx.me] {
            true => {
                "restore the backup again while they are online, and run `driftless resume --vote`".into()
            }
            false => format!("run `driftless stop` and `driftless remove {session}`, and join again"),
        };
        Some(format!(
            "the chain has forked: other peers have another certified block {height} than this one, because a voter was restored \
             from a backup or the voters were reset. This peer keeps its model and has stopped. To go on from that model, run \
             `driftless new NAME --from {session}`. To give it up and follow the others, {to_follow}"
        ))
    }
}

/// The height of a verified election in an offer that this peer's own chain does not have.
pub(super) fn conflict_in_elections(cx: &Context, offer: &SnapshotOffer) -> Option<Height> {
    let since = cx.state.control.seats_changed;
    offer
        .seatings
        .iter()
        .map(|certified| certified.block.height)
        .find(|height| (since + 1..=cx.height()).contains(height))
}

/// A height at which a verified offer has another ancestor than this peer's state.
pub(super) fn conflict_in_ancestors(cx: &Context, offer: &SnapshotOffer) -> Option<Height> {
    cx.state.control.conflict(
        cx.head,
        &ControlPage::from_bytes(&offer.control).ok()?,
        offer.block.block.hash(),
    )
}
