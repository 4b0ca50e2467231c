//! Shares the addresses of connected members, and dials back those that ask for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::agreed::limits;
use driftless_protocol::session::message::{Introduction, Message};
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;
use tokio::time::Instant;

use super::{Driver, Members};
use crate::session::node::Neighbourhood;
use driftless_network::control::{is_relayed, siblings};

/// Interval between dial-back requests to one member.
const ASK_AGAIN: Duration = Duration::from_secs(30);
/// Rate limit for dialling a member back, since the member chooses where the packets go.
const DIAL_AGAIN: Duration = Duration::from_secs(20);
const ADDRESSES: usize = 2;
/// Addresses shared per peer, besides its temporary ones.
const SHARED_ADDRESSES: usize = 4;

/// Returns the listen addresses of connected peers.
pub(crate) type Neighbours = Arc<dyn Fn() -> Vec<(PeerKey, Vec<Multiaddr>)> + Send + Sync>;

/// The times of the last dial-back requests, sent and received, and of the last attempts at a missing data connection.
#[derive(Debug, Default)]
pub(super) struct Dialling {
    asked: BTreeMap<PeerKey, Instant>,
    dialled_back: BTreeMap<PeerKey, Instant>,
    reached_out: BTreeMap<PeerKey, Instant>,
}

fn is_due(last: &mut BTreeMap<PeerKey, Instant>, peer: PeerKey, pause: Duration) -> bool {
    let now = Instant::now();
    last.retain(|_, at| now.duration_since(*at) < pause);
    let is_due = !last.contains_key(&peer);
    last.entry(peer).or_insert(now);
    is_due
}

impl Driver {
    /// Asks the connected members to dial this peer, which shows whether they can.
    pub(super) fn ask_for_dials(&mut self) {
        let session = self.session_id();
        for peer in self.parts.control.connected() {
            if self.parts.members.knows(&peer) && is_due(&mut self.dialling.asked, peer, ASK_AGAIN) {
                let _ = self.parts.control.send(session, peer, Message::DialBack.to_bytes());
            }
        }
    }

    /// Tries again to open data connections to those of these peers that are connected.
    pub(super) fn reach_out_again(&mut self, peers: &[PeerKey]) {
        for peer in peers {
            if self.addresses.has_greeted(peer) && is_due(&mut self.dialling.reached_out, *peer, ASK_AGAIN) {
                self.reach_out(*peer);
            }
        }
    }

    /// Dials a member that asked for it. The member observes the result itself.
    pub(super) fn dial_back(&mut self, from: PeerKey) {
        if !self.parts.members.knows(&from) || !is_due(&mut self.dialling.dialled_back, from, DIAL_AGAIN) {
            return;
        }
        let neighbours = (self.parts.neighbours)();
        let addresses =
            neighbours.into_iter().find(|(peer, _)| *peer == from).map(|(_, addresses)| addresses);
        let near = Neighbourhood::new(&self.parts.control, self.addresses.seen(&from));
        for address in near.of(addresses.unwrap_or_default()).into_iter().take(ADDRESSES) {
            self.parts.control.dial(address, None);
        }
    }
}

/// Lists the addresses of connected members: the voters, then a sample that differs from asker to asker. A peer that is
/// not a member gets only the voters', which it needs to become one. If it downloads results or a large model from the
/// others, it also gets any peer that `may_serve` it.
pub(super) fn introduce(
    neighbours: Vec<(PeerKey, Vec<Multiaddr>)>,
    members: &Members,
    asker: &PeerKey,
    may_serve: impl Fn(&PeerKey) -> bool,
) -> Vec<Introduction> {
    let (all, voters) = members.members_and_voters();
    let is_shared = |peer: &PeerKey| match all.contains(asker) {
        true => all.contains(peer),
        false => voters.contains(peer) || may_serve(peer) && members.hears(peer),
    };
    let others = neighbours
        .into_iter()
        .filter(|(peer, addresses)| peer != asker && is_shared(peer) && !addresses.is_empty());
    let introduction = |(peer, addresses): (PeerKey, Vec<Multiaddr>)| Introduction {
        peer,
        addresses: to_share(addresses).iter().map(Multiaddr::to_string).collect(),
    };
    let mut introductions: Vec<Introduction> = others.map(introduction).collect();
    introductions.sort_by_cached_key(|one| {
        (!voters.contains(&one.peer), Hash::of([asker.0, one.peer.0].as_flattened()))
    });
    introductions.truncate(limits::PEERS);
    introductions
}

/// The first addresses of a peer, with room kept for those through relays: they are the only way to a peer that accepts no
/// connections. Its other temporary IPv6 addresses follow, since a firewall must be opened for the one that it dials from.
fn to_share(addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let mut temporary = addresses.first().map_or(Vec::new(), |seen| siblings(seen, &addresses));
    let (relayed, mut shared): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_relayed);
    shared.truncate(SHARED_ADDRESSES - relayed.len().min(SHARED_ADDRESSES / 2));
    shared.extend(relayed);
    shared.truncate(SHARED_ADDRESSES);
    temporary.retain(|address| !shared.contains(address));
    shared.extend(temporary);
    shared.truncate(limits::ADDRESSES);
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asking_too_early_does_not_restart_the_pause() {
        let (peer, before) = (PeerKey([1; 32]), Instant::now() - ASK_AGAIN / 2);
        let mut last = BTreeMap::from([(peer, before)]);
        assert!(!is_due(&mut last, peer, ASK_AGAIN));
        assert!(is_due(&mut last, peer, ASK_AGAIN / 4));
    }

    #[test]
    fn an_introduction_has_room_for_relayed_addresses() {
        let address = |text: String| text.parse::<Multiaddr>().unwrap();
        let kinds = |direct: u16, relayed: u16| -> Vec<bool> {
            let direct = (0..direct).map(|port| address(format!("/ip4/192.0.2.1/tcp/{port}")));
            let relayed = (0..relayed).map(|port| address(format!("/ip4/192.0.2.2/tcp/{port}/p2p-circuit")));
            to_share(direct.chain(relayed).collect()).iter().map(is_relayed).collect()
        };
        assert_eq!(kinds(8, 0), [false; 4]);
        assert_eq!(kinds(8, 1), [false, false, false, true]);
        assert_eq!(kinds(8, 3), [false, false, true, true]);
        assert_eq!(kinds(0, 5), [true; 4]);
    }

    #[test]
    fn an_introduction_has_every_temporary_address() {
        let hosts = ["2a00::2", "192.168.1.2", "2a00::3", "2a00::4"]
            .map(|ip| ip.parse::<std::net::IpAddr>().unwrap());
        let all: Vec<_> =
            hosts.iter().flat_map(|ip| driftless_network::control::both((*ip, 7).into())).collect();
        assert_eq!(to_share(all.clone()), [0, 1, 2, 3, 4, 6].map(|at| all[at].clone()));
    }
}
