//! Explains to the user why a peer is not training, in more detail than [`Waiting`].

use super::Session;
use super::collect::is_reliable;
use super::context::Absence;
use super::event::Waiting;
use crate::agreed::block::Height;
use crate::agreed::transition::{check_guest, check_ticket};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::method::masking;

/// Blocks can come through other members. After this long without one, voters that are not connected count as absent.
const NO_BLOCKS: Span = Span::seconds(10);

/// What keeps a peer from training.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// It is asking the others what it missed and what it signed before, and signs nothing until it
    /// knows.
    Listening,
    /// Too many voters are absent for a quorum.
    Voters(Absence),
    /// The session is running, but this peer cannot reach any voter, which it must to contribute.
    OutOfReach(Absence),
    /// Its chain is behind the others'.
    Behind {
        /// Where its chain ends.
        height: Height,
        /// Where the others' ends.
        target: Height,
        /// Pages of a snapshot that are still to come, and how many it has.
        pages: Option<(usize, usize)>,
    },
    /// It is configured to only follow.
    Follows,
    /// It can only follow: the session requires an invitation, and its invitation is revoked or for another key.
    Uninvited {
        /// The issuer of invitations.
        issuer: PeerKey,
    },
    /// Its key equivocated and is permanently banned.
    Convicted,
    /// Another process signs with its key: a copy of its folder runs.
    Twin,
    /// It asked to become a member, and the next block may make it one.
    Admission,
    /// Nothing is counted until more sites have joined.
    Beginning {
        /// How many.
        awaited: usize,
    },
    /// Too few of the sites that have joined are training.
    TooFewSites {
        /// The session's minimum.
        needed: usize,
    },
    /// It is not selected for the open slots.
    Draw,
    /// It has no samples left before the next block.
    Lease,
    /// It completes what it began, and leaves.
    Leaving,
    /// A reason that needs no further detail.
    Plain(Waiting),
}

impl Session {
    /// What keeps this peer from training, if anything does.
    pub fn obstacle(&self, now: Time) -> Option<Obstacle> {
        if self.cx.is_complete() {
            return None;
        }
        // These last, though the engine still follows the session.
        if self.cx.state.control.convicted.contains(&self.cx.me) {
            return Some(Obstacle::Convicted);
        }
        if self.restart.halted.is_some() {
            return Some(Obstacle::Plain(Waiting::Stopped));
        }
        if self.restart.recall.twin && self.cx.is_member() {
            return Some(Obstacle::Twin);
        }
        // If no voter is connected, there is no need to wait for the silence timeout.
        let waits = matches!(self.contribute.waiting, Waiting::Certificate | Waiting::Turn);
        let is_alone = self.cx.other_voters().is_empty() && now.since(self.cx.head_at) >= NO_BLOCKS;
        if waits
            && (self.cx.connected.is_empty() || is_alone)
            && let Some(absence) = self.cx.absence(now)
        {
            return Some(Obstacle::Voters(absence));
        }
        let (charter, control) = (&self.cx.charter, &self.cx.state.control);
        let fewest = if charter.is_masked() { masking::FEWEST } else { 0 };
        let awaited = charter.awaited(control).max(fewest.saturating_sub(control.members.len()));
        if waits && awaited > 0 && self.cx.is_member() {
            return Some(Obstacle::Beginning { awaited });
        }
        let needed = charter.min_sites(control);
        if waits
            && self.cx.is_member()
            && charter.has_open_slots(control)
            && now.since(self.cx.head_at) >= NO_BLOCKS
            && self.collect.slots.training_sites(self.cx.ground(), self.cx.is_voter()) < needed
        {
            return Some(Obstacle::TooFewSites { needed });
        }
        Some(match self.contribute.waiting {
            // A peer may train ahead for minutes, but nothing is counted meanwhile. Only voters hear regularly from all voters.
            Waiting::No if !self.cx.hears_quorum(now) && (self.cx.is_voter() || is_alone) => {
                Obstacle::Voters(self.cx.absence(now)?)
            }
            Waiting::No => return None,
            Waiting::Quorum => {
                let goes_on = self
                    .restart
                    .recall
                    .listening
                    .as_ref()
                    .is_some_and(|listening| listening.hears_blocks(now));
                match self.cx.absence(now) {
                    Some(_) if goes_on && !self.may_take_part() => self.why_outside(),
                    Some(absence) if goes_on => Obstacle::OutOfReach(absence),
                    Some(absence) => Obstacle::Voters(absence),
                    None if self.restart.recall.listening.is_some() => Obstacle::Listening,
                    None => Obstacle::Plain(Waiting::Certificate),
                }
            }
            Waiting::CatchUp => Obstacle::Behind {
                height: self.cx.height(),
                target: self.follow.catch_up.target(),
                pages: self.follow.catch_up.pages(),
            },
            Waiting::Turn if self.participation.ending.is_some() => Obstacle::Leaving,
            Waiting::Turn if !self.cx.is_member() => self.why_outside(),
            Waiting::Turn if self.contribute.training.is_drawn() => Obstacle::Lease,
            Waiting::Turn => Obstacle::Draw,
            other => Obstacle::Plain(other),
        })
    }

    /// Whether the warning of an [`Event::TooSlow`](super::event::Event::TooSlow) about `peer` still applies.
    #[must_use]
    pub fn is_still_too_slow(&self, peer: &PeerKey) -> bool {
        (*peer == self.cx.me || self.cx.connected.contains(peer)) && !is_reliable(&self.cx, peer)
    }

    /// Whether anything but time keeps this peer from becoming a member, if it is none.
    fn may_take_part(&self) -> bool {
        self.cx.is_member() || self.why_outside() == Obstacle::Admission
    }

    fn why_outside(&self) -> Obstacle {
        let (charter, control) = (&self.cx.charter, &self.cx.state.control);
        let ticket = self.cx.options.ticket.as_ref();
        let is_invited = ticket.is_some_and(|ticket| {
            // Only the signatures show whose ticket it is, and they take time.
            match charter.owners(control).any(|owner| control.convicted.contains(&owner)) {
                true => check_guest(charter, control, &ticket.admit(charter.session, self.cx.me), self.cx.me)
                    .is_ok(),
                false => check_ticket(control, &ticket.key(), self.cx.me).is_ok(),
            }
        });
        match charter.token_issuer().and(charter.administrator(control)) {
            _ if !self.cx.options.contribute => Obstacle::Follows,
            Some(issuer) if !is_invited => Obstacle::Uninvited { issuer },
            _ => Obstacle::Admission,
        }
    }
}
