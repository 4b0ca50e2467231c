//! Determines the addresses that a node advertises, and maintains its connections to known peers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::bootstraps::Bootstrap;
use super::listen;
use super::seed_addresses::SeedAddresses;
use crate::session::node::{Inner, Node};
use driftless_network::blobs::DataPlane;
use driftless_network::control::{RELAYS, ip_of, is_relayed, key_of, to_relay};

/// How long startup waits for the bootstrap nodes.
const ENTER: Duration = Duration::from_secs(5);

impl Node {
    /// Connects to these bootstrap nodes and stays connected, so that they can relay for this peer. Returns
    /// once the relays are ready, or after a few seconds.
    pub async fn enter(&self, targets: Vec<Vec<Multiaddr>>) {
        if targets.is_empty() {
            return;
        }
        let Inner { control, router, .. } = &*self.inner;
        let mut relays = router.relays();
        let wanted = targets.len().min(RELAYS);
        for addresses in targets {
            let seed_addresses = SeedAddresses { control: control.clone(), addresses };
            tokio::spawn(Bootstrap { seed_addresses, router: router.clone() }.keep());
        }
        let _ = tokio::time::timeout(ENTER, relays.wait_for(|relays| relays.len() >= wanted)).await;
    }

    /// The control plane's listen addresses, the most useful first: by reach, then the default route's, and QUIC
    /// before TCP.
    pub fn listen_addresses(&self) -> Vec<Multiaddr> {
        listen::by_usefulness(self.inner.control.listen_addresses())
    }

    /// Maintains connections to the peers whose keys are known, and to their relays, which may hold blobs
    /// that peers behind NAT cannot send. Returns the addresses that have no key.
    pub(crate) fn keep(&self, peers: &[(Option<PeerKey>, Multiaddr)]) -> SeedAddresses {
        let mut known: BTreeMap<PeerKey, Vec<Multiaddr>> = BTreeMap::new();
        let mut unknown = Vec::new();
        let leading = peers.iter().filter(|(_, address)| is_relayed(address));
        let leading: Vec<_> =
            leading.flat_map(|(_, address)| with_tcp(to_relay(address))).map(|relay| (None, relay)).collect();
        for (key, address) in peers.iter().chain(&leading).filter(|(_, address)| listen::has_port(address)) {
            // In a relayed address the last key is the peer's; the relay's comes earlier.
            let named = match address.iter().last() {
                Some(Protocol::P2p(peer)) => key_of(&peer),
                _ => None,
            };
            match key.or(named) {
                Some(peer) => known.entry(peer).or_default().push(address.clone()),
                None => unknown.push(address.clone()),
            }
        }
        known.remove(&self.key());
        for (peer, addresses) in known {
            self.inner.control.keep(peer, addresses);
        }
        SeedAddresses { control: self.inner.control.clone(), addresses: unknown }
    }

    /// Returns a function that lists this peer's data plane addresses: its advertised, listening and observed
    /// IP addresses with the data port.
    pub(crate) fn data_addresses(&self, plane: &DataPlane) -> Arc<dyn Fn() -> Vec<String> + Send + Sync> {
        let (advertise, control) = (self.inner.advertise.clone(), self.inner.control.clone());
        let (router, ports) = (self.inner.router.clone(), self.inner.data_ports.clone());
        let Some(local) = plane.local_addr().ok().filter(|local| local.port() != 0) else {
            return Arc::new(Vec::new);
        };
        Arc::new(move || {
            let listening = listen::for_others(listen::by_usefulness(control.listen_addresses()));
            let mut others: Vec<IpAddr> =
                listening.iter().filter_map(ip_of).chain(router.observed()).collect();
            others.sort_by_key(|ip| listen::is_like_a_bridge(*ip));
            let mut addresses: Vec<String> = Vec::new();
            for ip in advertise.iter().filter_map(ip_of).chain(others) {
                let usable = local.ip().is_unspecified() || local.ip() == ip;
                let text = SocketAddr::new(ip, local.port()).to_string();
                if usable && !addresses.contains(&text) {
                    addresses.push(text);
                }
            }
            if addresses.is_empty() {
                addresses.push(local.to_string());
            }
            // Peers combine the first one's port with the address at which they see this node.
            if let Some(outer) = ports.other_outer(local.port()) {
                addresses.insert(0, outer.to_string());
            }
            addresses.truncate(driftless_protocol::agreed::limits::ADDRESSES);
            addresses
        })
    }

    /// The addresses to advertise. Loopback addresses are omitted unless there are no others.
    pub(crate) fn addresses_for_others(&self) -> Vec<Multiaddr> {
        let mut addresses = self.inner.advertise.clone();
        for address in self.stun_address().into_iter().chain(self.listen_addresses()) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        listen::for_others(addresses)
    }
}

/// An address, and TCP on the same port if it uses QUIC: an invitation may have room for only one address of a relay.
pub(super) fn with_tcp(address: Multiaddr) -> impl Iterator<Item = Multiaddr> {
    let parts = address.iter().filter(|part| *part != Protocol::QuicV1);
    let tcp: Multiaddr =
        parts.map(|part| if let Protocol::Udp(port) = part { Protocol::Tcp(port) } else { part }).collect();
    let tcp = (tcp != address).then_some(tcp);
    std::iter::once(address).chain(tcp)
}
