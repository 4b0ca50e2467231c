//! The discrete-event simulation: N sessions on one thread in virtual time, with their network, disks
//! and engines.
//!
//! The event queue is ordered by time, then by insertion, and nothing else decides what comes next.
//! [`World::run_until`] drives it, and a violated invariant ends it with a [`Violation`]. This file has
//! the loop, `effects.rs` applies the sessions' outputs, and `faults.rs` injects faults.

mod dispatch;
mod recovery;
mod usage;
mod validation;

pub(crate) use dispatch::read;
pub(crate) use validation::{LossSource, Validation, Validator};

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{CertifiedBlock, Change, Height, Slot};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::agreed::state::State;
use driftless_protocol::agreed::transition::Computed;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::basics::verified;
use driftless_protocol::session::contribute::worker::Evaluation;
use driftless_protocol::session::event::{Command, Input};
use driftless_protocol::session::message::Message;

use crate::checkers::{Broken, Checkers, Promise, Stalls};
use crate::engine::{CostModel, EngineKind, Nominal};
use crate::faults::Fault;
use crate::gossip::Gossip;
use crate::happening::Scheduled;
use crate::network::{Network, Reach};
use crate::overdue::progress_parameters;
use crate::own_code::OwnCode;
use crate::peer::{Peer, SetupError};
use crate::random::Random;
use crate::setup::Setup;
use crate::stalled::usual_delay;
use crate::topology::Topology;
use crate::transfers::Transfers;
use crate::updates::Updates;
use crate::wire::WireOverhead;

/// Messages that wait for a driver, as in `node`: more are lost.
const NET: usize = 1024;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}, {:.6} s, peer {peer}, height {height}: {what} ({promise})", .time.0 as f64 / 1e6)]
pub struct Violation {
    /// The simulation's seed, which reproduces the violation with the same setup.
    pub seed: u64,
    /// When.
    pub time: Time,
    /// The index of the peer.
    pub peer: usize,
    /// That peer's height.
    pub height: u64,
    /// The invariant.
    pub promise: Promise,
    /// What is wrong.
    pub what: String,
}

/// A height, from 1 on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decided {
    /// When the first peer wrote its block down.
    pub at: Time,
    /// The slots that it closed, with the peers that were counted.
    pub closed: Vec<(Slot, Vec<usize>)>,
    /// Tokens counted up to it.
    pub tokens: u64,
    /// Bytes that all peers sent up to that moment.
    pub sent: u64,
}

/// A simulated session with all its peers.
pub struct World {
    pub(crate) seed: u64,
    pub(crate) now: Time,
    pub(crate) charter: Arc<Charter>,
    pub(crate) genesis: State,
    pub(crate) peers: Vec<Peer>,
    index: BTreeMap<PeerKey, usize>,
    pub(crate) topology: Topology,
    pub(crate) gossip: Gossip,
    pub(crate) network: Network,
    pub(crate) transfers: Transfers,
    updates: Updates,
    pub(crate) own: OwnCode,
    pub(crate) wire: WireOverhead,
    /// After this long peers notice that they do not reach each other any more.
    pub(crate) detection: Span,
    /// Lengths of blobs, if the model is a nominal one.
    pub(crate) nominal: Option<Nominal>,
    pub(crate) decided: Vec<Decided>,
    /// Each change of the factor by which the first training peer multiplies its learning rates.
    pub(crate) rate_factors: Vec<(Time, f32)>,
    /// Certified blocks as the disks share them.
    blocks: BTreeMap<Height, Vec<Arc<CertifiedBlock>>>,
    /// The heights to which a rollback is scheduled, with their states once they are certified.
    rollback_states: BTreeMap<Height, Option<(CertifiedBlock, State)>>,
    /// The latest candidate states by the names of their jobs.
    pub(crate) candidates: VecDeque<(Hash, Computed)>,
    /// Validation losses by the digests of what was evaluated.
    evaluated: BTreeMap<Vec<Hash>, Evaluation>,
    pub(crate) checkers: Checkers,
    pub(crate) random: Random,
    pub(crate) steps: Random,
    /// The usual time of an encoding, if peers train meanwhile even without `real-costs`.
    pub(crate) encoding: Option<Span>,
    queue: BTreeMap<(Time, u64), Scheduled>,
    next: u64,
    trace: blake3::Hasher,
    happened: u64,
}

impl World {
    /// A simulation at its start.
    ///
    /// # Errors
    /// The session's configuration is invalid.
    pub fn new(mut setup: Setup) -> Result<World, SetupError> {
        verified::cache_on_this_thread();
        let refused = |error: &dyn std::fmt::Display| SetupError(error.to_string());
        let manifest = setup.sealed_manifest();
        let charter = Charter::new(manifest).map_err(|error| refused(&error))?;
        let genesis = setup.genesis(&charter).map_err(|error| refused(&error))?;
        let nominal = setup.peers.iter().find_map(|peer| match &peer.engine {
            EngineKind::Cost(CostModel { parameters, .. }) => Some(Nominal::new(*parameters, &charter)),
            _ => None,
        });
        let link = charter.manifest.slowest_link;
        // Sessions know the stand-in's lengths.
        let slowest_link = nominal.as_ref().map_or(link, |nominal| nominal.rate(link));
        let manifest = Manifest { genesis: genesis.digest(), slowest_link, ..charter.manifest };
        let mut charter = Charter::new(manifest).map_err(|error| refused(&error))?;
        let own = OwnCode::new(&setup, &mut charter).map_err(SetupError)?;
        let charter = Arc::new(nominal.iter().fold(charter, |charter, nominal| nominal.paced(charter)));
        if setup.peers.iter().any(|peer| peer.seat && peer.reach != Reach::Dialable) {
            return Err(SetupError(
                "every voter must be dialable, because voters have to reach each other".into(),
            ));
        }
        let reach = setup.peers.iter().map(|peer| peer.reach).collect();
        let mut network = Network::new(setup.seed, reach, setup.link);
        setup.special.iter().for_each(|(from, to, link)| network.set(*from, *to, *link));
        let terms = progress_parameters(&setup, &charter, nominal.as_ref());
        let stalls = Stalls::new(usual_delay(&setup, &charter, nominal.as_ref()));
        let updates = Updates::new(&setup)?;
        let access = setup.peers.iter().map(|peer| peer.access).collect();
        let signers = setup.signers();
        if let Some(issuer) = signers.iter().find(|signer| charter.token_issuer() == Some(signer.key())) {
            let ticket = Ticket::issue(issuer, charter.session, 0);
            for peer in &mut setup.peers {
                peer.options.ticket.get_or_insert_with(|| ticket.clone());
            }
        }
        let liars = setup.peers.iter().zip(&signers).filter(|(peer, _)| peer.lie.is_some());
        let liars = liars.map(|(_, signer)| signer.key()).collect();
        let seats: Vec<bool> = setup.peers.iter().map(|peer| peer.seat).collect();
        let followers: Vec<bool> =
            setup.peers.iter().map(|peer| !peer.seat && !peer.options.contribute).collect();
        let index = signers.iter().enumerate().map(|(index, signer)| (signer.key(), index)).collect();
        let peers = signers.into_iter().zip(setup.peers);
        let mut world = World {
            seed: setup.seed,
            now: Time(0),
            // The checkers get a charter with an empty cache, so that they recompute everything.
            checkers: Checkers::new(Arc::new((*charter).clone()), genesis.clone(), liars, terms, stalls),
            charter,
            genesis,
            peers: peers.map(|(signer, peer)| Peer::new(peer, signer)).collect(),
            index,
            topology: Topology::new(setup.seed, &seats, &followers),
            gossip: Gossip::default(),
            network,
            transfers: Transfers::new(access),
            updates,
            own,
            wire: WireOverhead::default(),
            detection: setup.detection,
            nominal,
            decided: Vec::new(),
            rate_factors: Vec::new(),
            blocks: BTreeMap::new(),
            rollback_states: BTreeMap::new(),
            candidates: VecDeque::new(),
            evaluated: BTreeMap::new(),
            random: Random::new(setup.seed, "world"),
            steps: Random::new(setup.seed, "steps"),
            encoding: None,
            queue: BTreeMap::new(),
            next: 0,
            trace: blake3::Hasher::new(),
            happened: 0,
        };
        for peer in 0..world.peers.len() {
            world.schedule(world.peers[peer].setup.start, Scheduled::Start(peer));
        }
        for (at, fault) in setup.faults {
            world.inject(at, fault);
        }
        Ok(world)
    }

    /// Runs until `done`, until no events are left, or until `end`. Returns whether `done` came true.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn run_until(&mut self, end: Time, mut done: impl FnMut(&World) -> bool) -> Result<bool, Violation> {
        while !done(self) {
            match self.queue.first_key_value() {
                Some(((at, _), _)) if *at <= end => self.step()?,
                _ => {
                    self.now = self.now.max(end);
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Handles the next event, if there is one.
    fn step(&mut self) -> Result<(), Violation> {
        let Some(((at, _), happening)) = self.queue.pop_first() else { return Ok(()) };
        self.now = at;
        self.happened += 1;
        if at > self.checkers.progress.due() {
            self.look_at_progress()?;
        }
        let (kind, subject, bytes) = happening.trace();
        let mut head = [0; 17];
        head[..8].copy_from_slice(&at.0.to_le_bytes());
        head[8] = kind;
        head[9..].copy_from_slice(&(subject as u64).to_le_bytes());
        self.trace.update(&head);
        self.trace.update(&bytes);
        self.happen(happening)
    }

    /// The peer of this key.
    pub(crate) fn index(&self, key: &PeerKey) -> Option<usize> {
        self.index.get(key).copied()
    }

    /// What a blob of this length would have in the nominal model, or with an own compressor.
    pub(crate) fn nominal_length(&self, root: &Hash, length: u64) -> u64 {
        let length = self.own.length_of(root).unwrap_or(length);
        self.nominal.as_ref().map_or(length, |nominal| nominal.length_of(root, length))
    }

    /// The one copy of a certified block that all disks share.
    pub(crate) fn shared(&mut self, certified: CertifiedBlock) -> Arc<CertifiedBlock> {
        let copies = self.blocks.entry(certified.block.height).or_default();
        if let Some(copy) = copies.iter().find(|copy| ***copy == certified) {
            return copy.clone();
        }
        copies.push(Arc::new(certified));
        copies[copies.len() - 1].clone()
    }

    pub(crate) fn schedule(&mut self, at: Time, happening: Scheduled) {
        self.queue.insert((at.max(self.now), self.next), happening);
        self.next += 1;
    }

    pub(crate) fn violation(&self, peer: usize, broken: Broken) -> Violation {
        let Broken { promise, what } = broken;
        let height = self.peers[peer].session.as_ref().map_or(0, |session| session.state().control.height);
        Violation { seed: self.seed, time: self.now, peer, height, promise, what }
    }

    /// Schedules a user command for a peer. If the peer is off then, it gets the command when it starts.
    pub fn command(&mut self, at: Time, peer: usize, command: Command) {
        self.schedule(at, Scheduled::UserCommand { peer, command });
    }

    /// Gives a peer that is up an input of its driver at a moment.
    pub fn feed(&mut self, at: Time, peer: usize, input: Input) {
        let (life, input) = (self.peers[peer].life, Box::new(input));
        self.schedule(at, Scheduled::Input { peer, life, input });
    }

    /// Gives a peer that is up a site's minimum of rows for an update, until it restarts.
    pub fn require_samples(&mut self, peer: usize, samples: u64) {
        self.peers[peer].session.iter_mut().for_each(|session| session.require_samples(samples));
    }

    /// Switches a peer on again that was stopped.
    pub fn switch_on(&mut self, at: Time, peer: usize) {
        self.peers[peer].reopen();
        self.schedule(at, Scheduled::Start(peer));
    }

    /// Schedules the delivery of an arbitrary message.
    pub fn say(&mut self, at: Time, from: usize, to: usize, message: &Message) {
        let bytes = message.to_bytes().into();
        self.schedule(at, Scheduled::Deliver { from, to, bytes, reply: false });
    }

    /// Schedules a fault.
    pub fn inject(&mut self, at: Time, fault: Fault) {
        if let Fault::Change(Change::Rollback(rollback)) = fault {
            self.rollback_states.entry(rollback.height).or_default();
        }
        self.schedule(at, Scheduled::Fault(fault));
    }

    /// The present moment.
    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    /// All heights, in order.
    #[must_use]
    pub fn decided(&self) -> &[Decided] {
        &self.decided
    }

    /// The session's charter.
    #[must_use]
    pub fn charter(&self) -> &Charter {
        &self.charter
    }

    /// The peers.
    #[must_use]
    pub fn peers(&self) -> &[Peer] {
        &self.peers
    }

    /// Whether no running peer has the last block, so that a peer that lacks it cannot get it.
    #[must_use]
    pub fn is_over(&self) -> bool {
        let last = self.certified().control.height;
        let has_it =
            |peer: &Peer| peer.session().is_some_and(|session| session.state().control.height == last);
        !self.peers.iter().any(has_it)
    }

    /// The links, to change them.
    pub fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    /// The fold of everything certified so far.
    #[must_use]
    pub fn certified(&self) -> &State {
        self.checkers.certified()
    }

    /// A hash of all events, which is equal exactly for equal runs.
    #[must_use]
    pub fn trace(&self) -> Hash {
        self.trace.finalize().into()
    }

    /// The longest wait for a height, in thousandths of the bound that held for it.
    #[must_use]
    pub fn slowest_height(&self) -> u64 {
        self.checkers.progress.fullest()
    }

    /// The number of events so far.
    #[must_use]
    pub fn happened(&self) -> u64 {
        self.happened
    }
}
