//! Fault injection: the kinds of faults, their seeded schedules, and their effects.

use driftless_protocol::agreed::block::Change;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::Input;

use crate::flows::Access;
use crate::happening::Scheduled;
use crate::random::Random;
use crate::world::{Violation, World};

/// A fault, or the end of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// A peer loses power after acting on so many more outputs, and comes back later.
    Crash {
        /// Which peer.
        peer: usize,
        /// Outputs until then: a crash may fall between any two of them.
        outputs: u32,
        /// How long it is down; `None` for good.
        down: Option<Span>,
    },
    /// A peer's user copies its folder, as it is on the disk.
    Copy {
        /// Which peer.
        peer: usize,
    },
    /// The folder is lost and the copy takes its place; the peer comes back with it later.
    Restore {
        /// Which peer.
        peer: usize,
        /// How long it is down.
        down: Span,
    },
    /// A peer is started again, and while it reads its disk a bit of its state changes in memory.
    Flip {
        /// Which peer.
        peer: usize,
        /// Chooses the bit.
        seed: u64,
    },
    /// From now on every state that a peer computes is wrong in the same way, as with a different binary
    /// or a faulty CPU.
    Miscompute {
        /// Which peer.
        peer: usize,
    },
    /// From now on what a peer wrote cannot be read any more while it runs.
    Unreadable {
        /// Which peer.
        peer: usize,
    },
    /// Nothing more can be written on a peer's disk for a while.
    Full {
        /// Which peer.
        peer: usize,
        /// How long.
        lasting: Span,
    },
    /// A peer's steps are slowed by a factor for a while.
    Slow {
        /// Which peer.
        peer: usize,
        /// The slowdown factor.
        factor: u32,
        /// How long.
        lasting: Span,
    },
    /// The network is partitioned, with one group number per peer.
    Partition(Vec<u32>),
    /// The partition ends.
    Heal,
    /// Sets the message loss, in messages per 1000.
    Loss(u32),
    /// Sets a peer's bandwidth.
    Bandwidth {
        /// Which peer.
        peer: usize,
        /// Its bandwidth from now on.
        access: Access,
    },
    /// Sets the number of incoming connections that a voter accepts, in place of the node's limit.
    ConnectionLimit(usize),
    /// The session's owner asks for a change, if it is up.
    Change(Change),
}

impl Fault {
    /// Whether it may delay blocks even if no voter waits for a straggler.
    fn delays_blocks(&self) -> bool {
        use Fault::{ConnectionLimit, Full, Heal, Loss, Slow};
        !matches!(self, Full { .. } | Slow { .. } | Heal | Loss(0) | ConnectionLimit(_))
    }
}

/// `count` crashes at random instants before `end`, each down for up to `down`.
#[must_use]
pub fn crashes(seed: u64, peers: usize, count: usize, end: Time, down: Span) -> Vec<(Time, Fault)> {
    let mut random = Random::new(seed, "crashes");
    let crash = |_| {
        let at = Time(random.below(end.0));
        let peer = random.below(peers as u64) as usize;
        let outputs = random.below(40) as u32;
        let down = random.span(Span::millis(1), down);
        (at, Fault::Crash { peer, outputs, down: Some(down) })
    };
    (0..count).map(crash).collect()
}

/// `count` partitions into two random parts, each for up to `lasting`; whole again at `end`.
#[must_use]
pub fn partitions(seed: u64, peers: usize, count: usize, end: Time, lasting: Span) -> Vec<(Time, Fault)> {
    let mut random = Random::new(seed, "partitions");
    let mut faults = Vec::new();
    for _ in 0..count {
        let at = Time(random.below(end.0));
        let groups = (0..peers).map(|_| random.below(2) as u32).collect();
        faults.push((at, Fault::Partition(groups)));
        faults.push(((at + random.span(Span::millis(1), lasting)).min(end), Fault::Heal));
    }
    faults.push((end, Fault::Heal));
    faults
}

impl World {
    pub(crate) fn fault(&mut self, fault: Fault) -> Result<(), Violation> {
        self.checkers.progress.disturbed(self.now);
        if fault.delays_blocks() {
            self.checkers.stalls.stop_watching();
        }
        match fault {
            Fault::Crash { peer, outputs, down } => {
                if self.peers[peer].is_up() {
                    // A peer that is blocked on its disk handles no more outputs.
                    let outputs = if self.peers[peer].held.is_some() { 0 } else { outputs };
                    self.peers[peer].doom = Some((outputs, down));
                    self.drain(peer)?;
                }
            }
            Fault::Flip { peer, seed } => {
                self.cut_power(peer, Some(Span::millis(100)));
                self.peers[peer].flip = Some(seed);
            }
            Fault::Miscompute { peer } => {
                (self.peers[peer].miscomputes, self.peers[peer].odd) = (true, true);
            }
            Fault::Unreadable { peer } => self.peers[peer].unreadable = true,
            Fault::Copy { peer } => {
                self.peers[peer].copy_disk();
                self.checkers.copied(self.peers[peer].key);
            }
            Fault::Restore { peer, down } => {
                self.cut_power(peer, Some(down));
                self.peers[peer].restore_disk();
                let last = self.peers[peer].disk.blocks().last_key_value().map_or(0, |(height, _)| *height);
                self.checkers.restored(self.peers[peer].key, last);
            }
            Fault::Full { peer, lasting } => {
                let until = self.now + lasting;
                self.peers[peer].full = self.peers[peer].full.max(Some(until));
                self.schedule(until, Scheduled::Space(peer));
            }
            Fault::Slow { peer, factor, lasting } => {
                self.peers[peer].slow = Some((factor, self.now + lasting));
            }
            Fault::Partition(groups) => {
                self.checkers.caps.failed(self.now);
                self.network.part(groups);
                self.cut_flows();
                self.all_look_around();
            }
            Fault::Heal => {
                self.network.heal();
                self.all_look_around();
            }
            Fault::Loss(per_mille) => self.network.set_loss(per_mille),
            Fault::Bandwidth { peer, access } => self.set_bandwidth(peer, access),
            Fault::ConnectionLimit(limit) => self.topology.set_limit(limit),
            Fault::Change(change) => {
                let owner = self.charter.owner(&self.certified().control).and_then(|key| self.index(&key));
                match (owner, change) {
                    (Some(owner), Change::Rollback(rollback)) => self.roll_back(owner, rollback.height)?,
                    (Some(owner), _) => self.feed(self.now, owner, Input::Changes(vec![change])),
                    (None, _) => {}
                }
            }
        }
        Ok(())
    }

    /// Handles a disk that has space again: its driver resumes with the waiting outputs, in order.
    pub(crate) fn space(&mut self, peer: usize) -> Result<(), Violation> {
        if self.peers[peer].full.is_none_or(|until| until > self.now) {
            return Ok(());
        }
        self.peers[peer].full = None;
        self.checkers.progress.disturbed(self.now);
        if let Some(barrier) = self.peers[peer].held.take() {
            self.act(peer, barrier)?;
            self.drain(peer)?;
        }
        while let Some(event) = self.peers[peer].waiting.pop_front() {
            self.happen(event)?;
        }
        Ok(())
    }

    /// Cuts the power of a running peer. One that is already off keeps its restart time.
    fn cut_power(&mut self, peer: usize, down: Option<Span>) {
        if self.peers[peer].is_up() {
            self.crash(peer, down);
        }
    }

    /// The power goes, and comes back after `down`.
    pub(crate) fn crash(&mut self, peer: usize, down: Option<Span>) {
        self.peers[peer].crash(self.now, &mut self.random);
        self.checkers.progress.disturbed(self.now);
        self.checkers.caps.failed(self.now);
        self.cut_flows();
        if let Some(down) = down {
            self.schedule(self.now + down, Scheduled::Start(peer));
        }
        self.look_around(peer);
    }
}
