//! The address book: decides which peers to redial, with exponential backoff, and which of several
//! connections to keep. It uses no clock or socket.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;

use super::key::key_of;
use super::link::{Link, best};
use super::reach::{is_relayed, relay_of};

/// Wait before the first redial; doubles with each failure.
const FIRST_WAIT: Duration = Duration::from_millis(250);
/// A connection that lasted this long counts as a success. One that the other end closes at once,
/// because it is full or has banned this peer, does not.
const STABLE: Duration = Duration::from_secs(10);
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// A peer that just disconnected may be back at any time. Until a number of consecutive dials have
/// failed, the wait stays below this for each absent peer.
const RECENT_WAIT: Duration = Duration::from_secs(5);
const RECENT: u32 = 64;
/// The number of addresses remembered per peer. The oldest is evicted first.
pub(crate) const ADDRESSES: usize = 16;
/// A relay may not know yet that a peer is back. It is asked again at this interval while other
/// addresses are being dialled, which takes long if they are dead.
const ASK_RELAYS: Duration = Duration::from_secs(2);
/// The peer with the larger key dials this much later, so that two peers that keep each other
/// rarely dial at once.
const COURTESY: Duration = Duration::from_millis(300);

#[derive(Debug)]
struct Kept {
    /// Its possible addresses, the most recently learned first.
    addresses: Vec<Multiaddr>,
    /// Those of them that no dial has tried yet.
    untried: Vec<Multiaddr>,
    /// Dials in progress.
    dials: u32,
    failures: u32,
    /// When to dial next; nothing while a connection is up, or a dial has tried all addresses and no relay can be asked.
    due: Option<Duration>,
    /// When the connection came up.
    since: Duration,
}

/// The peers this one keeps connections with, and the connections it has.
#[derive(Debug)]
pub(crate) struct Book {
    own: PeerKey,
    grace: Duration,
    kept: BTreeMap<PeerKey, Kept>,
    links: BTreeMap<PeerKey, Vec<Link>>,
    /// Duplicates to close, and when.
    closing: BTreeMap<ConnectionId, (PeerKey, Duration)>,
}

impl Book {
    pub(crate) fn new(own: PeerKey, grace: Duration) -> Book {
        Book { own, grace, kept: BTreeMap::new(), links: BTreeMap::new(), closing: BTreeMap::new() }
    }

    /// Keeps a connection to `peer` from now on, unless `limit` peers are kept already. The addresses
    /// are added to the known ones, since their source cannot know which of those are still valid.
    pub(crate) fn keep(&mut self, peer: PeerKey, addresses: Vec<Multiaddr>, limit: usize, now: Duration) {
        if peer == self.own || self.kept.len() >= limit && !self.kept.contains_key(&peer) {
            return;
        }
        let connected = self.links.contains_key(&peer);
        let wait = self.courtesy(&peer);
        let kept = self.kept.entry(peer).or_insert(Kept {
            addresses: Vec::new(),
            untried: Vec::new(),
            dials: 0,
            failures: 0,
            due: (!connected).then_some(now + wait),
            since: now,
        });
        let mut all = Vec::new();
        for address in addresses.into_iter().map(without_peer) {
            if !kept.addresses.contains(&address) && !all.contains(&address) {
                kept.untried.push(address.clone());
            }
            all.push(address);
        }
        all.append(&mut kept.addresses);
        for address in all {
            if kept.addresses.len() < ADDRESSES && !kept.addresses.contains(&address) {
                kept.addresses.push(address);
            }
        }
        kept.untried.retain(|address| kept.addresses.contains(address));
        if !kept.untried.is_empty() && !connected {
            // New addresses deserve an attempt at once: one in progress may wait long for the old ones.
            kept.failures = 0;
            kept.due = Some(kept.due.map_or(now + wait, |due| due.min(now + wait)));
        }
    }

    /// A different peer answers at this address, so it is dropped unless it is the only one.
    pub(crate) fn misled(&mut self, peer: &PeerKey, address: &Multiaddr) {
        let address = without_peer(address.clone());
        if let Some(kept) = self.kept.get_mut(peer).filter(|kept| kept.addresses.len() > 1) {
            kept.addresses.retain(|known| *known != address);
            kept.failures = 0;
        }
    }

    /// No longer dials `peer`; an existing connection stays until it is idle.
    pub(crate) fn forget(&mut self, peer: &PeerKey) {
        self.kept.remove(peer);
    }

    /// Whether connections with `peer` are kept.
    pub(crate) fn keeps(&self, peer: &PeerKey) -> bool {
        self.kept.contains_key(peer)
    }

    fn courtesy(&self, peer: &PeerKey) -> Duration {
        if self.own > *peer { COURTESY } else { Duration::ZERO }
    }

    /// Peers to dial now. Each must be answered by `opened` or `dial_failed`.
    pub(crate) fn take_due(&mut self, now: Duration) -> Vec<(PeerKey, Vec<Multiaddr>)> {
        let links = &self.links;
        let can_ask = |address: &&Multiaddr| {
            relay_of(address).and_then(|relay| key_of(&relay)).is_some_and(|relay| links.contains_key(&relay))
        };
        let due = self.kept.iter_mut().filter(|(_, kept)| kept.due.is_some_and(|due| due <= now));
        due.map(|(peer, kept)| {
            let mut beside = std::mem::take(&mut kept.untried);
            let relayed: Vec<Multiaddr> = kept.addresses.iter().filter(can_ask).cloned().collect();
            kept.due = (!relayed.is_empty()).then_some(now + ASK_RELAYS);
            beside
                .extend(relayed.into_iter().filter(|address| !beside.contains(address)).collect::<Vec<_>>());
            // What a dial in progress has tried is left to it.
            let mut addresses = if kept.dials > 0 { beside } else { kept.addresses.clone() };
            // All addresses of a connected relay lead to the same request, and each would count against its limits.
            let mut asked = BTreeSet::new();
            addresses.retain(|address| !can_ask(&address) || asked.insert(relay_of(address)));
            kept.dials += 1;
            (*peer, addresses)
        })
        .collect()
    }

    /// A dial of `peer` failed.
    pub(crate) fn dial_failed(&mut self, peer: &PeerKey, now: Duration) {
        let Some(kept) = self.kept.get_mut(peer) else { return };
        kept.dials = kept.dials.saturating_sub(1);
        if kept.dials == 0 && kept.untried.is_empty() && !self.links.contains_key(peer) {
            self.back_off(peer, now);
        }
    }

    fn back_off(&mut self, peer: &PeerKey, now: Duration) {
        let wait = self.courtesy(peer);
        let away = self.kept.keys().filter(|peer| !self.links.contains_key(peer)).count() as u32;
        if let Some(kept) = self.kept.get_mut(peer) {
            let recent = RECENT_WAIT.saturating_mul(away).min(LONGEST_WAIT);
            let longest = if kept.failures < RECENT { recent } else { LONGEST_WAIT };
            let backoff = FIRST_WAIT.saturating_mul(1 << kept.failures.min(16)).min(longest);
            kept.failures = kept.failures.saturating_add(1);
            kept.due = Some(now + backoff + wait);
        }
    }

    /// This machine's network changed, so unreachable peers may be reachable now.
    pub(crate) fn hurry(&mut self, now: Duration) {
        for kept in self.kept.values_mut().filter(|kept| kept.due.is_some()) {
            kept.failures = 0;
            kept.due = Some(now);
        }
    }

    /// A connection is up.
    pub(crate) fn opened(&mut self, peer: PeerKey, link: Link, now: Duration) {
        if let Some(kept) = self.kept.get_mut(&peer) {
            kept.due = None;
            kept.dials = kept.dials.saturating_sub(u32::from(link.dialled));
            if !self.links.contains_key(&peer) {
                kept.since = now;
            }
        }
        let links = self.links.entry(peer).or_default();
        links.push(link);
        let winner = self.winner(&peer);
        let links = self.links.get(&peer).into_iter().flatten();
        for loser in links.filter(|link| link.dialled && Some(link.id) != winner) {
            self.closing.entry(loser.id).or_insert((peer, now + self.grace));
        }
    }

    /// Whether there are connections with a peer, all of them through relays.
    pub(crate) fn is_relayed(&self, peer: &PeerKey) -> bool {
        self.links.get(peer).is_some_and(|links| links.iter().all(|link| link.relayed))
    }

    /// The kept peers that are connected only through relays, with their direct addresses.
    pub(crate) fn relayed(&self) -> Vec<(PeerKey, Vec<Multiaddr>)> {
        let direct =
            |kept: &Kept| kept.addresses.iter().filter(|address| !is_relayed(address)).cloned().collect();
        let relayed = self.kept.iter().filter(|(peer, _)| self.is_relayed(peer));
        relayed.map(|(peer, kept)| (*peer, direct(kept))).collect()
    }

    /// Which of a peer's connections to keep. Only the side that dialled a connection closes it, so a
    /// live one is never closed in favour of one that the other end has already lost.
    pub(crate) fn winner(&self, peer: &PeerKey) -> Option<ConnectionId> {
        best(self.own, *peer, self.links.get(peer)?)
    }

    /// A connection is gone.
    pub(crate) fn closed(&mut self, peer: PeerKey, id: ConnectionId, now: Duration) {
        self.closing.remove(&id);
        let Some(links) = self.links.get_mut(&peer) else { return };
        links.retain(|link| link.id != id);
        if !links.is_empty() {
            return;
        }
        self.links.remove(&peer);
        if let Some(kept) = self.kept.get_mut(&peer)
            && now.saturating_sub(kept.since) >= STABLE
        {
            kept.failures = 0;
        }
        self.back_off(&peer, now);
    }

    /// Duplicates whose grace is over. The best connection of a peer is never among them.
    pub(crate) fn take_closing(&mut self, now: Duration) -> Vec<ConnectionId> {
        let over = |(_, (_, at)): &(&ConnectionId, &(PeerKey, Duration))| *at <= now;
        let due: Vec<(ConnectionId, PeerKey)> =
            self.closing.iter().filter(over).map(|(id, (peer, _))| (*id, *peer)).collect();
        due.iter().for_each(|(id, _)| {
            self.closing.remove(id);
        });
        due.into_iter().filter(|(id, peer)| self.winner(peer) != Some(*id)).map(|(id, _)| id).collect()
    }

    /// When `take_due` or `take_closing` next have something.
    pub(crate) fn next_due(&self) -> Option<Duration> {
        let dials = self.kept.values().filter_map(|kept| kept.due);
        dials.chain(self.closing.values().map(|(_, at)| *at)).min()
    }
}

/// An address without the key at its end: it is the same place with and without.
fn without_peer(mut address: Multiaddr) -> Multiaddr {
    if matches!(address.iter().last(), Some(Protocol::P2p(_))) {
        address.pop();
    }
    address
}
