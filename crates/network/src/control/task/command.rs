//! The commands that the handle sends to the task, and their handlers.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;
use libp2p::gossipsub::{MessageAcceptance, PublishError};
use tokio::sync::oneshot;

use super::Task;
use crate::control::error::RequestError;
use crate::control::event::{GossipId, Verdict};
use crate::control::key::{key_of, peer_of};
use crate::control::rate::REJECT_STRIKES;
use crate::control::swarm::{session_of, topic_of};

/// A command of the handle.
#[derive(Debug)]
pub(crate) enum Command {
    Join {
        session: Hash,
        done: oneshot::Sender<bool>,
    },
    Leave {
        session: Hash,
        done: oneshot::Sender<()>,
    },
    Publish {
        session: Hash,
        bytes: Vec<u8>,
    },
    Report {
        id: GossipId,
        verdict: Verdict,
    },
    Dial {
        address: Multiaddr,
        expect: Option<PeerKey>,
    },
    Disconnect {
        peer: PeerKey,
    },
    ServeAll,
    Reached {
        address: Multiaddr,
    },
    NotReached {
        address: Multiaddr,
    },
    Sessions {
        done: oneshot::Sender<BTreeMap<Hash, Vec<PeerKey>>>,
    },
    Request {
        session: Hash,
        to: PeerKey,
        bytes: Vec<u8>,
        reply: oneshot::Sender<Result<Vec<u8>, RequestError>>,
    },
    Shutdown {
        done: oneshot::Sender<()>,
    },
}

impl Task {
    pub(super) fn on_command(&mut self, command: Command) {
        match command {
            Command::Join { session, done } => {
                let _ = done.send(self.join(session));
            }
            Command::Leave { session, done } => {
                let topic = topic_of(session);
                self.topics.remove(&topic.hash());
                self.swarm.behaviour_mut().gossip.unsubscribe(&topic);
                let _ = done.send(());
            }
            Command::Publish { session, bytes } => self.publish(session, bytes),
            Command::Report { id, verdict } => self.report(&id, verdict),
            Command::Dial { address, expect } => self.dial_once(address, expect),
            Command::Disconnect { peer } => {
                if let Some(peer) = peer_of(&peer) {
                    let _ = self.swarm.disconnect_peer_id(peer);
                }
            }
            Command::ServeAll => self.serve_all(),
            Command::Reached { address } => {
                self.swarm.add_external_address(address.clone());
                self.can_be_dialled_at(&address);
            }
            Command::NotReached { address } => self.withdraw(&address),
            Command::Sessions { done } => {
                let _ = done.send(self.sessions());
            }
            Command::Request { session, to, bytes, reply } => self.request(session, to, bytes, reply),
            // The loop takes it before it comes here.
            Command::Shutdown { .. } => {}
        }
    }

    /// What sessions the connected peers are in.
    fn sessions(&self) -> BTreeMap<Hash, Vec<PeerKey>> {
        let mut sessions: BTreeMap<Hash, Vec<PeerKey>> = BTreeMap::new();
        for (peer, topics) in self.swarm.behaviour().gossip.all_peers() {
            let Some(peer) = key_of(peer) else { continue };
            for session in topics.into_iter().filter_map(session_of) {
                sessions.entry(session).or_default().push(peer);
            }
        }
        sessions
    }

    fn join(&mut self, session: Hash) -> bool {
        let topic = topic_of(session);
        if !self.topics.contains_key(&topic.hash()) && self.topics.len() >= self.shared.limits.sessions {
            return false;
        }
        let joined = self.swarm.behaviour_mut().gossip.subscribe(&topic).is_ok();
        if joined {
            self.topics.insert(topic.hash(), session);
        }
        joined
    }

    fn publish(&mut self, session: Hash, bytes: Vec<u8>) {
        let limit = self.shared.limits.message;
        if bytes.len() > limit {
            tracing::warn!(found = bytes.len(), limit, "a gossip message is too long and was not sent");
            return;
        }
        match self.swarm.behaviour_mut().gossip.publish(topic_of(session), bytes) {
            // There are no subscribers, or another peer published it first. Both are normal.
            Ok(_) | Err(PublishError::NoPeersSubscribedToTopic | PublishError::Duplicate) => {}
            Err(error) => tracing::debug!(%error, "a gossip message was not sent"),
        }
    }

    pub(super) fn report(&mut self, id: &GossipId, verdict: Verdict) {
        let acceptance = match verdict {
            Verdict::Accept => MessageAcceptance::Accept,
            Verdict::Ignore => MessageAcceptance::Ignore,
            Verdict::Reject => MessageAcceptance::Reject,
        };
        let gossip = &mut self.swarm.behaviour_mut().gossip;
        gossip.report_message_validation_result(&id.message, &id.source, acceptance);
        if verdict == Verdict::Reject
            && let Some(key) = key_of(&id.source)
            && self.limiter.strike(key, REJECT_STRIKES, self.started.elapsed())
        {
            self.ban(id.source, "it forwards invalid messages");
        }
    }

    /// Moves the handle's pending keep and forget requests into the address book.
    pub(super) fn take_keep_requests(&mut self) {
        let mut keep_requests = self.shared.keep_requests.lock().unwrap_or_else(PoisonError::into_inner);
        let keep_requests = std::mem::take(&mut *keep_requests);
        let now = self.now();
        for (peer, addresses) in keep_requests {
            match addresses {
                Some(addresses) => self.book.keep(peer, addresses, self.shared.limits.kept, now),
                None => self.book.forget(&peer),
            }
        }
    }
}
