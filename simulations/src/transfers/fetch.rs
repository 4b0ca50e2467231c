//! Simulates a fetch: chooses the source of a blob, and switches away from a slow one.

use driftless_protocol::agreed::limits::SERVED_DOWNLOADS;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::{Input, least_rate};
use driftless_protocol::{Hash, PeerKey};

use super::{Awaited, Transfer};
use crate::happening::Scheduled;
use crate::world::World;

/// After this long a fetch without any source fails.
const NO_SOURCE: Span = Span::millis(50);
/// After this long `network` first judges a source's rate.
const SPEED_CHECK: Span = Span::seconds(12);
/// For this long `network` lets a push continue when the same blob is fetched.
const GRACE: Span = Span::seconds(3);

impl World {
    /// Fetches a blob from one of its sources, unless it is here already.
    pub(crate) fn fetch(&mut self, peer: usize, root: Hash, length: u64, sources: &[PeerKey]) {
        let life = self.peers[peer].life;
        if self.peers[peer].disk.handle(&root).is_some() {
            let input = Input::BlobStored(root);
            return self.schedule(self.now, Scheduled::Input { peer, life, input: Box::new(input) });
        }
        if self.transfers.coming.contains(&(peer, life, root)) {
            let awaited = Awaited { length, sources: sources.to_vec() };
            self.transfers.awaited.insert((peer, life, root), awaited);
            if self.slow_transfer(peer, root).is_some_and(|transfer| transfer.push.is_some()) {
                let sources = sources.to_vec();
                self.schedule(self.now + GRACE, Scheduled::Slow { peer, life, root, length, sources });
            }
            return;
        }
        let Some(from) = self.source(peer, &root, sources) else {
            let input = Input::BlobFailed(root);
            return self
                .schedule(self.now + NO_SOURCE, Scheduled::Input { peer, life, input: Box::new(input) });
        };
        self.transfer(
            Transfer { from, to: peer, life, root, push: None },
            self.nominal_length(&root, length),
        );
        if self.is_slow(from)
            && sources.iter().filter_map(|key| self.index(key)).any(|other| !self.is_slow(other))
        {
            self.schedule(
                self.now + SPEED_CHECK,
                Scheduled::Slow { peer, life, root, length, sources: sources.to_vec() },
            );
        }
    }

    /// Restarts a fetch that waits for a slow link at a faster source, as soon as there is one. `network` does more: it
    /// keeps the data received so far, and also leaves a source that is only slow because it is busy.
    pub(crate) fn leave_slow_source(&mut self, peer: usize, root: Hash, length: u64, sources: Vec<PeerKey>) {
        let Some(Transfer { from, life, push, .. }) = self.slow_transfer(peer, root) else { return };
        let is_fast = |key: &PeerKey| self.holder(peer, key, &root).is_some_and(|from| !self.is_slow(from));
        let faster: Vec<PeerKey> = sources.iter().copied().filter(is_fast).collect();
        if faster.is_empty() {
            return self
                .schedule(self.now + SPEED_CHECK, Scheduled::Slow { peer, life, root, length, sources });
        }
        self.transfers.awaited.remove(&(peer, life, root));
        self.stop(push.map_or(peer, |_| from), |transfer| (transfer.to, transfer.root) == (peer, root));
        if let Some(push) = push {
            self.schedule(self.now, Scheduled::Pushed { push, to: peer, late: false });
        }
        self.fetch(peer, root, length, &faster);
    }

    /// The fetch or the push that brings a blob to `peer`, if its sender has a slow link.
    fn slow_transfer(&self, peer: usize, root: Hash) -> Option<Transfer> {
        let owners = (0..self.peers.len()).filter(|owner| *owner == peer || self.is_slow(*owner));
        let mut transfers =
            owners.flat_map(|owner| self.transfers.flows.of(owner)).map(|carried| carried.transfer);
        transfers.find(|transfer| (transfer.to, transfer.root) == (peer, root) && self.is_slow(transfer.from))
    }

    /// The first source that has the blob and is not busy. If all are busy, `network` asks again and again;
    /// here the fetch joins the shortest queue.
    fn source(&self, peer: usize, root: &Hash, sources: &[PeerKey]) -> Option<usize> {
        let downloads = |from: &usize| self.transfers.flows.downloads_from(*from);
        let holders = || sources.iter().filter_map(|key| self.holder(peer, key, root));
        holders().find(|from| downloads(from) < SERVED_DOWNLOADS).or_else(|| holders().min_by_key(downloads))
    }

    /// The peer of this key, if it can give the blob to `peer`.
    fn holder(&self, peer: usize, key: &PeerKey, root: &Hash) -> Option<usize> {
        let index = self.index(key)?;
        let met = self.peers[peer].met.contains_key(&index) && self.network.carries(peer, index);
        (met && self.peers[index].disk.handle(root).is_some()).then_some(index)
    }

    fn is_slow(&self, peer: usize) -> bool {
        self.peers[peer]
            .setup
            .access
            .up
            .is_some_and(|up| up < least_rate(self.charter().manifest.slowest_link))
    }
}
