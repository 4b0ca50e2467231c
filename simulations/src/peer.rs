//! One simulated peer: its session, engine, disk and event log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::control::Control;
use driftless_protocol::agreed::state::{Array, State};
use driftless_protocol::basics::identity::{PeerKey, Signer};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::Session;
use driftless_protocol::session::contribute::worker::{Work, Worker};
use driftless_protocol::session::event::{Command, Ending, Event, Input, Output, Snapshot};

use crate::clock::Clock;
use crate::disk::Disk;
use crate::engine::{EngineKind, PeerTask, SimEngine};
use crate::gossip::Heard;
use crate::happening::Scheduled;
use crate::network::Reach;
use crate::own_code::{AnyWorker, Running};
use crate::random::Random;
use crate::setup::PeerSetup;

/// Why a simulation could not be set up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot start the simulation: {0}")]
pub struct SetupError(pub String);

/// Bytes of one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Messages that left.
    pub messages_sent: u64,
    /// Messages that arrived.
    pub messages_received: u64,
    /// Blobs that left.
    pub blobs_sent: u64,
    /// Blobs that arrived.
    pub blobs_received: u64,
}

/// A simulated peer.
pub struct Peer {
    /// What it started from.
    pub setup: PeerSetup,
    /// Its name.
    pub key: PeerKey,
    pub(crate) signer: Signer,
    pub(crate) disk: Disk,
    /// Chooses a bit of the state that changes at the next start.
    pub(crate) flip: Option<u64>,
    /// Whether it has had a memory fault or computes wrongly. It does not share computed states with
    /// other peers.
    pub(crate) odd: bool,
    /// Whether what it computes is wrong.
    pub(crate) miscomputes: bool,
    /// Until when nothing more can be written on its disk.
    pub(crate) full: Option<Time>,
    /// The barrier at which its driver waits for space, and what came since.
    pub(crate) held: Option<Output>,
    pub(crate) waiting: VecDeque<Scheduled>,
    /// The commands that its user gave while it was off.
    pub(crate) commands: Vec<Command>,
    /// Whether its user has paused it. As in `node`, a pause outlasts a restart.
    pub(crate) paused: bool,
    /// Whether its disk cannot be read while it runs.
    pub(crate) unreadable: bool,
    /// An older copy of its disk.
    copy: Option<Disk>,
    /// What its session takes for the time.
    pub(crate) clock: Clock,
    pub(crate) session: Option<Session>,
    /// Its script, which outlasts its session until the run ends.
    pub(crate) script: Option<Running>,
    pub(crate) worker: Option<AnyWorker>,
    /// Counts restarts. Events scheduled before a restart are void.
    pub(crate) life: u32,
    /// The peers that it believes are connected, each with its restart count at the time of connecting.
    pub(crate) met: BTreeMap<usize, u32>,
    /// Gossip that it heard lately.
    pub(crate) heard: Heard,
    /// The number of inputs that it has handled since it started.
    pub(crate) inputs: u32,
    pub(crate) orders: u32,
    /// The control page of the state that was checked last.
    pub(crate) checked: Option<Control>,
    /// The timer that counts, if one is set.
    pub(crate) timer: Option<Time>,
    /// How many times as long a step takes, and until when.
    pub(crate) slow: Option<(u32, Time)>,
    /// Outputs until the power goes, and how long it is away then.
    pub(crate) doom: Option<(u32, Option<Span>)>,
    /// Blobs that it fetched, with their lengths, as often as they came.
    pub(crate) fetched: Vec<(Hash, u64)>,
    /// Bytes of blobs by the peers that they came from.
    pub(crate) blobs_from: BTreeMap<usize, u64>,
    /// Bytes that left and arrived, messages and blobs.
    pub(crate) traffic: Traffic,
    /// The bytes of its messages that have been charged to its uplink.
    pub(crate) charged_bytes: u64,
    /// Virtual time of all inner steps.
    pub(crate) trained: Span,
    /// When it was switched on and off.
    pub(crate) switched: Vec<(Time, bool)>,
    ending: Option<Ending>,
    events: Vec<(Time, Event)>,
    crashes: u32,
}

impl Peer {
    pub(crate) fn new(mut setup: PeerSetup, signer: Signer) -> Peer {
        if setup.reach != Reach::Dialable {
            // As in `node`, a peer becomes a candidate once another has dialled it.
            setup.options.stand.take_if(|stands| *stands);
        }
        Peer {
            setup,
            key: signer.key(),
            signer,
            disk: Disk::default(),
            copy: None,
            flip: None,
            odd: false,
            miscomputes: false,
            full: None,
            held: None,
            waiting: VecDeque::new(),
            commands: Vec::new(),
            paused: false,
            unreadable: false,
            clock: Clock::new(Time(0), 0),
            session: None,
            script: None,
            worker: None,
            life: 0,
            met: BTreeMap::new(),
            heard: Heard::new(),
            inputs: 0,
            orders: 0,
            checked: None,
            timer: None,
            slow: None,
            doom: None,
            fetched: Vec::new(),
            blobs_from: BTreeMap::new(),
            traffic: Traffic::default(),
            charged_bytes: 0,
            trained: Span::ZERO,
            switched: Vec::new(),
            ending: None,
            events: Vec::new(),
            crashes: 0,
        }
    }

    /// Switches it on, from its disk.
    pub(crate) fn start(
        &mut self,
        now: Time,
        charter: &Arc<Charter>,
        genesis: &State,
    ) -> Result<(), SetupError> {
        let has_engine = self.setup.engine.script().is_none();
        if has_engine {
            let engine =
                SimEngine::new(&self.setup.engine, charter).map_err(|error| SetupError(error.to_string()))?;
            let worker = Worker::new(engine, charter).map_err(|error| SetupError(error.to_string()))?;
            self.worker = Some(AnyWorker::BuiltIn(Box::new(worker)));
        }
        self.switched.push((now, true));
        self.clock = Clock::new(now, self.setup.drift);
        let now = self.clock.local(now);
        let (charter, signer, options) = (charter.clone(), self.signer.clone(), self.setup.options.clone());
        let mut recovered = self.disk.recover();
        // A script has its own checkpoint.
        recovered.checkpoint.take_if(|_| !has_engine);
        if let Some(seed) = self.flip.take() {
            let whole = recovered.snapshot.take();
            let mut snapshot = whole.unwrap_or(Snapshot { block: None, state: genesis.clone() });
            flip_bit(&mut snapshot.state, seed);
            self.odd = true;
            recovered.snapshot = Some(snapshot);
        }
        let mut session =
            Session::restore(now, charter, signer, options, || genesis.clone(), recovered, has_engine);
        session.seed_round_keys(Random::key(self.life.into(), &format!("round keys of {}", self.key)));
        if let EngineKind::CpuWith(PeerTask { shard: Some(shard), .. }) = &self.setup.engine {
            session.declare_rows(u32::try_from(shard.len()).unwrap_or(u32::MAX));
        } else if let EngineKind::StandIn { .. } = self.setup.engine {
            // The stand-in has no rows, but sites that are weighted by theirs should differ.
            session.declare_rows(1 + u32::from(self.key.0[0]));
        }
        if self.paused {
            session.handle_input(now, Input::Command(Command::Pause));
        }
        self.session = Some(session);
        Ok(())
    }

    /// Cuts its power.
    pub(crate) fn crash(&mut self, now: Time, random: &mut Random) {
        match self.full {
            Some(_) => self.disk.crash_full(),
            None => self.disk.crash(random),
        }
        self.script.take_if(|_| self.session.is_some());
        self.crashes += 1;
        self.stop(now);
    }

    /// Its user copies the folder.
    pub(crate) fn copy_disk(&mut self) {
        self.copy = Some(self.disk.copy());
    }

    /// The copy takes the folder's place.
    pub(crate) fn restore_disk(&mut self) {
        if let Some(copy) = &self.copy {
            self.disk = copy.copy();
        }
    }

    /// It ended in order.
    pub(crate) fn end(&mut self, now: Time, ending: Ending) {
        self.ending = Some(ending);
        self.stop(now);
    }

    /// Allows a stopped peer to be switched on again.
    pub(crate) fn reopen(&mut self) {
        self.ending = None;
    }

    fn stop(&mut self, now: Time) {
        self.switched.push((now, false));
        self.session = None;
        self.worker = None;
        self.life += 1;
        self.met.clear();
        self.heard.clear();
        (self.inputs, self.orders) = (0, 0);
        self.checked = None;
        self.timer = None;
        self.doom = None;
        self.held = None;
        self.waiting.clear();
    }

    pub(crate) fn note(&mut self, now: Time, event: Event) {
        self.events.push((now, event));
    }

    /// The duration of an engine command in virtual time.
    pub(crate) fn duration(&self, now: Time, work: &Work, random: &mut Random) -> Span {
        let factor = self.slow.filter(|(_, until)| now < *until).map_or(1, |(factor, _)| factor);
        let step = self.setup.step.times(factor.into());
        match work {
            Work::Train { progress, .. } => {
                let steps = progress.iter().map(|_| random.around(step, self.setup.jitter));
                steps.fold(Span::ZERO, |sum, step| sum + step)
            }
            Work::Measure { .. } | Work::SpotCheck { .. } => random.around(step, self.setup.jitter),
            Work::Evaluate { .. } => step.times(20),
            Work::Save | Work::Restore(_) => Span::millis(5),
            Work::Encode { .. }
            | Work::Merge { .. }
            | Work::Rebase { .. }
            | Work::Begin { .. }
            | Work::Follow { .. }
            | Work::ScaleRates(_)
            | Work::PutBack { .. }
            | Work::ResetOptimizer
            | Work::Reset { .. } => Span::millis(1),
        }
    }

    /// Whether it runs now.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.session.is_some()
    }

    /// When it was switched on last.
    pub(crate) fn started(&self) -> Time {
        self.clock.origin()
    }

    /// Its session, while it runs.
    #[must_use]
    pub fn session(&self) -> Option<&Session> {
        self.session.as_ref()
    }

    /// How its session ended, if it did.
    #[must_use]
    pub fn ending(&self) -> Option<Ending> {
        self.ending
    }

    /// Its status, in a word.
    #[must_use]
    pub(crate) fn standing(&self) -> &'static str {
        match self.ending {
            Some(Ending::Complete) => "complete",
            Some(Ending::Left) => "left",
            Some(Ending::Stopped) => "stopped",
            None if self.is_up() => "running",
            None => "off",
        }
    }

    /// Its events, in order.
    #[must_use]
    pub fn events(&self) -> &[(Time, Event)] {
        &self.events
    }

    /// Its disk.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Blobs that it fetched, with their lengths, as often as they came.
    #[must_use]
    pub fn fetched(&self) -> &[(Hash, u64)] {
        &self.fetched
    }

    /// Bytes of blobs that came from a peer.
    #[must_use]
    pub fn blobs_from(&self, peer: usize) -> u64 {
        self.blobs_from.get(&peer).copied().unwrap_or(0)
    }

    /// What it sent and received.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// Virtual time that it spent in inner steps.
    #[must_use]
    pub fn trained(&self) -> Span {
        self.trained
    }

    /// How often the power went.
    #[must_use]
    pub fn crashes(&self) -> u32 {
        self.crashes
    }

    /// The last validation loss that it reported.
    #[must_use]
    pub fn validation_loss(&self) -> Option<f64> {
        self.events.iter().rev().find_map(|(_, event)| match event {
            Event::Evaluated { loss, .. } => Some(*loss),
            _ => None,
        })
    }

    /// The last validation accuracy that it reported.
    #[must_use]
    pub fn accuracy(&self) -> Option<f64> {
        self.events.iter().rev().find_map(|(_, event)| match event {
            Event::Evaluated { accuracy, .. } => *accuracy,
            _ => None,
        })
    }

    /// Height and digest of its last certified state, running or not.
    #[must_use]
    pub fn head(&self) -> Option<(u64, driftless_protocol::Hash)> {
        self.events.iter().rev().find_map(|(_, event)| match event {
            Event::Block { height, digest, .. } => Some((*height, *digest)),
            _ => None,
        })
    }
}

/// Changes a bit of a value that the seed chooses; its page's name stays what it was.
fn flip_bit(state: &mut State, seed: u64) {
    let mut random = Random::new(seed, "flip");
    let mut arrays: Vec<&mut Array> =
        state.arrays.iter_mut().flatten().chain(state.estimates.values_mut()).collect();
    let chosen = random.below(arrays.len() as u64) as usize;
    let array = &mut *arrays[chosen];
    let page = random.below(array.pages().len() as u64) as usize;
    let value = random.below(array.pages()[page].values().len() as u64) as usize;
    // A tiny number in the place of a zero would change nothing.
    let bit = if array.pages()[page].values()[value] == 0.0 { 30 } else { 20 };
    let decayed = array.pages()[page].decayed(value, bit);
    *array = std::mem::take(array).with_page(page, decayed);
}
