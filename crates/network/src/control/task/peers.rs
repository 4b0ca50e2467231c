//! Manages connections: dialling, duplicates, identification, relays and bans.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError, FromSwarm, NetworkBehaviour};
use libp2p::{Multiaddr, PeerId, identify, relay};

use super::{RETRY_DIRECT, Task};
use crate::control::checks;
use crate::control::error::DialFailure;
use crate::control::event::ControlEvent;
use crate::control::instances::{Introduced, Opened};
use crate::control::key::{key_of, peer_of};
use crate::control::link::Link;
use crate::control::punch::{punch, siblings};
use crate::control::reach::{Reach, is_relayed, with_ip_of};
use crate::control::swarm::PROTOCOL_VERSION;
use crate::control::tunnel::RELAY_PROTOCOL;

/// Addresses of another peer that are believed and passed up.
const LISTEN_ADDRESSES: usize = 16;
/// Longest text of another peer's program that is passed up.
const AGENT: usize = 64;
/// The limit on simultaneously banned peers.
const BANS: usize = 1024;

/// For this long after the start, other peers may still have connections to this peer's previous
/// process.
const STARTING: Duration = Duration::from_secs(20);
/// They notice the new process within this time.
const AT_ONCE: Duration = Duration::from_secs(2);

/// A dial in progress.
#[derive(Debug)]
pub(super) struct Dial {
    peer: Option<PeerKey>,
    addresses: Vec<Multiaddr>,
    /// Whether the book waits for its outcome.
    kept: bool,
}

impl Task {
    pub(super) fn dial_once(&mut self, address: Multiaddr, expect: Option<PeerKey>) {
        if self.swarm.listeners().any(|own| *own == address) {
            let reason = DialFailure::Own { address: address.clone() };
            self.offer(ControlEvent::DialFailed { peer: expect, addresses: vec![address], reason });
            return;
        }
        let options = match expect.map(|key| peer_of(&key)) {
            None => DialOpts::unknown_peer_id().address(address.clone()).build(),
            Some(Some(peer)) => DialOpts::peer_id(peer)
                .condition(PeerCondition::DisconnectedAndNotDialing)
                .addresses(vec![address.clone()])
                .build(),
            Some(None) => {
                let reason = DialFailure::Unreachable("the expected key is not an ed25519 key".into());
                self.offer(ControlEvent::DialFailed { peer: expect, addresses: vec![address], reason });
                return;
            }
        };
        self.start_dial(options, Dial { peer: expect, addresses: vec![address], kept: false });
    }

    fn dial_kept(&mut self, key: PeerKey, addresses: Vec<Multiaddr>) {
        let now = self.now();
        let Some(peer) = peer_of(&key) else { return self.book.forget(&key) };
        // This may run alongside a dial of other addresses; the address book tracks both.
        let options = DialOpts::peer_id(peer)
            .condition(PeerCondition::Disconnected)
            .addresses(addresses.clone())
            .build();
        if addresses.is_empty() {
            return self.book.dial_failed(&key, now);
        }
        self.start_dial(options, Dial { peer: Some(key), addresses, kept: true });
    }

    /// Looks for a direct path to the peers behind relays. Failures are expected, and are not reported.
    fn dial_relayed_directly(&mut self) {
        for (key, addresses) in self.book.relayed() {
            let Some(peer) = peer_of(&key) else { continue };
            let options = DialOpts::peer_id(peer).condition(PeerCondition::NotDialing).addresses(addresses);
            let _ = self.swarm.dial(options.build());
        }
    }

    fn start_dial(&mut self, options: DialOpts, dial: Dial) {
        let connection = options.connection_id();
        self.dials.insert(connection, dial);
        if let Err(error) = self.swarm.dial(options) {
            self.on_dial_error(connection, error);
        }
    }

    pub(super) fn on_dial_error(&mut self, connection: ConnectionId, error: DialError) {
        let Some(dial) = self.dials.remove(&connection) else { return };
        if let (true, Some(peer)) = (dial.kept, dial.peer) {
            let now = self.now();
            if let DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address } = &error {
                self.book.misled(&peer, address);
            }
            self.book.dial_failed(&peer, now);
        }
        let Some(reason) = failure(error, &dial.addresses) else { return };
        tracing::debug!(addresses = ?dial.addresses, %reason, "dial failed");
        self.offer(ControlEvent::DialFailed { peer: dial.peer, addresses: dial.addresses, reason });
    }

    pub(super) fn on_opened(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
        established: u32,
    ) {
        self.dials.remove(&connection);
        let Some(key) = key_of(&peer) else { return };
        let address = endpoint.get_remote_address().clone();
        let dialled = endpoint.is_dialer();
        let link = Link::new(connection, endpoint);
        // A connection made through a relay proves nothing about dialability or the peer's address.
        let was_relayed = self.book.is_relayed(&key);
        if !dialled && !link.relayed && !was_relayed {
            self.shared.dialled.store(true, Ordering::Relaxed);
        }
        self.relays.connected(key, connection, !dialled && !link.relayed);
        let now = self.now();
        self.book.opened(key, link, now);
        self.shared.switchboard.set_best(key, self.book.winner(&key));
        let opened = Opened { peer: key, address: address.clone(), dialled, at: Instant::now() };
        self.instances.opened(connection, opened);
        if established == 1 || was_relayed && !link.relayed {
            self.emit(ControlEvent::Connected { peer: key, address, dialled });
        }
    }

    /// Handles a connection that either side closed.
    pub(super) fn on_closed(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        established: u32,
        by_other: bool,
    ) {
        let Some(key) = key_of(&peer) else { return };
        let now = self.now();
        self.book.closed(key, connection, now);
        self.siblings.remove(&connection);
        self.shared.switchboard.set_best(key, self.book.winner(&key));
        let opened = self.instances.get(connection).cloned();
        let restarted = self.instances.closed(connection);
        if established == 0 {
            self.emit(ControlEvent::Disconnected { peer: key });
            opened.into_iter().filter(|_| by_other).for_each(|opened| self.dial_again(opened));
        } else if let Some(Opened { peer, address, dialled, at }) = restarted {
            self.emit(ControlEvent::Restarted { peer, address, dialled, at });
        }
    }

    /// Tells a peer this one's gossip topics again, after one of several connections to it has closed. Gossipsub does that only on
    /// a first connection. But the peer may have lost the old one earlier, in its sleep or with its address, and all topics with it.
    pub(super) fn repeat_topics(&mut self, peer_id: PeerId, closed: ConnectionId, endpoint: &ConnectedPoint) {
        self.swarm.behaviour_mut().gossip.on_swarm_event(FromSwarm::ConnectionEstablished(
            ConnectionEstablished {
                peer_id,
                connection_id: closed,
                endpoint,
                failed_addresses: &[],
                other_established: 0,
            },
        ));
    }

    /// Redials a peer that closed the first connection at once. It does that if it still had connections
    /// to this peer's previous process, so that both start afresh.
    fn dial_again(&mut self, opened: Opened) {
        let Opened { peer, address, dialled, at } = opened;
        let closed_at_once = dialled && at.elapsed() < AT_ONCE && self.started.elapsed() < STARTING;
        if closed_at_once && !self.book.keeps(&peer) && self.dialled_again.insert(peer) {
            self.dial_once(address, Some(peer));
        }
    }

    /// Performs the dials, closes and unbans that are due.
    pub(super) fn do_what_is_due(&mut self) {
        let now = self.now();
        for (peer, addresses) in self.book.take_due(now) {
            self.dial_kept(peer, addresses);
        }
        if self.retry_direct <= now {
            self.retry_direct = now + RETRY_DIRECT;
            self.dial_relayed_directly();
            for (peer, addresses) in self.siblings.values() {
                let _ = self.swarm.dial(punch(*peer, addresses.clone()));
            }
        }
        for connection in self.book.take_closing(now) {
            self.swarm.close_connection(connection);
        }
        let over: Vec<PeerId> =
            self.banned.iter().filter(|(_, until)| **until <= now).map(|(peer, _)| *peer).collect();
        for peer in over {
            self.banned.remove(&peer);
            self.swarm.behaviour_mut().blocked.unblock_peer(peer);
        }
    }

    /// Bans a peer temporarily.
    pub(super) fn ban(&mut self, peer: PeerId, reason: &str) {
        tracing::warn!(%peer, reason, "temporarily banning a peer");
        if self.banned.len() < BANS {
            self.banned.insert(peer, self.now() + self.shared.limits.ban);
            self.swarm.behaviour_mut().blocked.block_peer(peer);
        } else {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
    }

    /// An unsolicited connection from a public address proves that this peer is dialable at `observed`,
    /// so it can serve as a relay.
    fn offer_relay(&mut self, connection: ConnectionId, observed: &Multiaddr) {
        let from_afar = |address: &Multiaddr| Reach::of(address) == Reach::World && !is_relayed(address);
        let unasked = self.relays.was_unasked(connection);
        let came_from_afar = self
            .instances
            .get(connection)
            .is_some_and(|opened| !opened.dialled && from_afar(&opened.address));
        if unasked && came_from_afar && from_afar(observed) {
            // A relay reports this address to the peers that it serves.
            self.swarm.add_external_address(observed.clone());
            self.can_be_dialled_at(observed);
        }
    }

    /// Records a public address. It replaces an earlier one on the same port.
    pub(super) fn can_be_dialled_at(&mut self, address: &Multiaddr) {
        let moved = |old: &&Multiaddr| {
            !is_relayed(old) && with_ip_of(old, address).as_ref() == Some(address) && *old != address
        };
        let left: Vec<Multiaddr> = self.swarm.external_addresses().filter(moved).cloned().collect();
        for old in left {
            if !self.external.contains(&old) && !self.swarm.listeners().any(|own| *own == old) {
                self.swarm.remove_external_address(&old);
            }
        }
        self.can_be_dialled();
    }

    /// This peer is publicly dialable, so it needs only a spare relay and acts as one itself.
    fn can_be_dialled(&mut self) {
        self.relays.public = true;
        self.swarm.behaviour_mut().relay.offer();
        self.update_listening();
    }

    /// An address has stopped leading here. Without another public one, this peer needs relays again and is none itself.
    pub(super) fn withdraw(&mut self, address: &Multiaddr) {
        let was_public = self.swarm.external_addresses().any(|public| public == address);
        if was_public && !self.external.contains(address) {
            self.swarm.remove_external_address(address);
            if self.swarm.external_addresses().all(is_relayed) {
                self.relays.public = false;
                self.swarm.behaviour_mut().relay.stop_offering();
            }
        }
        self.update_listening();
    }

    /// Offers relaying and AutoNAT at this peer's public addresses.
    pub(super) fn serve_all(&mut self) {
        let own: Vec<Multiaddr> = self.swarm.listeners().cloned().collect();
        for address in own.into_iter().filter(|address| Reach::of(address) == Reach::World) {
            self.swarm.add_external_address(address);
        }
        self.swarm.behaviour_mut().checks = Some(checks::Server::default()).into();
        self.can_be_dialled();
    }

    /// Makes a reservation at a connected relay, if this peer needs one.
    fn use_relay(&mut self, relay: PeerId, connection: ConnectionId) {
        let opened = self.instances.get(connection);
        let at = opened.filter(|opened| opened.dialled && !is_relayed(&opened.address));
        let Some(address) = at.and_then(|opened| self.relays.wanted(relay, &opened.address)) else { return };
        self.listen_at_relay(relay, address, Vec::new());
    }

    /// Asks for a reservation. `earlier` has the addresses of the one that it replaces.
    pub(super) fn listen_at_relay(&mut self, relay: PeerId, address: Multiaddr, earlier: Vec<Multiaddr>) {
        match self.swarm.listen_on(address.clone()) {
            Ok(listener) => {
                self.relays.asked(listener, relay, address);
                self.relays.moves(listener, earlier);
            }
            Err(error) => tracing::debug!(%relay, %error, "a relay cannot be used"),
        }
    }

    pub(super) fn on_identify(&mut self, event: identify::Event) {
        let identify::Event::Received { peer_id, info, connection_id } = event else { return };
        if info.protocol_version != PROTOCOL_VERSION {
            tracing::debug!(peer = %peer_id, "not a driftless peer");
            let _ = self.swarm.disconnect_peer_id(peer_id);
            return;
        }
        let Some(peer) = key_of(&peer_id) else { return };
        match self.instances.introduced(connection_id, &info.agent_version, Instant::now()) {
            Introduced::Alone => {}
            Introduced::Replaced => {
                // Gossipsub announces its topics only on a peer's first connection. While connections to
                // the old process remain, the new one would never learn them.
                tracing::info!(peer = %peer_id, "the peer restarted: reconnecting");
                let _ = self.swarm.disconnect_peer_id(peer_id);
                return;
            }
            Introduced::TooEarly => {
                tracing::info!(peer = %peer_id, "two processes use the peer's key: this one has to wait for its turn");
                self.swarm.close_connection(connection_id);
                return;
            }
        }
        self.offer_relay(connection_id, &info.observed_addr);
        if info.protocols.contains(&RELAY_PROTOCOL) {
            self.shared.switchboard.note_relay(connection_id);
        }
        if info.protocols.contains(&relay::HOP_PROTOCOL_NAME) {
            self.use_relay(peer_id, connection_id);
        }
        let mut listen = info.listen_addrs;
        // They come in no order, and a machine that has run for days has many temporary ones.
        listen.sort_by_key(|address| !address.iter().any(|part| part == Protocol::QuicV1));
        listen.truncate(LISTEN_ADDRESSES);
        let others = self.instances.get(connection_id).map(|opened| siblings(&opened.address, &listen));
        if let Some(others) = others.filter(|others| !others.is_empty()) {
            let _ = self.swarm.dial(punch(peer_id, others.clone()));
            self.siblings.insert(connection_id, (peer_id, others));
        }
        let agent = info.agent_version.chars().take(AGENT).collect();
        self.offer(ControlEvent::Identified { peer, listen, agent, observed: info.observed_addr });
    }
}

/// What a dial error means; nothing if the peer is connected or being dialled anyway.
fn failure(error: DialError, addresses: &[Multiaddr]) -> Option<DialFailure> {
    Some(match error {
        DialError::DialPeerConditionFalse(_) | DialError::Aborted => return None,
        DialError::WrongPeerId { obtained, address } => {
            DialFailure::WrongPeer { found: key_of(&obtained), address }
        }
        DialError::LocalPeerId { address } => DialFailure::Own { address },
        DialError::NoAddresses => DialFailure::Unreachable("no address is known".into()),
        DialError::Denied { cause } => DialFailure::Denied(cause.to_string()),
        DialError::Transport(errors) => {
            let texts: Vec<String> =
                errors.iter().map(|(address, error)| format!("{address}: {}", chain(error))).collect();
            if texts.is_empty() {
                DialFailure::Unreachable(format!("no transport for {addresses:?}"))
            } else {
                DialFailure::Unreachable(texts.join("; "))
            }
        }
    })
}

/// An error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}
