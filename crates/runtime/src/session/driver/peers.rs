//! Exchanges hello messages, which establish the session's peers and their data plane addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::Message;
use libp2p::Multiaddr;

use super::Driver;
use crate::session::node::Neighbourhood;
use driftless_network::blobs::Source;
use driftless_network::control::{Control, Reach};

/// Delay before the peer that accepted the control connection dials the data plane too. QUIC retransmits its
/// first packet after one second, then after two more.
const FOLLOW: Duration = Duration::from_millis(800);
/// How long a dial in the background may take, including the wait for an earlier one.
const REDIAL: Duration = Duration::from_secs(10);
/// Peers whose addresses are remembered.
const MAX_PEERS: usize = 4096;

/// Each peer's advertised and observed data plane addresses.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    advertised: BTreeMap<PeerKey, Vec<SocketAddr>>,
    seen: BTreeMap<PeerKey, Seen>,
    /// Connected peers whose hello has arrived.
    greeted_by: BTreeSet<PeerKey>,
    /// The head at the latest round of greetings, and for how many rounds it has stood still.
    stillness: (Height, usize),
}

impl Addresses {
    pub(super) fn connected(&mut self, peer: PeerKey, seen: Seen) {
        if self.seen.len() < MAX_PEERS || self.seen.contains_key(&peer) {
            self.seen.insert(peer, seen);
        }
    }

    /// Keeps a disconnected peer's addresses in case it returns, but only while there is room, so that
    /// short-lived peers cannot crowd out others.
    pub(super) fn disconnected(&mut self, peer: PeerKey) {
        self.greeted_by.remove(&peer);
        if self.advertised.len() > MAX_PEERS / 2 {
            self.advertised.remove(&peer);
            self.seen.remove(&peer);
        }
    }

    /// Whether a connected peer said that it is in the session.
    pub(super) fn has_greeted(&self, peer: &PeerKey) -> bool {
        self.greeted_by.contains(peer)
    }

    /// The connected peers that said so.
    pub(super) fn greeted(&self) -> Vec<PeerKey> {
        self.greeted_by.iter().copied().collect()
    }

    /// The observed IP address of `peer`.
    pub(super) fn seen(&self, peer: &PeerKey) -> Option<IpAddr> {
        self.seen.get(peer).and_then(|seen| seen.address)
    }

    /// Where to dial `peer` for blobs.
    pub(super) fn source(&self, peer: PeerKey, control: &Control) -> Source {
        let advertised = self.advertised.get(&peer).map_or(&[][..], Vec::as_slice);
        let seen = self.seen(&peer);
        source(peer, seen, advertised, &Neighbourhood::new(control, seen))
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

/// A peer's data plane addresses: the observed one first, then the advertised ones that are safe to dial.
pub(crate) fn source(
    peer: PeerKey,
    seen: Option<IpAddr>,
    advertised: &[SocketAddr],
    near: &Neighbourhood,
) -> Source {
    let first = seen.zip(advertised.first()).map(|(address, first)| SocketAddr::new(address, first.port()));
    let advertised = advertised.iter().copied();
    let advertised = advertised.filter(|address| !address.ip().is_unspecified() && near.has(address.ip()));
    let mut addresses: Vec<SocketAddr> = first.into_iter().chain(advertised).collect();
    addresses.dedup();
    Source { peer, addresses }
}

/// The peers to push to: the `candidates` that have a data connection, or all if none has. A peer that is connected only through
/// a relay would otherwise delay every push. Also returns those of the first `copies` that have no such connection.
fn choose_targets(
    candidates: &[PeerKey],
    connected: &BTreeSet<PeerKey>,
    copies: usize,
) -> (Vec<PeerKey>, Vec<PeerKey>) {
    let targets: Vec<PeerKey> = candidates.iter().copied().filter(|peer| connected.contains(peer)).collect();
    let to_dial = candidates.iter().copied().take(copies).filter(|peer| !connected.contains(peer)).collect();
    (if targets.is_empty() { candidates.to_vec() } else { targets }, to_dial)
}

impl Driver {
    /// Where to dial a peer for blobs.
    pub(super) fn source(&self, peer: PeerKey) -> Source {
        self.addresses.source(peer, &self.parts.control)
    }

    /// Where to push a blob. Preferred peers without a data connection are dialled for next time. A push's own dial ends
    /// with its round, which may be shorter than the head start that UDP has over a tunnel.
    pub(super) fn push_targets(&self, candidates: &[PeerKey], copies: usize) -> Vec<Source> {
        let connected: BTreeSet<PeerKey> =
            self.parts.plane.connected().into_iter().map(|(peer, ..)| peer).collect();
        let (targets, to_dial) = choose_targets(candidates, &connected, copies);
        for peer in to_dial {
            let (plane, source) = (self.parts.plane.clone(), self.source(peer));
            tokio::spawn(async move { tokio::time::timeout(REDIAL, plane.connect(&source)).await });
        }
        targets.into_iter().map(|peer| self.source(peer)).collect()
    }

    /// Tells a connected peer that this one is in the session.
    pub(super) fn greet(&mut self, peer: PeerKey) {
        let known = self.addresses.greeted_by.contains(&peer);
        // Unless the session is public, a peer first presents its ticket. If tickets can be revoked, it sends nothing else to non-members.
        let shown = self.parts.admittance.as_ref().filter(|_| !self.parts.charter.features.is_public());
        let shown = shown.map(|admittance| Message::Show(admittance.clone()));
        let may_greet = !self.parts.members.checks_invitations() || self.parts.members.hears(&peer);
        let hello = may_greet.then(|| Message::Hello { data: (self.parts.hello)(), known });
        let session = self.session_id();
        for message in shown.into_iter().chain(hello) {
            if let Err(error) = self.parts.control.send(session, peer, message.to_bytes()) {
                tracing::debug!(to = %peer.short(), %error, "cannot send a hello message");
            }
        }
    }

    /// Repeats the hello to connected peers that have not answered.
    pub(super) fn greet_the_silent(&mut self) {
        self.greet_again = tokio::time::Instant::now() + super::GREET_AGAIN;
        let (connected, head) = (self.parts.control.connected(), self.session.state().control.height);
        let (before, rounds) = self.addresses.stillness;
        let rounds = if head == before { rounds + 1 } else { 0 };
        // The others forget the invitation of a banned peer, and cannot tell it when the ban is lifted. All that it notices for
        // certain is that no block comes. The wait limits the cost to one greeting per round on average.
        let may_be_banned = self.parts.members.checks_invitations() && rounds >= connected.len();
        self.addresses.stillness = (head, if may_be_banned { 0 } else { rounds });
        for peer in connected {
            if may_be_banned || !self.addresses.greeted_by.contains(&peer) {
                self.greet(peer);
            }
        }
    }

    /// Handles a peer's hello. Only now does the protocol learn of the peer.
    pub(super) fn hello(&mut self, peer: PeerKey, data: &[String], known: bool) {
        let advertised: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        if self.addresses.advertised.len() < MAX_PEERS || self.addresses.advertised.contains_key(&peer) {
            self.addresses.advertised.insert(peer, advertised);
        }
        let first = self.addresses.greeted_by.insert(peer);
        if !known {
            self.greet(peer);
        }
        // Only once, however many hellos arrive.
        if first {
            self.reach_out(peer);
            let redemptions = self.parts.members.admissions().map(|admissions| admissions.redemptions());
            for (ticket, guest) in redemptions.unwrap_or_default() {
                self.send(&[peer], &Message::Redeemed { ticket, guest });
            }
        }
        self.feed(Input::Connected(peer));
        self.follow_downloaders();
    }

    /// Tells the other peers who has just used one of this peer's single-use invitations.
    pub(super) fn announce_redemptions(&mut self) {
        let redemptions = self.parts.members.admissions().map(|admissions| admissions.take_unannounced());
        for (ticket, guest) in redemptions.unwrap_or_default() {
            let peers: Vec<PeerKey> = self.addresses.greeted();
            self.send(&peers, &Message::Redeemed { ticket, guest });
        }
    }

    /// Dials a peer that wants blobs, which opens this side's NAT for it. Only one address is dialled, since
    /// any peer may ask.
    pub(super) fn open_for(&self, peer: PeerKey, data: &[String]) {
        let advertised: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        let seen = self.addresses.seen.get(&peer).and_then(|seen| seen.address);
        let is_far = |address: &&SocketAddr| Reach::of(&Multiaddr::from(address.ip())) == Reach::World;
        let seen = seen.zip(advertised.first()).map(|(ip, first)| SocketAddr::new(ip, first.port()));
        let Some(address) = seen.or_else(|| advertised.iter().find(is_far).copied()) else { return };
        let (plane, source) = (self.parts.plane.clone(), Source { peer, addresses: vec![address] });
        tokio::spawn(async move {
            if let Err(error) = plane.connect(&source).await {
                tracing::debug!(to = %peer.short(), %error, "cannot open a data connection");
            }
        });
    }

    /// Opens a data connection, since this peer may not be dialable. The peer that dialled the control
    /// connection dials first. The other follows after a delay, because a NAT admits packets only from
    /// addresses that it has sent to.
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
        let advertised: Vec<SocketAddr> =
            ["10.0.0.1:5", "0.0.0.0:5", "9.9.9.9:7"].iter().map(|text| text.parse().unwrap()).collect();
        let texts = |seen: &str, advertised: &[SocketAddr]| -> Vec<String> {
            let seen = seen.parse().ok();
            let near = Neighbourhood { advertiser: seen, own: Vec::new() };
            source(peer, seen, advertised, &near).addresses.iter().map(ToString::to_string).collect()
        };
        assert_eq!(
            texts("8.8.8.8", &advertised),
            ["8.8.8.8:5", "9.9.9.9:7"],
            "a private address in another network"
        );
        assert_eq!(texts("10.0.0.2", &advertised), ["10.0.0.2:5", "10.0.0.1:5", "9.9.9.9:7"]);
        assert_eq!(texts("", &advertised), ["9.9.9.9:7"]);
        assert!(texts("8.8.8.8", &[]).is_empty(), "without a port there is nothing to dial");
    }

    #[test]
    fn a_push_goes_only_to_peers_with_a_data_connection_if_there_are_any() {
        let [a, b, c, d, other] = [1, 2, 3, 4, 5].map(|byte| PeerKey([byte; 32]));
        let choose =
            |connected: &[PeerKey]| choose_targets(&[d, c, b, a], &connected.iter().copied().collect(), 2);
        assert_eq!(choose(&[a, c, other]), (vec![c, a], vec![d]));
        assert_eq!(choose(&[other]), (vec![d, c, b, a], vec![d, c]));
    }
}
