//! Detects which process of a peer is at the other end of a connection.
//!
//! A killed process does not close its connections. They look alive until they time out, while its
//! replacement is already connected, so messages may go to the dead one. Every process therefore adds a
//! random instance id to its identify message. If a peer's connections have different ids, only those of
//! the newest process are used.
//!
//! A process that comes back after it was replaced was not killed: two processes run with one key, from
//! copies of a folder. If each closed the other's connections, neither would stay connected long enough
//! to learn of the other, so they take turns.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use libp2p::swarm::ConnectionId;
use rand::TryRng;
use rand::rngs::SysRng;

/// `agent` with a random instance id appended.
pub(crate) fn with_instance(agent: &str) -> String {
    let mut word = [0; 8];
    match SysRng.try_fill_bytes(&mut word) {
        Ok(()) => format!("{agent} {}", data_encoding::HEXLOWER.encode(&word)),
        // Then a restart is noticed when the old connections time out.
        Err(_) => agent.to_owned(),
    }
}

/// How long one of two processes with the same key stays before the other may take its place.
const TURN: Duration = Duration::from_secs(15);
/// A process that has not come back for this long is gone.
const GONE: Duration = Duration::from_secs(60);
/// Processes of one peer that may come back, at most.
const REPLACED: usize = 4;

/// What an introduction means for a peer's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Introduced {
    /// They all lead to one process.
    Alone,
    /// Some lead to a process that has been replaced.
    Replaced,
    /// This one leads to a process that has to wait for its turn.
    TooEarly,
}

/// Which process's turn it is, if a peer's processes have replaced each other.
#[derive(Debug)]
struct Turn {
    present: String,
    since: Instant,
    replaced: Vec<String>,
}

impl Turn {
    fn pass_to(&mut self, agent: &str, now: Instant) {
        let last = std::mem::replace(&mut self.present, agent.to_owned());
        self.replaced.retain(|replaced| replaced != agent);
        self.replaced.push(last);
        self.replaced.drain(..self.replaced.len().saturating_sub(REPLACED));
        self.since = now;
    }
}

/// A connection as it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Opened {
    pub(crate) peer: PeerKey,
    pub(crate) address: Multiaddr,
    pub(crate) dialled: bool,
    pub(crate) at: Instant,
}

#[derive(Debug)]
struct Connection {
    opened: Opened,
    agent: Option<String>,
    /// Its process is gone: it is being closed.
    stale: bool,
}

/// All connections, and who introduced itself on them.
#[derive(Debug, Default)]
pub(crate) struct Instances {
    connections: BTreeMap<ConnectionId, Connection>,
    turns: BTreeMap<PeerKey, Turn>,
}

impl Instances {
    /// A connection is up.
    pub(crate) fn opened(&mut self, id: ConnectionId, opened: Opened) {
        self.connections.insert(id, Connection { opened, agent: None, stale: false });
    }

    /// A connection as it was opened.
    pub(crate) fn get(&self, id: ConnectionId) -> Option<&Opened> {
        self.connections.get(&id).map(|connection| &connection.opened)
    }

    /// The other end introduced itself. The process whose connection was opened last is the present one; introductions may
    /// come in any order.
    pub(crate) fn introduced(&mut self, id: ConnectionId, agent: &str, now: Instant) -> Introduced {
        let Some(connection) = self.connections.get_mut(&id) else { return Introduced::Alone };
        let peer = connection.opened.peer;
        self.turns.retain(|_, turn| now.saturating_duration_since(turn.since) < GONE);
        if let Some(turn) = self.turns.get_mut(&peer)
            && turn.replaced.iter().any(|replaced| replaced == agent)
        {
            if now.saturating_duration_since(turn.since) < TURN {
                return Introduced::TooEarly;
            }
            turn.pass_to(agent, now);
        }
        connection.agent = Some(agent.to_owned());
        let of_peer = |other: &&mut Connection| other.opened.peer == peer && other.agent.is_some();
        let latest = self.connections.values_mut().filter(of_peer).max_by_key(|other| other.opened.at);
        let Some(present) = latest.and_then(|latest| latest.agent.clone()) else { return Introduced::Alone };
        let mut last = None;
        for other in self.connections.values_mut() {
            let known = other.agent.as_ref().filter(|_| other.opened.peer == peer && !other.stale);
            if let Some(agent) = known.filter(|agent| **agent != present) {
                last = Some(agent.clone());
                other.stale = true;
            }
        }
        let Some(last) = last else { return Introduced::Alone };
        let turn = Turn { present: last, since: now, replaced: Vec::new() };
        let turn = self.turns.entry(peer).or_insert(turn);
        if turn.present != present {
            turn.pass_to(&present, now);
        }
        Introduced::Replaced
    }

    /// A connection is gone. If it was the last one with processes of the past and there is one with
    /// the present: that one, best one that introduced itself.
    pub(crate) fn closed(&mut self, id: ConnectionId) -> Option<Opened> {
        let closed = self.connections.remove(&id).filter(|closed| closed.stale)?;
        let left = self.connections.values().filter(|other| other.opened.peer == closed.opened.peer);
        let left: Vec<&Connection> = left.collect();
        if left.iter().any(|other| other.stale) {
            return None;
        }
        left.into_iter()
            .min_by_key(|other| (other.agent.is_none(), other.opened.at))
            .map(|other| other.opened.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> ConnectionId {
        ConnectionId::new_unchecked(number)
    }

    /// Opened this many seconds after the first.
    fn opened(peer: u8, port: u16, first: Instant) -> Opened {
        let address = format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap();
        let at = first + std::time::Duration::from_secs(u64::from(port));
        Opened { peer: PeerKey([peer; 32]), address, dialled: false, at }
    }

    #[test]
    fn only_the_last_introduced_process_of_a_peer_stays() {
        let (mut instances, start) = (Instances::default(), Instant::now());
        for (number, peer) in [(1, 1), (2, 1), (3, 2), (4, 1)] {
            instances.opened(id(number), opened(peer, number as u16, start));
        }
        assert_eq!(instances.introduced(id(1), "a 1", start), Introduced::Alone);
        assert_eq!(instances.introduced(id(2), "a 1", start), Introduced::Alone);
        assert_eq!(instances.introduced(id(3), "a 3", start), Introduced::Alone, "another peer");
        assert_eq!(instances.introduced(id(4), "a 2", start), Introduced::Replaced);
        assert_eq!(instances.closed(id(1)), None);
        assert_eq!(instances.closed(id(2)).unwrap(), opened(1, 4, start));
        assert_eq!(instances.closed(id(4)), None, "an ordinary end");
        assert_eq!(instances.introduced(id(2), "a 1", start), Introduced::Alone, "it is gone");
    }

    #[test]
    fn a_late_introduction_of_an_earlier_process_does_not_make_it_the_present_one() {
        let (mut instances, start) = (Instances::default(), Instant::now());
        for number in [1, 2, 3] {
            instances.opened(id(number), opened(1, number as u16, start));
        }
        assert_eq!(instances.introduced(id(2), "a 2", start), Introduced::Alone);
        assert_eq!(instances.introduced(id(1), "a 1", start), Introduced::Replaced);
        assert_eq!(instances.closed(id(1)).unwrap(), opened(1, 2, start), "the third said nothing yet");
    }

    #[test]
    fn two_processes_with_one_key_take_turns() {
        let (mut instances, start) = (Instances::default(), Instant::now());
        let mut connections = 0;
        let mut comes = |agent: &str, seconds: u64| {
            connections += 1;
            instances.opened(id(connections), opened(1, connections as u16, start));
            let found = instances.introduced(id(connections), agent, start + Duration::from_secs(seconds));
            if found == Introduced::Replaced {
                // All are closed.
                (1..=connections).for_each(|number| drop(instances.closed(id(number))));
            }
            found
        };
        assert_eq!(comes("one", 0), Introduced::Alone);
        assert_eq!(comes("two", 20), Introduced::Replaced);
        assert_eq!(comes("one", 21), Introduced::TooEarly, "though it is the first to be back");
        assert_eq!(comes("two", 22), Introduced::Alone);
        assert_eq!(comes("one", 34), Introduced::TooEarly);
        assert_eq!(comes("one", 35), Introduced::Replaced);
        assert_eq!(comes("two", 36), Introduced::TooEarly);
        assert_eq!(comes("one", 37), Introduced::Alone);
        assert_eq!(comes("three", 38), Introduced::Replaced, "whoever was never replaced was just started");
    }

    #[test]
    fn every_process_has_its_own_instance_id() {
        let (one, other) = (with_instance("driftless/1"), with_instance("driftless/1"));
        assert_ne!(one, other);
        assert!(one.starts_with("driftless/1 ") && one.len() == 28, "{one}");
    }
}
