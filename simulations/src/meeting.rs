//! Simulates connection setup and failure detection between peers.

use driftless_protocol::session::event::Input;

use crate::happening::Scheduled;
use crate::network::Network;
use crate::peer::Peer;
use crate::world::{Violation, World};

impl World {
    /// Schedules the connection changes around `peer`. Peers that it reaches or closed a connection to
    /// notice soon; the others notice after the detection time.
    pub(crate) fn look_around(&mut self, peer: usize) {
        for other in self.topology.neighbours(peer) {
            let notified = self.reach(peer, other) || self.peers[peer].ending().is_some();
            let wait = if notified { self.network.latency(peer, other) } else { self.detection };
            self.schedule(self.now + wait, Scheduled::Link { a: peer, b: other });
        }
    }

    pub(crate) fn all_look_around(&mut self) {
        (0..self.peers.len()).for_each(|peer| self.look_around(peer));
    }

    fn reach(&self, a: usize, b: usize) -> bool {
        reach(&self.peers, &self.network, a, b)
    }

    /// Opens or closes the connection between two peers.
    pub(crate) fn link(&mut self, a: usize, b: usize) -> Result<(), Violation> {
        let (peers, network) = (&self.peers, &self.network);
        for (a, b) in self.topology.update(a, b, |a, b| reach(peers, network, a, b)) {
            self.schedule(self.now + self.network.latency(b, a), Scheduled::Link { a, b });
        }
        self.meet(a, b)?;
        self.meet(b, a)
    }

    /// Notifies `who` if its connection to `whom` has changed.
    fn meet(&mut self, who: usize, whom: usize) -> Result<(), Violation> {
        if !self.peers[who].is_up() {
            return Ok(());
        }
        let is_connected = self.reach(who, whom) && self.topology.admits(who, whom);
        let now = is_connected.then(|| self.peers[whom].life);
        let before = self.peers[who].met.get(&whom).copied();
        let key = self.peers[whom].key;
        match now {
            Some(life) => self.peers[who].met.insert(whom, life),
            None => self.peers[who].met.remove(&whom),
        };
        if now.is_some() && now != before {
            self.wire.connected();
        }
        match (before, now) {
            (None, Some(_)) => self.input(who, Input::Connected(key)),
            (Some(_), None) => self.input(who, Input::Disconnected(key)),
            (Some(before), Some(now)) if before != now => self.input(who, Input::Restarted(key)),
            _ => Ok(()),
        }
    }
}

fn reach(peers: &[Peer], network: &Network, a: usize, b: usize) -> bool {
    peers[a].is_up() && peers[b].is_up() && network.joins(a, b)
}
