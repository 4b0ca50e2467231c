//! The events of the discrete-event simulation.

use std::borrow::Cow;
use std::sync::Arc;

use driftless_protocol::agreed::block::Slot;
use driftless_protocol::agreed::transition::CandidateJob;
use driftless_protocol::basics::time::Time;
use driftless_protocol::session::contribute::worker::{Work, WorkDone};
use driftless_protocol::session::event::{Command, Input};
use driftless_protocol::session::follow::catch_up::AssembleJob;
use driftless_protocol::{Hash, PeerKey};

use crate::faults::Fault;

/// An event scheduled at a virtual time. Events for a peer's process are dropped after it restarts.
#[derive(Debug)]
pub(crate) enum Scheduled {
    /// A peer is switched on.
    Start(usize),
    /// A session gets an input.
    Input { peer: usize, life: u32, input: Box<Input> },
    /// A message arrives.
    Deliver { from: usize, to: usize, bytes: Arc<[u8]>, reply: bool },
    /// A gossip message arrives from the mesh.
    Gossip { from: usize, to: usize, name: u32 },
    /// A timer that a session asked for.
    Timer { peer: usize, life: u32, at: Time },
    /// An engine command finishes.
    Work { peer: usize, life: u32, work: Work },
    /// An encoding finishes beside the engine.
    Encoded { peer: usize, life: u32, slot: Slot, done: WorkDone },
    /// A candidate state is computed.
    Compute { peer: usize, life: u32, job: Box<CandidateJob> },
    /// A snapshot is put together.
    Assemble { peer: usize, life: u32, job: Box<AssembleJob> },
    /// A fetched or pushed blob arrives.
    Arrive { from: usize, to: usize, life: u32, root: Hash, fetched: bool },
    /// A fetch finds its source too slow.
    Slow { peer: usize, life: u32, root: Hash, length: u64, sources: Vec<PeerKey> },
    /// A push may have enough.
    Push(u64),
    /// A part of a push ends, or has taken too long.
    Pushed { push: u64, to: usize, late: bool },
    /// A transfer over access links may have finished, unless another has begun or ended there since.
    Flows { version: u64 },
    /// A peer's user gives a command.
    UserCommand { peer: usize, command: Command },
    /// Two peers look whether they reach each other.
    Link { a: usize, b: usize },
    /// There may be space on a peer's disk again.
    Space(usize),
    /// A fault is injected.
    Fault(Fault),
}

impl Scheduled {
    /// Kind, subject and a few bytes: what the trace remembers.
    pub(crate) fn trace(&self) -> (u8, usize, Cow<'_, [u8]>) {
        let nothing = Cow::Borrowed(&[][..]);
        match self {
            Scheduled::Start(peer) => (0, *peer, nothing),
            Scheduled::Input { peer, .. } => (1, *peer, nothing),
            Scheduled::Deliver { to, bytes, .. } => (2, *to, Cow::Borrowed(&**bytes)),
            Scheduled::Timer { peer, .. } => (3, *peer, nothing),
            Scheduled::Work { peer, .. } => (4, *peer, nothing),
            Scheduled::Encoded { peer, .. } => (17, *peer, nothing),
            Scheduled::Compute { peer, .. } => (5, *peer, nothing),
            Scheduled::Assemble { peer, .. } => (6, *peer, nothing),
            Scheduled::Arrive { to, root, .. } => (7, *to, Cow::Borrowed(&root.0)),
            Scheduled::Slow { peer, root, .. } => (16, *peer, Cow::Borrowed(&root.0)),
            Scheduled::Push(push) => (15, 0, Cow::Owned(push.to_le_bytes().to_vec())),
            Scheduled::Pushed { push, to, .. } => (8, *to, Cow::Owned(push.to_le_bytes().to_vec())),
            Scheduled::Link { a, b } => (9, *a, Cow::Owned((*b as u64).to_le_bytes().to_vec())),
            Scheduled::Fault(_) => (10, 0, nothing),
            Scheduled::Flows { .. } => (11, 0, nothing),
            Scheduled::Space(peer) => (13, *peer, nothing),
            Scheduled::UserCommand { peer, .. } => (14, *peer, nothing),
            Scheduled::Gossip { to, name, .. } => (12, *to, Cow::Owned(name.to_le_bytes().to_vec())),
        }
    }
}
