//! Who is in the session and where their data planes listen.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::Message;
use libp2p::Multiaddr;

use super::Driver;
use crate::blobs::Source;
use crate::control::{Control, Reach};
use crate::session::node::Neighbourhood;

/// So much later than the peer that dialled on the control plane the other one dials for blobs, if it has to.
/// QUIC sends its first packet again after a second, then after two more.
const FOLLOW: Duration = Duration::from_millis(800);
/// Peers whose addresses are remembered.
const MAX_PEERS: usize = 4096;

/// Data-plane addresses by peer, as they told and as they are seen.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    told: BTreeMap<PeerKey, Vec<SocketAddr>>,
    seen: BTreeMap<PeerKey, Seen>,
    /// Connected peers whose greeting came.
    greeted_by: BTreeSet<PeerKey>,
}

impl Addresses {
    pub fn connected(&mut self, peer: PeerKey, seen: Seen) {
        if self.seen.len() < MAX_PEERS || self.seen.contains_key(&peer) {
            self.seen.insert(peer, seen);
        }
    }

    /// Where a peer listened stays known, since it may come back, but only while there is room:
    /// passers-by must not keep others' addresses out.
    pub fn disconnected(&mut self, peer: PeerKey) {
        self.greeted_by.remove(&peer);
        if self.told.len() > MAX_PEERS / 2 {
            self.told.remove(&peer);
            self.seen.remove(&peer);
        }
    }

    /// Whether a connected peer said that it is in the session.
    pub fn has_greeted(&self, peer: &PeerKey) -> bool {
        self.greeted_by.contains(peer)
    }

    /// The IP address at which `peer` is seen.
    pub fn seen(&self, peer: &PeerKey) -> Option<IpAddr> {
        self.seen.get(peer).and_then(|seen| seen.address)
    }

    /// Where to dial `peer` for blobs.
    pub fn source(&self, peer: PeerKey, control: &Control) -> Source {
        let told = self.told.get(&peer).map_or(&[][..], Vec::as_slice);
        let seen = self.seen(&peer);
        source(peer, seen, told, &Neighbourhood::new(control, seen))
    }
}

/// How a peer's connection on the control plane looks from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seen {
    /// The IP address at its end.
    pub address: Option<IpAddr>,
    /// Whether this peer dialled it.
    pub dialled: bool,
}

/// Where to dial a peer for blobs: where it is seen first, then where it says, if that is near.
pub(crate) fn source(
    peer: PeerKey,
    seen: Option<IpAddr>,
    told: &[SocketAddr],
    near: &Neighbourhood,
) -> Source {
    let first = seen.zip(told.first()).map(|(address, first)| SocketAddr::new(address, first.port()));
    let told = told.iter().copied();
    let told = told.filter(|address| !address.ip().is_unspecified() && near.has(address.ip()));
    let mut addresses: Vec<SocketAddr> = first.into_iter().chain(told).collect();
    addresses.dedup();
    Source { peer, addresses }
}

impl Driver {
    /// Where to dial a peer for blobs.
    pub(super) fn source(&self, peer: PeerKey) -> Source {
        self.addresses.source(peer, &self.parts.control)
    }

    /// Tells a connected peer that this one is in the session.
    pub(super) fn greet(&mut self, peer: PeerKey) {
        let known = self.addresses.greeted_by.contains(&peer);
        // In a closed session each shows first that it is invited, and tells nobody else anything.
        let shown = self.parts.admittance.as_ref().filter(|_| self.parts.members.is_closed());
        let shown = shown.map(|admittance| Message::Show(admittance.clone()));
        let hello =
            self.parts.members.hears(&peer).then(|| Message::Hello { data: (self.parts.hello)(), known });
        let session = self.session_id();
        for message in shown.into_iter().chain(hello) {
            if let Err(error) = self.parts.control.send(session, peer, message.to_bytes()) {
                tracing::debug!(to = %peer.short(), %error, "cannot send a hello message");
            }
        }
    }

    /// Greets again who is connected and did not greet back.
    pub(super) fn greet_the_silent(&mut self) {
        self.greet_again = tokio::time::Instant::now() + super::GREET_AGAIN;
        for peer in self.parts.control.connected() {
            if !self.addresses.greeted_by.contains(&peer) {
                self.greet(peer);
            }
        }
    }

    /// A peer is in the session: only now does the session know it.
    pub(super) fn hello(&mut self, peer: PeerKey, data: &[String], known: bool) {
        let told: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        if self.addresses.told.len() < MAX_PEERS || self.addresses.told.contains_key(&peer) {
            self.addresses.told.insert(peer, told);
        }
        let first = self.addresses.greeted_by.insert(peer);
        if !known {
            self.greet(peer);
        }
        // However often it greets.
        if first {
            self.reach_out(peer);
        }
        self.feed(Input::Connected(peer));
    }

    /// Somebody wants blobs and says where it listens for them: a router lets it in if something went out to it.
    /// One address is enough, since anybody may ask.
    pub(super) fn open_for(&self, peer: PeerKey, data: &[String]) {
        let told: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        let seen = self.addresses.seen.get(&peer).and_then(|seen| seen.address);
        let is_far = |address: &&SocketAddr| Reach::of(&Multiaddr::from(address.ip())) == Reach::World;
        let seen = seen.zip(told.first()).map(|(ip, first)| SocketAddr::new(ip, first.port()));
        let Some(address) = seen.or_else(|| told.iter().find(is_far).copied()) else { return };
        let (plane, source) = (self.parts.plane.clone(), Source { peer, addresses: vec![address] });
        tokio::spawn(async move {
            if let Err(error) = plane.connect(&source).await {
                tracing::debug!(to = %peer.short(), %error, "cannot open a data connection");
            }
        });
    }

    /// Opens a connection for blobs: nobody may be able to dial this peer, so the other side can only use one
    /// that this one opens. Who dialled on the control plane dials here too; the other side follows if
    /// nothing came of it, since a router lets nobody in before something went out to them.
    pub(super) fn reach_out(&self, peer: PeerKey) {
        let Some(seen) = self.addresses.seen.get(&peer) else { return };
        let wait = if seen.dialled { Duration::ZERO } else { FOLLOW };
        let (plane, source) = (self.parts.plane.clone(), self.source(peer));
        tokio::spawn(async move {
            tokio::time::sleep(wait).await;
            if let Err(error) = plane.connect(&source).await {
                tracing::debug!(to = %peer.short(), %error, "cannot open a data connection yet");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_dialled_where_it_is_seen_and_then_where_it_says() {
        let peer = driftless_protocol::basics::identity::Signer::from_seed([1; 32]).key();
        let told: Vec<SocketAddr> =
            ["10.0.0.1:5", "0.0.0.0:5", "9.9.9.9:7"].iter().map(|text| text.parse().unwrap()).collect();
        let texts = |seen: &str, told: &[SocketAddr]| -> Vec<String> {
            let seen = seen.parse().ok();
            let near = Neighbourhood { teller: seen, own: Vec::new() };
            source(peer, seen, told, &near).addresses.iter().map(ToString::to_string).collect()
        };
        assert_eq!(
            texts("8.8.8.8", &told),
            ["8.8.8.8:5", "9.9.9.9:7"],
            "a private address in another network"
        );
        assert_eq!(texts("10.0.0.2", &told), ["10.0.0.2:5", "10.0.0.1:5", "9.9.9.9:7"]);
        assert_eq!(texts("", &told), ["9.9.9.9:7"]);
        assert!(texts("8.8.8.8", &[]).is_empty(), "without a port there is nothing to dial");
    }
}
