//! Simulates blob transfers over shared access links, and pushes to several peers.

mod fetch;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use driftless_protocol::Hash;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::{Input, patience};
use driftless_protocol::session::{Priorities, Session};

use crate::blobs::Resident;
use crate::checkers::Way;
use crate::flows::{Access, Flows, Route};
use crate::happening::Scheduled;
use crate::world::{Violation, World};

/// One blob on its way to one peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Transfer {
    pub from: usize,
    pub to: usize,
    /// The receiver's restart count when it requested the blob.
    pub life: u32,
    pub root: Hash,
    /// The push that it is a part of; the receiver fetches what is in none.
    pub push: Option<u64>,
}

/// One blob on access links.
#[derive(Debug)]
struct Carried {
    transfer: Transfer,
    began: Time,
    length: u64,
}

/// A fetch that waits for the end of a push of the same blob: a peer takes each blob from one other at a time.
#[derive(Debug)]
struct Awaited {
    length: u64,
    sources: Vec<PeerKey>,
}

/// A push to several peers, as in `node`: to a few candidates at a time, until enough hold the blob or
/// none is left. Once one copy exists, the others delay the end of the push only for a while, and then
/// continue in the background.
#[derive(Debug)]
struct Push {
    peer: usize,
    life: u32,
    root: Hash,
    length: u64,
    /// Candidates, best first.
    left: VecDeque<usize>,
    copies: usize,
    /// The timeout for one candidate.
    within: Span,
    held: Vec<usize>,
    running: BTreeSet<usize>,
    began: Time,
    /// One copy is enough from then on; known once there is one.
    patient_until: Option<Time>,
}

/// All transfers of a simulation.
#[derive(Debug)]
pub(crate) struct Transfers {
    flows: Flows<Carried>,
    /// Changes whenever the next end does.
    version: u64,
    pushes: BTreeMap<u64, Push>,
    next_push: u64,
    /// Blobs in flight, by receiver and its restart count.
    coming: BTreeSet<(usize, u32, Hash)>,
    awaited: BTreeMap<(usize, u32, Hash), Awaited>,
    /// By sender: its priorities, with its restart count and its number of inputs when they were read.
    priorities: Vec<Option<((u32, u32), Priorities)>>,
    /// By peer: the highest bandwidth that it has had, which bounds every window of its transfers.
    fastest: Vec<Access>,
    resident: Resident,
}

impl Transfers {
    pub(crate) fn new(access: Vec<Access>) -> Transfers {
        Transfers {
            priorities: vec![None; access.len()],
            fastest: access.clone(),
            flows: Flows::new(access),
            resident: Resident::default(),
            version: 0,
            pushes: BTreeMap::new(),
            next_push: 0,
            coming: BTreeSet::new(),
            awaited: BTreeMap::new(),
        }
    }
}

impl Push {
    /// The next candidate, if one is needed.
    fn next(&mut self) -> Option<(Hash, usize)> {
        let needed = self.running.len() + self.held.len() < self.copies;
        let to = needed.then(|| self.left.pop_front()).flatten()?;
        Some((self.root, to))
    }

    fn is_over(&self, now: Time) -> bool {
        let enough = self.patient_until.is_some_and(|until| now >= until);
        self.running.is_empty() || enough
    }
}

impl World {
    /// A blob of `length` bytes leaves.
    pub(crate) fn transfer(&mut self, transfer: Transfer, length: u64) {
        let Transfer { from, to, life, root, .. } = transfer;
        self.transfers.coming.insert((to, life, root));
        if self.transfers.flows.are_limited(from, to) {
            let turn = self.priority(&transfer);
            let offered = transfer.push.map(|_| self.now);
            let route = Route { from, to, path: self.network.path(from, to), turn, offered };
            let carried = Carried { transfer, began: self.now, length };
            let length = length + self.take_message_bytes(from);
            self.transfers.flows.begin(self.now, route, length, carried);
            self.await_next_end();
        } else {
            let arrival = self.now + self.network.transfer(from, to, length) + self.handshake(&transfer);
            self.arrives(transfer, arrival);
        }
    }

    /// The priority that a sender gives to a transfer. Its priorities change only with an input.
    fn priority(&mut self, &Transfer { from: sender, to, root, push, .. }: &Transfer) -> u64 {
        // As in `node`, members are served first.
        let key = self.peers[to].key;
        let is_joining =
            self.charter.features.planned_link.is_some() && !self.certified().control.has_part(&key);
        if is_joining || self.topology.is_follower_in_overlay(to) {
            return u64::MAX;
        }
        let (peer, known) = (&self.peers[sender], &mut self.transfers.priorities[sender]);
        let version = (peer.life, peer.inputs);
        known.take_if(|(read, _)| *read != version);
        let read = || (version, peer.session().map(Session::priorities).unwrap_or_default());
        let (_, priorities) = known.get_or_insert_with(read);
        if push.is_none() && priorities.is_last(&key) { u64::MAX } else { priorities.of(&root) }
    }

    /// Changes a peer's bandwidth.
    pub(crate) fn set_bandwidth(&mut self, peer: usize, access: Access) {
        let faster = |a: Option<u64>, b: Option<u64>| Some(a?.max(b?));
        let Access { up, down } = self.transfers.fastest[peer];
        self.transfers.fastest[peer] = Access { up: faster(up, access.up), down: faster(down, access.down) };
        self.peers[peer].setup.access = access;
        self.transfers.flows.set_access(self.now, peer, access);
        self.await_next_end();
    }

    /// A push of a peer's begins.
    pub(crate) fn push(
        &mut self,
        peer: usize,
        root: Hash,
        to: &[PeerKey],
        copies: usize,
        within: Span,
    ) -> Result<(), Violation> {
        let life = self.peers[peer].life;
        let length = self.peers[peer].disk.handle(&root).map_or(0, |blob| blob.length as u64);
        let length = self.nominal_length(&root, length);
        let left = to.iter().filter_map(|key| self.index(key)).collect();
        let (held, running, began, patient_until) = (Vec::new(), BTreeSet::new(), self.now, None);
        let push =
            Push { peer, life, root, length, left, copies, within, held, running, began, patient_until };
        self.transfers.next_push += 1;
        let number = self.transfers.next_push;
        self.transfers.pushes.insert(number, push);
        self.advance_push(number)
    }

    /// Begins what a push still needs, or ends it.
    pub(crate) fn advance_push(&mut self, number: u64) -> Result<(), Violation> {
        while let Some((root, to)) = self.transfers.pushes.get_mut(&number).and_then(Push::next) {
            self.push_to(number, root, to);
        }
        if let Some(push) = self.transfers.pushes.get_mut(&number)
            && push.patient_until.is_none()
            && !push.held.is_empty()
        {
            let until = push.began + patience(self.now.since(push.began));
            push.patient_until = Some(until);
            self.schedule(until, Scheduled::Push(number));
        }
        let over = self.transfers.pushes.get(&number).is_some_and(|push| push.is_over(self.now));
        match over.then(|| self.transfers.pushes.remove(&number)).flatten() {
            Some(Push { peer, life, root, held, .. }) if self.lives(peer, life) => {
                let to = held.into_iter().map(|holder| self.peers[holder].key).collect();
                self.input(peer, Input::Pushed { root, to })
            }
            _ => Ok(()),
        }
    }

    /// One candidate's turn.
    fn push_to(&mut self, number: u64, root: Hash, to: usize) {
        let Some(Push { peer, length, within, held, running, .. }) = self.transfers.pushes.get_mut(&number)
        else {
            return;
        };
        let (peer, length, within, life) = (*peer, *length, *within, self.peers[to].life);
        let busy = self.transfers.coming.contains(&(to, life, root));
        if busy || !self.peers[peer].met.contains_key(&to) || !self.network.carries(peer, to) {
            return;
        }
        // If the peer already has the blob, the offer counts as a finished push.
        if self.peers[to].disk.handle(&root).is_some() {
            return held.push(to);
        }
        running.insert(to);
        self.transfer(Transfer { from: peer, to, life, root, push: Some(number) }, length);
        self.schedule(self.now + within, Scheduled::Pushed { push: number, to, late: true });
    }

    /// One part of a push ended, or has taken too long.
    pub(crate) fn pushed(&mut self, number: u64, to: usize, late: bool) -> Result<(), Violation> {
        let Some(push) = self.transfers.pushes.get_mut(&number) else { return Ok(()) };
        if !push.running.remove(&to) {
            return Ok(());
        }
        if self.peers[to].disk.handle(&push.root).is_some() {
            push.held.push(to);
        } else if late {
            let sender = push.peer;
            self.stop(sender, |transfer| transfer.push == Some(number) && transfer.to == to);
        }
        self.advance_push(number)
    }

    /// Transfers over access links may have finished.
    pub(crate) fn flows_end(&mut self, version: u64) -> Result<(), Violation> {
        if version != self.transfers.version {
            return Ok(());
        }
        for (from, to, carried) in self.transfers.flows.take_ended(self.now) {
            self.carried(&carried)?;
            let arrival = self.now + self.network.delay(from, to) + self.handshake(&carried.transfer);
            self.arrives(carried.transfer, arrival);
        }
        self.await_next_end();
        Ok(())
    }

    /// Checks the transfer against both links' bandwidths.
    fn carried(&mut self, carried: &Carried) -> Result<(), Violation> {
        let Carried { transfer: Transfer { from, to, push, .. }, began, length } = *carried;
        if push.is_none() {
            self.checkers.stalls.downloaded(self.now, from, began);
        }
        let (up, down) = (self.transfers.fastest[from].up, self.transfers.fastest[to].down);
        for (peer, way, rate) in [(from, Way::Up, up), (to, Way::Down, down)] {
            if let Some(rate) = rate {
                let carried = self.checkers.caps.carried((peer, way), rate, (began, self.now), length);
                self.capped(peer, carried)?;
            }
        }
        Ok(())
    }

    /// Transfers between peers that do not reach each other any more come to nothing, as both will notice.
    pub(crate) fn cut_flows(&mut self) {
        let (peers, network) = (&self.peers, &self.network);
        let joins = |a: usize, b: usize| peers[a].is_up() && peers[b].is_up() && network.joins(a, b);
        for (_, _, carried) in self.transfers.flows.take_cut(self.now, joins) {
            self.arrives(carried.transfer, self.now + self.detection);
        }
        self.await_next_end();
    }

    /// Cancels a peer's fetches and pushes of these blobs, including those on a link.
    pub(crate) fn give_up(&mut self, peer: usize, roots: &[Hash]) {
        let life = self.peers[peer].life;
        for root in roots {
            self.transfers.awaited.remove(&(peer, life, *root));
        }
        let cut = self.stop(peer, |transfer| roots.contains(&transfer.root));
        for push in cut.iter().filter_map(|transfer| transfer.push) {
            self.transfers.pushes.remove(&push);
        }
    }

    /// Aborts some of a peer's own fetches and pushes over access links.
    fn stop(&mut self, peer: usize, which: impl Fn(&Transfer) -> bool) -> Vec<Transfer> {
        let cut = self.transfers.flows.take_given_up(self.now, peer, |carried| which(&carried.transfer));
        let cut: Vec<Transfer> = cut.into_iter().map(|(_, _, carried)| carried.transfer).collect();
        if !cut.is_empty() {
            self.await_next_end();
        }
        for Transfer { to, life, root, .. } in &cut {
            self.came_to_nothing(*to, *life, *root);
        }
        cut
    }

    /// A blob is not on its way to a peer any more: what waited for that begins.
    fn came_to_nothing(&mut self, to: usize, life: u32, root: Hash) {
        self.transfers.coming.remove(&(to, life, root));
        if let Some(Awaited { length, sources }) = self.transfers.awaited.remove(&(to, life, root))
            && self.lives(to, life)
        {
            self.fetch(to, root, length, &sources);
        }
    }

    fn arrives(&mut self, transfer: Transfer, at: Time) {
        let Transfer { from, to, life, root, push, .. } = transfer;
        self.schedule(at, Scheduled::Arrive { from, to, life, root, fetched: push.is_none() });
        if let Some(push) = push {
            self.schedule(at, Scheduled::Pushed { push, to, late: false });
        }
    }

    pub(crate) fn arrive(
        &mut self,
        from: usize,
        to: usize,
        life: u32,
        root: Hash,
        fetched: bool,
    ) -> Result<(), Violation> {
        if !self.lives(to, life) {
            self.came_to_nothing(to, life, root);
            return Ok(());
        }
        let source = &self.peers[from];
        let there = source.is_up() && self.network.joins(from, to);
        let fits = self.peers[to].full.is_none();
        match source.disk.handle(&root).filter(|_| there && fits) {
            Some(blob) => {
                let length = self.nominal_length(&root, blob.length as u64);
                self.peers[from].traffic.blobs_sent += length;
                self.wire.sent(length);
                self.peers[to].traffic.blobs_received += length;
                *self.peers[to].blobs_from.entry(from).or_default() += length;
                if fetched && self.topology.mesh(to).is_none() {
                    self.peers[to].fetched.push((root, length));
                }
                if self.peers[to].disk.received(&root) {
                    let again = self.checkers.caps.arrived_again(self.now, from, to, root);
                    self.capped(to, again)?;
                }
                self.transfers.resident.add(&blob);
                self.peers[to].disk.store_handle(root, blob);
                self.transfers.coming.remove(&(to, life, root));
                self.transfers.awaited.remove(&(to, life, root));
                self.input(to, Input::BlobStored(root))
            }
            None => {
                self.came_to_nothing(to, life, root);
                if fetched { self.input(to, Input::BlobFailed(root)) } else { Ok(()) }
            }
        }
    }

    fn await_next_end(&mut self) {
        self.transfers.version += 1;
        let version = self.transfers.version;
        if let Some(end) = self.transfers.flows.next_change() {
            self.schedule(end, Scheduled::Flows { version });
        }
    }
}
