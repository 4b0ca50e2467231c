//! Attendance in an elected committee: each voter announces its presence, and each proposer records the
//! voters that it heard from.
//!
//! Presence messages are recorded rather than precommits, because voters slower than a quorum learn of
//! the certificate first and never precommit. They would seem silent although they do all their work.

use std::collections::BTreeMap;

use crate::agreed::block::{Item, Presence, Roll};
use crate::agreed::committee::MAX_SEATS;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Hash, PeerKey, Signature, Signed};
use crate::session::context::Context;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// The presence messages received.
#[derive(Debug, Default)]
pub(in crate::session) struct Elections {
    /// The block that the rest is about.
    block: Hash,
    own: Option<Signed<Presence>>,
    heard: BTreeMap<PeerKey, Signature>,
    /// Presence messages from voters that have already applied the next block.
    early: BTreeMap<PeerKey, Signed<Presence>>,
}

impl Elections {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "presences", self.heard.len(), MAX_SEATS);
        report_size(to, "early presences", self.early.len(), MAX_SEATS);
    }

    /// Announces this voter's presence at the start of a height.
    pub(crate) fn begin_presence(&mut self, cx: &mut Context, readiness: Readiness) {
        if !cx.is_elected() || self.block == cx.head {
            return;
        }
        self.block = cx.head;
        self.heard.clear();
        let presence = Presence { height: cx.height(), block: cx.head };
        self.own = Some(cx.signer.seal(Domain::Presence, cx.scope(), presence));
        for early in std::mem::take(&mut self.early).into_values() {
            self.presence_received(cx, early.by, early);
        }
        let voters = cx.other_voters();
        self.announce_presence(cx, readiness, voters);
    }

    /// Sends this voter's presence to other voters, if it can vote.
    pub(crate) fn announce_presence(&self, cx: &mut Context, readiness: Readiness, to: Vec<PeerKey>) {
        let own = self.own.clone().filter(|_| self.block == cx.head);
        if let Some(own) = own.filter(|_| readiness.can_vote(cx)) {
            cx.send(to, Message::Presence(own));
        }
    }

    /// Handles a voter's presence message.
    pub(crate) fn presence_received(&mut self, cx: &Context, from: PeerKey, presence: Signed<Presence>) {
        let Presence { height, block } = presence.content;
        if !cx.is_elected() || from != presence.by || !cx.state.control.seats.contains(&from) {
            return;
        }
        if height == cx.height() + 1 {
            // Seats change, so a sender for an earlier block may no longer have one.
            self.early.retain(|_, early| early.content.height == height);
            self.early.insert(from, presence);
        } else if block == cx.head
            && self.block == block
            && !self.heard.contains_key(&from)
            && cx.charter.cache.signatures.holds(
                &from,
                Domain::Presence,
                cx.scope(),
                &presence.content,
                &presence.signature,
            )
        {
            self.heard.insert(from, presence.signature);
        }
    }

    /// The roll call for this proposer's block.
    pub(crate) fn roll(&self, cx: &Context) -> Option<Item> {
        let seats = &cx.state.control.seats;
        if !cx.is_elected() || seats.len() < 2 || self.block != cx.head {
            return None;
        }
        let signature = |key| self.heard.get(key).copied();
        let present = seats.iter().enumerate().filter_map(|(seat, key)| Some((seat as u8, signature(key)?)));
        let roll = Roll { height: cx.height() + 1, present: present.collect() };
        Some(Item::Roll(cx.signer.seal(Domain::Roll, cx.scope(), roll)))
    }
}
