//! Circuit relays: a peer behind a NAT is reached through a dialable peer until hole punching gives a
//! direct connection. Circuits carry only control messages; blobs need a [data relay](crate::relay).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::num::NonZeroU32;
use std::task::{Context, Poll};
use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::core::Endpoint;
use libp2p::core::transport::{ListenerId, PortUse};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm,
};
use libp2p::{Multiaddr, PeerId, relay};

use super::reach::is_relayed;
use super::wrap::leave_connections_to;

/// Relays that a peer is reached through: two may go.
pub const RELAYS: usize = 3;
/// Peers that are remembered as met.
const MET: usize = 4096;

/// Relays messages for other peers, once this peer is known to be dialable.
///
/// libp2p's own behaviour notifies every connection of a change and panics on those that are themselves
/// relayed, so these are hidden from it.
pub(crate) struct Server(relay::Behaviour);

impl Server {
    /// `reached` is how many others can be reached through it at a time.
    pub(crate) fn new(own: PeerId, reached: usize, is_data_relay: bool) -> Server {
        let config = if is_data_relay { lasting(config(reached)) } else { config(reached) };
        let mut relay = relay::Behaviour::new(own, config);
        // It would begin as soon as a relay lends this peer an address.
        relay.set_status(Some(relay::Status::Disable));
        Server(relay)
    }

    /// Begins to pass on messages.
    pub(crate) fn offer(&mut self) {
        self.0.set_status(Some(relay::Status::Enable));
    }

    /// Takes no new reservations or circuits.
    pub(crate) fn stop_offering(&mut self) {
        self.0.set_status(Some(relay::Status::Disable));
    }
}

/// The limits of a relay with room for `reached` reservations.
///
/// A request for a circuit counts even if its destination is absent, and the book asks for each absent
/// peer every two seconds. libp2p's default of one request in two minutes would let one absent member
/// use up the allowance of all peers.
fn config(reached: usize) -> relay::Config {
    let burst = |requests| NonZeroU32::new(requests).unwrap_or(NonZeroU32::MIN);
    let config = relay::Config {
        max_reservations: reached,
        max_circuits: reached / 2,
        max_circuits_per_peer: 8,
        // Where no direct connection comes about, it carries an hour of a session's messages.
        max_circuit_duration: Duration::from_secs(3600),
        max_circuit_bytes: 64 << 20,
        reservation_rate_limiters: Vec::new(),
        circuit_src_rate_limiters: Vec::new(),
        ..relay::Config::default()
    };
    // Each limit is a burst, and the interval at which one more request is allowed.
    config
        .circuit_src_per_peer(burst(256), Duration::from_millis(50))
        .circuit_src_per_ip(burst(1024), Duration::from_millis(5))
        .reservation_rate_per_peer(burst(30), Duration::from_secs(10))
        .reservation_rate_per_ip(burst(1024), Duration::from_secs(1))
}

/// The limits of a data relay. Its circuits serve whole sessions, and the end of one would interrupt the pair's transfers.
fn lasting(config: relay::Config) -> relay::Config {
    relay::Config {
        max_circuits_per_peer: 16,
        // These are the longest duration that the protocol can express, and libp2p's value for no limit.
        max_circuit_duration: Duration::from_secs(u32::MAX.into()),
        max_circuit_bytes: 0,
        ..config
    }
}

impl NetworkBehaviour for Server {
    leave_connections_to!(relay::Behaviour);

    fn on_swarm_event(&mut self, event: FromSwarm) {
        match &event {
            FromSwarm::ConnectionEstablished(opened) if opened.endpoint.is_relayed() => {}
            // It would hand this address to its clients, but no circuit can lead through two relays.
            FromSwarm::ExternalAddrConfirmed(confirmed) if is_relayed(confirmed.addr) => {}
            _ => self.0.on_swarm_event(event),
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<relay::Event, THandlerInEvent<Self>>> {
        self.0.poll(cx)
    }
}

/// A reservation at a relay.
#[derive(Debug)]
struct Reserved {
    relay: PeerId,
    address: Multiaddr,
    confirmed: bool,
}

/// The relays that this peer is reached through, and whether it needs any.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    used: HashMap<ListenerId, Reserved>,
    /// The addresses of reservations that are moving to another connection with their relay.
    moving: HashMap<ListenerId, Vec<Multiaddr>>,
    /// Whether this peer is publicly dialable.
    pub(crate) public: bool,
    /// Peers that were connected before. A NAT admits traffic from a peer that it has sent to.
    met: BTreeSet<PeerKey>,
    /// Incoming connections from peers that were never connected before.
    unasked: HashSet<ConnectionId>,
}

impl Relays {
    /// None yet.
    pub(crate) fn of(public: bool) -> Relays {
        Relays { public, ..Relays::default() }
    }

    /// Where to listen to be reached through a peer that offers it and was dialled at `address`; nothing if
    /// there are enough.
    pub(crate) fn wanted(&self, relay: PeerId, address: &Multiaddr) -> Option<Multiaddr> {
        let known = self.used.values().any(|other| other.relay == relay);
        // A public address may be of one IP version only, or stop working unnoticed: one relay is always kept.
        let enough = if self.public { 1 } else { RELAYS };
        if known || self.used.len() >= enough || is_relayed(address) {
            return None;
        }
        let mut address = address.clone();
        if !matches!(address.iter().last(), Some(Protocol::P2p(_))) {
            address.push(Protocol::P2p(relay));
        }
        Some(address.with(Protocol::P2pCircuit))
    }

    /// A connection is up; `direct` if the other end opened it without a relay.
    pub(crate) fn connected(&mut self, peer: PeerKey, connection: ConnectionId, direct: bool) {
        let first = self.met.len() < MET && self.met.insert(peer);
        if first && direct {
            self.unasked.insert(connection);
        }
    }

    /// Whether the other end found this peer by itself; asked once.
    pub(crate) fn was_unasked(&mut self, connection: ConnectionId) -> bool {
        self.unasked.remove(&connection)
    }

    /// This peer wants to be reached there.
    pub(crate) fn asked(&mut self, listener: ListenerId, relay: PeerId, address: Multiaddr) {
        self.used.insert(listener, Reserved { relay, address, confirmed: false });
    }

    /// `listener` replaces one that had these addresses.
    pub(crate) fn moves(&mut self, listener: ListenerId, addresses: Vec<Multiaddr>) {
        self.moving.insert(listener, addresses);
    }

    /// Addresses that are about to work again. An invitation that is made meanwhile must not lack them.
    pub(crate) fn moving(&self) -> impl Iterator<Item = &Multiaddr> {
        self.moving.values().flatten()
    }

    /// A listener has an address.
    pub(crate) fn confirmed(&mut self, listener: ListenerId) {
        self.moving.remove(&listener);
        if let Some(reserved) = self.used.get_mut(&listener) {
            reserved.confirmed = true;
        }
    }

    /// A listener is gone. None if it was not at a relay; else the relay, and where to ask it again if it had
    /// agreed: the reservation goes with its connection, and there may be another one.
    pub(crate) fn closed(&mut self, listener: ListenerId) -> Option<(PeerId, Option<Multiaddr>)> {
        self.moving.remove(&listener);
        let Reserved { relay, address, confirmed } = self.used.remove(&listener)?;
        Some((relay, confirmed.then_some(address)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_relays_are_enough_and_each_is_used_once() {
        let mut relays = Relays::default();
        let [first, second, third, fourth] = [(); 4].map(|()| PeerId::random());
        let address: Multiaddr = "/ip4/5.1.1.1/udp/4001/quic-v1".parse().unwrap();
        let wanted = relays.wanted(first, &address).unwrap();
        assert_eq!(wanted.to_string(), format!("{address}/p2p/{first}/p2p-circuit"));
        let named = address.clone().with(Protocol::P2p(first));
        assert_eq!(relays.wanted(first, &named), Some(wanted.clone()));
        assert_eq!(relays.wanted(second, &wanted), None, "nobody is reached through two");
        let listeners = [(); 3].map(|()| ListenerId::next());
        relays.asked(listeners[0], first, address.clone());
        assert_eq!(relays.wanted(first, &address), None);
        relays.asked(listeners[1], second, address.clone());
        relays.asked(listeners[2], third, address.clone());
        assert_eq!(relays.wanted(fourth, &address), None);
        relays.confirmed(listeners[1]);
        assert_eq!(relays.closed(listeners[1]), Some((second, Some(address.clone()))));
        assert_eq!(relays.closed(listeners[0]), Some((first, None)), "it never agreed");
        assert_eq!(relays.closed(listeners[0]), None);
        assert!(relays.wanted(fourth, &address).is_some());
        relays.public = true;
        assert_eq!(relays.wanted(fourth, &address), None);
        relays.closed(listeners[2]);
        assert!(relays.wanted(fourth, &address).is_some(), "a public peer keeps one relay");
    }

    #[test]
    fn a_relay_allows_what_members_ask_for_absent_peers_but_no_flood() {
        let from: Multiaddr = "/ip4/5.1.1.1/tcp/7".parse().unwrap();
        let allows = |limiters: &mut [Box<dyn relay::RateLimiter>], peer, at| {
            limiters.iter_mut().all(|limiter| limiter.try_next(peer, &from, at))
        };
        let (mut config, start) = (config(1024), std::time::Instant::now());
        // Eight members behind one router ask for ten absent peers every two seconds, for ten minutes.
        let members = [(); 8].map(|()| PeerId::random());
        for second in (0..600).step_by(2) {
            for member in members.iter().cycle().take(8 * 10) {
                let at = start + Duration::from_secs(second);
                assert!(allows(&mut config.circuit_src_rate_limiters, *member, at), "after {second} s");
            }
        }
        let end = start + Duration::from_secs(600);
        assert!(!(0..1000).all(|_| allows(&mut config.circuit_src_rate_limiters, members[0], end)));
        // As many reservations from one address as it may have connections.
        assert!((0..1024).all(|_| allows(&mut config.reservation_rate_limiters, PeerId::random(), end)));
    }

    #[test]
    fn only_an_unsolicited_connection_proves_public_dialability() {
        let mut relays = Relays::default();
        let [first, again, through_relay] = [1, 2, 3].map(ConnectionId::new_unchecked);
        relays.connected(PeerKey([1; 32]), first, true);
        relays.connected(PeerKey([1; 32]), again, true);
        relays.connected(PeerKey([2; 32]), through_relay, false);
        assert!(relays.was_unasked(first) && !relays.was_unasked(first));
        assert!(!relays.was_unasked(again) && !relays.was_unasked(through_relay));
    }
}
