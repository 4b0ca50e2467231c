//! Handles the control plane's events: connections, and messages on their way to the session.

use std::time::Instant;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Admittance;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::Message;

use super::{Driver, NetEvent};
use driftless_network::control::{GossipId, Verdict};

impl Driver {
    pub(super) fn net_event(&mut self, event: NetEvent) {
        match event {
            NetEvent::Message { from, bytes, gossip: Some(id) } => match self.session.decipher(&bytes) {
                Some(message) => self.message(from, &message, Some(id)),
                None => self.parts.control.report(id, Verdict::Ignore),
            },
            NetEvent::Message { from, bytes, gossip: None } => self.message(from, &bytes, None),
            NetEvent::Request { from, bytes, reply } => self.serve(from, &bytes, reply),
            NetEvent::Connected { peer, seen } => {
                self.addresses.connected(peer, seen);
                self.greet(peer);
                // A direct connection has replaced a relayed one, so the peer's address is now known.
                if self.addresses.has_greeted(&peer) {
                    self.reach_out(peer);
                }
            }
            NetEvent::Disconnected { peer } => self.disconnected(peer),
            NetEvent::Restarted { peer, seen, at } => {
                self.parts.plane.forget_before(&peer, at);
                self.addresses.disconnected(peer);
                self.addresses.connected(peer, seen);
                self.greet(peer);
                self.feed(Input::Restarted(peer));
            }
        }
    }

    fn disconnected(&mut self, peer: PeerKey) {
        // The peer may return from a new address long before the data plane notices that the old one is dead.
        self.parts.plane.forget_before(&peer, Instant::now());
        self.addresses.disconnected(peer);
        self.parts.members.disconnected(&peer);
        self.feed(Input::Disconnected(peer));
    }

    /// A banned peer gets no more blocks, and may lack the updates of the one with its ban. So it is told, and believes a voter.
    fn exchange_refusals(&mut self, from: PeerKey, is_refusal: bool) {
        let control = &self.session.state().control;
        if is_refusal && control.seats.contains(&from) {
            self.refused_at = Some(control.height);
        } else if !is_refusal && !self.parts.members.hears(&from) && control.convicted.contains(&from) {
            let _ = self.parts.control.send(self.session_id(), from, Message::Refused.to_bytes());
        }
    }

    fn check_invitation(&mut self, from: PeerKey, shown: &Admittance) {
        let is_valid = self.parts.members.invite(from, shown, &self.session.state().control);
        // In other sessions a hello follows, which is answered.
        if is_valid && self.parts.members.checks_invitations() && !self.addresses.has_greeted(&from) {
            self.greet(from);
        }
    }

    fn message(&mut self, from: PeerKey, bytes: &[u8], gossip: Option<GossipId>) {
        let message = Message::from_bytes(bytes);
        let gossiped = gossip.is_some();
        if let Some(id) = gossip {
            let verdict = match &message {
                Ok(message) if self.session.vouches_for(message) => Verdict::Accept,
                Ok(_) => Verdict::Ignore,
                Err(_) => Verdict::Reject,
            };
            self.parts.control.report(id, verdict);
        }
        if !gossiped {
            self.exchange_refusals(from, matches!(message, Ok(Message::Refused)));
        }
        let admissions = self.parts.members.admissions();
        match message {
            Ok(message) if !may_come_unasked(&message, gossiped) => {
                tracing::debug!(from = %from.short(), "ignoring unrequested blocks");
            }
            Ok(Message::Show(shown)) => self.check_invitation(from, &shown),
            // A ban makes this peer forget an invitation, and its holder may not notice that. It repeats this request.
            Ok(Message::Join(join)) if !gossiped && !self.parts.members.hears(&from) => {
                join.content.admittance.iter().for_each(|shown| self.check_invitation(from, shown));
            }
            Ok(_) if !self.parts.members.hears(&from) => {
                tracing::debug!(from = %from.short(), "ignoring the message of a peer without an invitation");
            }
            Ok(Message::Hello { data, known }) => self.hello(from, &data, known),
            Ok(Message::Validation(metrics, named)) => self.validation_received(from, metrics, named),
            Ok(Message::TooSlow(peer)) if peer == self.parts.control.key() => self.found_too_slow(from),
            Ok(Message::DialBack) => self.dial_back(from),
            Ok(Message::Follower(follower)) => self.follower_received(from, follower),
            Ok(Message::Redeemed { ticket, guest }) => {
                admissions.inspect(|admissions| admissions.redemption_received(from, (ticket, guest)));
            }
            Ok(Message::Revoke(word))
                if admissions
                    .is_some_and(|admissions| !admissions.allows_revocation(word.by, word.content.key)) =>
            {
                tracing::debug!(from = %from.short(), "ignored a delegate's revocation of a key that is not its own");
            }
            Ok(message) => self.feed(Input::Message { from, message }),
            Err(error) => tracing::debug!(from = %from.short(), %error, "ignoring an invalid message"),
        }
    }
}

/// Whether an unsolicited message is processed. Unsolicited blocks would force many signature checks, and a
/// block sent to one peer alone would make it believe that the others have it too.
fn may_come_unasked(message: &Message, gossiped: bool) -> bool {
    match message {
        Message::Block(_) => gossiped,
        Message::Blocks(_) | Message::Snapshot(_) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::session::message::BlockReply;

    use super::*;

    #[test]
    fn blocks_come_as_answers_and_as_gossip() {
        let blocks = Message::Blocks(BlockReply { blocks: Vec::new(), head: 9 });
        for gossiped in [false, true] {
            assert!(
                !may_come_unasked(&blocks, gossiped) && !may_come_unasked(&Message::Snapshot(None), gossiped)
            );
            assert!(may_come_unasked(&Message::Head { height: 9 }, gossiped));
        }
    }
}
