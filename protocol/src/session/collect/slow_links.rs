//! Warns a peer that cannot follow a session at the pace of its planned link, and the session's owner. Only voters can tell such a
//! peer from one that is paused or skips rounds, so they report it to both.

use std::collections::BTreeSet;

use super::slots::Slots;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::rate::Rate;
use crate::session::context::{Context, MAX_IN_REACH};
use crate::session::event::Event;
use crate::session::message::Message;

/// A straggler is reported if it still misses slots this many rounds after its timeout.
const LATE_ROUNDS: u32 = 6;

/// The peers that are known to be too slow. Each is reported once while it stays connected.
#[derive(Debug, Default)]
pub(in crate::session) struct SlowLinks(BTreeSet<PeerKey>);

impl SlowLinks {
    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "peers with slow links", self.0.len(), MAX_IN_REACH);
    }

    pub(super) fn forget(&mut self, peer: &PeerKey) {
        self.0.remove(peer);
    }

    /// Reports this voter's finding to the peer and to the owner.
    pub(super) fn report(&mut self, cx: &mut Context, peer: PeerKey) {
        if self.note(cx, peer) {
            let owner = cx.charter.administrator(&cx.state.control).filter(|key| cx.connected.contains(key));
            let to = owner.into_iter().chain([peer]).collect();
            cx.send(to, Message::TooSlow(peer));
        }
    }

    /// Handles another peer's report, which counts only if that peer votes.
    pub(in crate::session) fn received(&mut self, cx: &mut Context, from: PeerKey, peer: PeerKey) {
        if cx.voters().contains(&from) {
            self.note(cx, peer);
        }
    }

    /// Warns the user, if it is the peer's or the owner's. Returns whether the finding is new.
    fn note(&mut self, cx: &mut Context, peer: PeerKey) -> bool {
        let Some(link) = cx.charter.features.planned_link else { return false };
        if self.0.len() >= MAX_IN_REACH || !self.0.insert(peer) {
            return false;
        }
        let [up, down] = [link.up, link.down].map(Rate::bytes_per_second);
        let finding =
            format!("cannot follow the session, which is planned for links of {up} up and {down} down");
        let successor = "continue in a session for slower links: `driftless new NAME --from SESSION --peer-up RATE --peer-down RATE`";
        let warning = if peer == cx.me {
            format!(
                "this peer {finding}, so its work is counted late or not at all. Raise --up and --down if they are lower, stop other \
                 traffic and heavy programs, or use a faster link, and then restart this node. Otherwise the owner can {successor}"
            )
        } else if cx.charter.administrator(&cx.state.control).is_none_or(|owner| owner == cx.me) {
            format!(
                "peer {} {finding}, and the others do not wait for it. Its own `driftless status` says whether the cause is its link, \
                 its disk or its machine. If no peer can follow, check this machine's uplink and --up. If its link is too slow, {successor}",
                peer.short()
            )
        } else {
            return true;
        };
        cx.event(Event::TooSlow { peer, warning });
        true
    }
}

/// The connected members whose updates keep coming too late, if this peer votes.
pub(super) fn late_members(cx: &Context, slots: &Slots) -> BTreeSet<PeerKey> {
    let mut late = slots.stragglers();
    late.retain(|key| {
        let member = cx.state.control.member(key).filter(|_| cx.is_voter() && cx.connected.contains(key));
        let misses = member.is_some_and(|member| member.missed.iter().any(|missed| *missed > 0));
        misses && slots.late_rounds(cx.ground(), key) >= LATE_ROUNDS
    });
    late
}
