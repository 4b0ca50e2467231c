//! The invariant checkers, which run at every step of every simulation. Each invariant has its own file.

mod bounds;
mod branches;
mod caps;
mod clock;
mod contributions;
mod counted_once;
mod fold;
mod influence;
mod innocent;
mod members;
mod one_digest;
mod progress;
mod quorum;
mod seats;
mod secrecy;
mod signed_once;
mod stalls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driftless_protocol::agreed::block::{CertifiedBlock, Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::State;
use driftless_protocol::agreed::transition::Aggregation;
use driftless_protocol::basics::identity::{Domain, Hash, PeerKey, Scope};
use driftless_protocol::basics::time::Time;
use driftless_protocol::session::Session;
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::Message;

use bounds::EVERY;
use branches::Branches;
use clock::Clock;
use influence::{Influence, Step};
use innocent::Innocent;
use members::Members;
use one_digest::OneDigest;
use seats::Seats;

pub(crate) use caps::{Caps, Way, Write};
pub(crate) use counted_once::CountedOnce;
pub(crate) use fold::Fold;
pub(crate) use progress::{Progress, Terms};
pub(crate) use quorum::Quorum;
pub(crate) use secrecy::Secrecy;
pub(crate) use signed_once::SignedOnce;
pub(crate) use stalls::{Closed, Stalls};

/// An invariant that every simulation must satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// At one height there is one certified block, and all peers have its digest.
    OneDigest,
    /// Nothing is counted twice.
    CountedOnce,
    /// No honest key signs two contents for one thing.
    SignedOnce,
    /// The state equals a replay of the chain.
    Fold,
    /// Nothing is certified without a quorum.
    Quorum,
    /// No peer becomes a member without asking, or is removed without a reason.
    Members,
    /// No member takes a seat without qualifying, or loses one without a reason.
    Seats,
    /// Every counted contribution was signed for its slot.
    Contributions,
    /// An honest peer is neither banned nor barred.
    Innocent,
    /// No member has more influence than the manifest allows.
    Influence,
    /// Neither time nor a chain goes back.
    Clock,
    /// No peer sends, receives or writes more than its user allows.
    Caps,
    /// Liveness: after the faults end, the chain grows.
    Progress,
    /// Every map and queue keeps to its bound.
    Bounds,
    /// Peers start, their messages decode, and they do not spin.
    Driver,
}

impl std::fmt::Display for Promise {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Promise::OneDigest => "one digest",
            Promise::CountedOnce => "counted once",
            Promise::SignedOnce => "signed once",
            Promise::Fold => "fold",
            Promise::Quorum => "quorum",
            Promise::Members => "members",
            Promise::Seats => "seats",
            Promise::Contributions => "contributions",
            Promise::Innocent => "innocent",
            Promise::Influence => "influence",
            Promise::Clock => "clock",
            Promise::Caps => "caps",
            Promise::Progress => "progress",
            Promise::Bounds => "bounds",
            Promise::Driver => "driver",
        })
    }
}

/// A violated invariant, with a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Broken {
    /// The invariant.
    pub promise: Promise,
    /// What is wrong.
    pub what: String,
}

impl Promise {
    /// A violation of this invariant.
    pub(crate) fn broken(self, what: String) -> Broken {
        Broken { promise: self, what }
    }
}

/// All checkers of a simulation.
#[derive(Debug)]
pub(crate) struct Checkers {
    charter: Arc<Charter>,
    one_digest: OneDigest,
    counted_once: CountedOnce,
    signed_once: SignedOnce,
    fold: Fold,
    quorum: Quorum,
    members: Members,
    seats: Seats,
    /// The committees, by the first height that each certifies.
    sitting: BTreeMap<Height, Vec<PeerKey>>,
    /// The highest that a reset began.
    generations: u32,
    innocent: Innocent,
    influence: Influence,
    clock: Clock,
    pub(crate) branches: Branches,
    pub(crate) caps: Caps,
    pub(crate) progress: Progress,
    pub(crate) stalls: Stalls,
}

impl Checkers {
    /// Checkers for a session that starts at `genesis` and in which `liars` are Byzantine.
    #[must_use]
    pub(crate) fn new(
        charter: Arc<Charter>,
        genesis: State,
        liars: BTreeSet<PeerKey>,
        terms: Terms,
        stalls: Stalls,
    ) -> Checkers {
        let seats = genesis.control.seats.len();
        let spare = seats - charter.quorum(seats).min(seats);
        let rule = charter.manifest.committee.quorum_rule();
        Checkers {
            charter: charter.clone(),
            one_digest: OneDigest::new(genesis.digest()),
            counted_once: CountedOnce::new(charter.manifest.data.is_private()),
            generations: 0,
            signed_once: SignedOnce::default(),
            quorum: Quorum::new(charter.session, rule),
            members: Members::new(&charter),
            seats: Seats::new(&charter),
            sitting: BTreeMap::from([(1, charter.initial_seats())]),
            influence: Influence::new(charter.clone()),
            clock: Clock::default(),
            branches: Branches::default(),
            caps: Caps::default(),
            progress: Progress::new(terms, spare),
            stalls,
            fold: Fold::new(charter, genesis),
            innocent: Innocent::new(liars),
        }
    }

    /// The certified state.
    #[must_use]
    pub(crate) fn certified(&self) -> &State {
        self.fold.state()
    }

    /// The contributions that the last certified block aggregated.
    pub(crate) fn aggregations(&self) -> &[Aggregation] {
        self.fold.aggregations()
    }

    /// A peer's user copies its folder.
    pub(crate) fn copied(&mut self, key: PeerKey) {
        self.signed_once.copied(key);
    }

    /// A peer comes back with an older copy of its folder, whose last block has this height.
    pub(crate) fn restored(&mut self, key: PeerKey, height: Height) {
        self.innocent.restored(key);
        self.signed_once.restored(key);
        self.progress.returns();
        self.clock.restored(key, height);
        self.branches.forget(key);
        self.branches.may_fork |= self.charter.features.recovery && self.fold.state().control.seats == [key];
        if self.branches.may_fork {
            self.signed_once.forget(key);
        }
    }

    /// Begins again with another branch, whose blocks these are from the first on.
    pub(crate) fn follow_branch(
        &mut self,
        genesis: State,
        chain: &[Arc<CertifiedBlock>],
        read: &mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>,
    ) -> Result<(), Broken> {
        self.branches.has_forked = true;
        self.one_digest = OneDigest::new(genesis.digest());
        self.counted_once = CountedOnce::new(self.charter.manifest.data.is_private());
        (self.members, self.seats) = (Members::new(&self.charter), Seats::new(&self.charter));
        self.sitting.retain(|height, _| *height == 1);
        self.fold = Fold::new(self.charter.clone(), genesis);
        chain.iter().try_for_each(|certified| self.block_persisted(certified, read))
    }

    /// A peer starts.
    ///
    /// # Errors
    /// Its head is below a block that it wrote durably.
    pub(crate) fn begins(&mut self, key: PeerKey, session: &Session) -> Result<(), Broken> {
        let begins = self.clock.begins(key, session.chain_end());
        begins.map_err(|what| Promise::Clock.broken(what))
    }

    /// A peer gets an input.
    ///
    /// # Errors
    /// It already got one at a later time.
    pub(crate) fn told(&mut self, key: PeerKey, now: Time) -> Result<(), Broken> {
        self.clock.told(key, now).map_err(|what| Promise::Clock.broken(what))
    }

    /// A block that a peer wrote is durable.
    pub(crate) fn durable(&mut self, key: PeerKey, height: Height) {
        self.clock.wrote(key, height);
    }

    /// A peer stores a record. `read` finds blobs.
    ///
    /// # Errors
    /// The record violates an invariant.
    pub(crate) fn persisted(
        &mut self,
        by: PeerKey,
        record: &Record,
        read: &mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>,
    ) -> Result<(), Broken> {
        self.innocent.persisted(by, record).map_err(|what| Promise::Innocent.broken(what))?;
        if let Record::Reset(reset) = record {
            self.generations = self.generations.max(reset.content.generation);
            self.branches.may_fork |= self.charter.features.recovery;
        }
        let Record::Block(certified) = record else { return Ok(()) };
        if self.branches.has_checked(&certified.block) {
            return Ok(());
        }
        let height = certified.block.height;
        let result = self.block_persisted(certified, read);
        result.map_err(|broken| broken.promise.broken(format!("block {height}: {}", broken.what)))
    }

    fn block_persisted(
        &mut self,
        certified: &CertifiedBlock,
        read: &mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>,
    ) -> Result<(), Broken> {
        let block = &certified.block;
        self.one_digest.observe_block(block).map_err(|what| Promise::OneDigest.broken(what))?;
        let before = self.fold.state();
        let sitting = self.sitting.range(..=block.height).next_back();
        let seats = match block.reset() {
            Some(reset) => &reset.content.seats,
            None => sitting.map_or(&before.control.seats, |(_, seats)| seats),
        };
        self.quorum.observe(certified, seats).map_err(|what| Promise::Quorum.broken(what))?;
        if block.height == self.fold.height() + 1 {
            self.branches.add(block);
            let seats = self.seats.observe(&before.control, block);
            let seats = seats.map_err(|what| Promise::Seats.broken(what))?;
            self.sitting.insert(block.height + 1, seats);
            let counted = self.counted_once.observe(&before.control, block);
            counted.map_err(|what| Promise::CountedOnce.broken(what))?;
            let signed = contributions::observe(&self.charter, before, block);
            signed.map_err(|what| Promise::Contributions.broken(what))?;
        }
        let before = self.fold.state().control.clone();
        self.fold.observe(certified, read).map_err(|what| Promise::Fold.broken(what))?;
        let after = &self.fold.state().control;
        if after.height > before.height {
            let waited = self.counted_once.waited_with(after);
            waited.map_err(|what| Promise::CountedOnce.broken(what))?;
            let members = self.members.observe(&before, block, after);
            members.map_err(|what| Promise::Members.broken(what))?;
            let step = Step { before: &before, block, after, aggregations: self.fold.aggregations() };
            self.influence.observe(step).map_err(|what| Promise::Influence.broken(what))?;
            Clock::block(&before, after).map_err(|what| Promise::Clock.broken(what))?;
        }
        let is_revoked =
            |key: &PeerKey| after.changes().iter().any(|(_, change)| *change == Change::Ban(*key));
        let convicted: Vec<PeerKey> =
            after.convicted.iter().copied().filter(|key| !is_revoked(key)).collect();
        self.innocent.convicted(&convicted).map_err(|what| Promise::Innocent.broken(what))
    }

    /// A peer reached a new state.
    ///
    /// # Errors
    /// It differs from another peer's at that height, its chain went back, or a collection exceeds its
    /// bound.
    pub(crate) fn state_reached(&mut self, key: PeerKey, session: &Session) -> Result<(), Broken> {
        let state = session.state();
        let broken = |what| Promise::OneDigest.broken(what);
        if !self.branches.has_forked {
            self.one_digest.compare(state.control.height, state.digest()).map_err(broken)?;
        }
        if self.charter.features.recovery {
            let status = session.status();
            self.branches
                .reached(key, (state.control.height, status.head), state.digest())
                .map_err(broken)?;
        }
        let stands = self.clock.stands(key, session.chain_end());
        stands.map_err(|what| Promise::Clock.broken(what))?;
        bounds::observe(session).map_err(|what| Promise::Bounds.broken(what))
    }

    /// A peer has handled this many inputs since it started, and its outputs are not drained yet.
    ///
    /// # Errors
    /// A collection exceeds its bound.
    pub(crate) fn holds(session: &Session, inputs: u32) -> Result<(), Broken> {
        if !inputs.is_multiple_of(EVERY) {
            return Ok(());
        }
        bounds::observe(session).map_err(|what| Promise::Bounds.broken(what))
    }

    /// A peer's engine gets a command while `under_way` are in progress.
    ///
    /// # Errors
    /// The previous command has not finished.
    pub(crate) fn ordered(under_way: u32) -> Result<(), Broken> {
        bounds::ordered(under_way).map_err(|what| Promise::Bounds.broken(what))
    }

    /// A statement's generation is only visible in its signature.
    fn generation_of(&self, message: &Message) -> u32 {
        let session = self.charter.session;
        let holds = |generation: &u32| {
            let scope = Scope { session, generation: *generation };
            match message {
                Message::Vote(vote) => vote.holds(Domain::Vote, scope),
                Message::Propose { proposal, .. } => proposal.holds(Domain::Proposal, scope),
                _ => false,
            }
        };
        (1..=self.generations).find(holds).unwrap_or(0)
    }

    /// A message of a peer's reached another.
    pub(crate) fn heard(&mut self, from: PeerKey, message: &Message) {
        if self.signed_once.listens_to(&from) {
            let generation = self.generation_of(message);
            self.signed_once.heard(from, generation, message);
        }
    }

    /// An honest peer sent a message.
    ///
    /// # Errors
    /// It contradicts one that the peer sent before.
    pub(crate) fn sent(&mut self, by: PeerKey, message: &Message) -> Result<(), Broken> {
        let generation = self.generation_of(message);
        let signed = self.signed_once.observe(by, generation, message);
        signed.map_err(|what| Promise::SignedOnce.broken(what))
    }
}
