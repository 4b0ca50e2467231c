//! Tracks the addresses at which connected peers can be dialled.

use std::collections::BTreeMap;
use std::net::IpAddr;

use driftless_network::control::{ControlEvent, Reach, heard, ip_of, is_relayed};
use driftless_protocol::PeerKey;
use libp2p::Multiaddr;

/// Addresses published per peer: one for QUIC and one for TCP.
const EACH: usize = 2;

/// All connected peers.
#[derive(Debug, Default)]
pub struct Contacts(BTreeMap<PeerKey, Contact>);

#[derive(Debug, Default)]
struct Contact {
    seen: Option<IpAddr>,
    addresses: Vec<Multiaddr>,
}

impl Contacts {
    /// Updates the table from a connection event.
    pub fn note(&mut self, event: ControlEvent) {
        match event {
            ControlEvent::Connected { peer, address, .. } | ControlEvent::Restarted { peer, address, .. } => {
                self.0.insert(peer, Contact { seen: ip_of(&address), addresses: Vec::new() });
            }
            ControlEvent::Identified { peer, listen, .. } => {
                if let Some(contact) = self.0.get_mut(&peer) {
                    contact.addresses = heard(listen, contact.seen);
                }
            }
            ControlEvent::Disconnected { peer } => {
                self.0.remove(&peer);
            }
            _ => {}
        }
    }

    /// The observed IP address of a peer.
    pub fn seen(&self, peer: &PeerKey) -> Option<IpAddr> {
        self.0.get(peer).and_then(|contact| contact.seen)
    }

    /// A peer's publicly dialable addresses. A peer with a relay reservation is listed only through its
    /// relays.
    pub fn addresses(&self, peer: &PeerKey) -> impl Iterator<Item = Multiaddr> {
        let addresses = self.0.get(peer).map_or(&[][..], |contact| &contact.addresses);
        let needs_relay = addresses.iter().any(is_relayed);
        let far = addresses.iter().filter(move |address| is_relayed(address) == needs_relay);
        far.filter(|address| Reach::of(address) == Reach::World).take(EACH).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(listen: &[&str]) -> Vec<String> {
        let (mut contacts, peer) = (Contacts::default(), PeerKey([1; 32]));
        let address = |text: &str| text.parse::<Multiaddr>().unwrap();
        let seen = address("/ip4/5.1.1.1/tcp/50000");
        contacts.note(ControlEvent::Connected { peer, address: seen.clone(), dialled: false });
        let listen = listen.iter().map(|text| address(text)).collect();
        contacts.note(ControlEvent::Identified { peer, listen, agent: String::new(), observed: seen });
        contacts.addresses(&peer).map(|address| address.to_string()).collect()
    }

    #[test]
    fn peers_are_named_where_others_reach_them() {
        let home = ["/ip4/192.168.0.2/tcp/7", "/ip4/127.0.0.1/tcp/7"];
        assert_eq!(advertised(&home), ["/ip4/5.1.1.1/tcp/7"]);
        let relayed = format!("/ip4/5.9.9.9/tcp/4001/p2p/{}/p2p-circuit", libp2p::PeerId::random());
        assert_eq!(advertised(&[home[0], &relayed]), [relayed]);
        assert!(advertised(&[]).is_empty());
    }
}
