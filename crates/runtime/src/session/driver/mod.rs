//! The event loop of one session: feeds inputs to the protocol and executes its outputs in order.
//!
//! The loop makes no decisions; those are in `protocol`. Slow work runs elsewhere (the engine and the store
//! on their own threads, transfers and candidate states as tasks) and comes back as an input through one
//! bounded channel.

mod act;
mod audited;
mod candidacy;
mod clipped;
mod conclusion;
mod credit;
mod downloaders;
mod followers;
mod gossip;
mod incoming;
mod invited;
mod kept_states;
mod link_use;
mod members;
mod neighbours;
mod overhead;
mod owner;
mod peers;
mod privacy;
mod report;
mod script_metrics;
mod serve;
mod shards;
mod validation;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use driftless_external_trainer::ScriptPort;
use driftless_protocol::agreed::block::{Admittance, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::Noise;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::buffers::Buffers;
use driftless_protocol::session::Session;
use driftless_protocol::session::credit::DisplayName;
use driftless_protocol::session::event::{Ending, Input};
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use super::node::{Node, Traffic};
use super::wait::Scene;
use crate::engine::thread::ComputeWorker;
use crate::engine::validator::Validator;
use crate::privacy::{DatasetSize, Site};
use crate::store::notes::PENDING_CHANGES;
use crate::store::thread::StoreThread;
use crate::store::{SessionFolder, StoreReader};
use driftless_network::blobs::{BlobEvent, DataPlane};
use driftless_network::control::{Control, GossipId, ReplyHandle};
use neighbours::Dialling;
use overhead::Overhead;
use peers::Addresses;
use report::Reporter;

pub use credit::Roster;
pub(crate) use members::Members;
pub(crate) use neighbours::Neighbours;
pub use owner::OwnerRequest;
pub(crate) use peers::{Seen, source};
pub use report::{SessionEvent, SessionStatus};
pub use shards::SHARD_CACHE;
pub(crate) use shards::Shards;

/// Capacity of the queue of inputs from threads and tasks.
pub(crate) const INPUTS: usize = 512;
/// Capacity of the queue of control plane events.
pub(crate) const NET: usize = 1024;

/// A control plane event for one session.
#[derive(Debug)]
pub(crate) enum NetEvent {
    /// A direct message, or gossip with the id under which to report its validity.
    Message { from: PeerKey, bytes: Vec<u8>, gossip: Option<GossipId> },
    /// A request.
    Request { from: PeerKey, bytes: Vec<u8>, reply: ReplyHandle },
    /// A peer is connected.
    Connected { peer: PeerKey, seen: Seen },
    /// A peer is gone.
    Disconnected { peer: PeerKey },
    /// A connected peer restarted at `at`.
    Restarted { peer: PeerKey, seen: Seen, at: Instant },
}

/// Why a session's driver ended before its session did.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The store is damaged or cannot be written.
    #[error("cannot use the session's storage: {0}")]
    Store(#[from] crate::store::StoreError),
    /// The chain is not the one that the invitation is for.
    #[error(
        "block {height} of this chain is {}, but the invitation names {}, so one of them belongs to another \
         chain. Ask a member that you trust for a new invitation, and join with it in an empty folder \
         (--dir)",
        found.short(),
        expected.short()
    )]
    OtherChain {
        /// The invitation's height.
        height: Height,
        /// The block that it names.
        expected: Hash,
        /// The block here.
        found: Hash,
    },
    /// The compute thread is gone.
    #[error("the compute thread exited unexpectedly; see the log for the cause")]
    Compute,
}

/// The parts a driver works with.
pub(crate) struct Parts {
    /// The session's folder.
    pub folder: SessionFolder,
    pub charter: Arc<Charter>,
    pub control: Control,
    pub plane: DataPlane,
    pub store: StoreThread,
    pub reader: StoreReader,
    pub worker: Option<ComputeWorker>,
    pub script: Option<Arc<ScriptPort>>,
    /// Present if the dataset is sharded.
    pub shards: Option<Shards>,
    pub manifest: Arc<Vec<u8>>,
    /// Decides whose pushed blobs the data plane accepts.
    pub members: Arc<Members>,
    /// Returns this peer's current data plane addresses, which can change.
    pub hello: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Proof that this peer was invited, for peers that do not know it as a member yet.
    pub admittance: Option<Admittance>,
    /// Whether to be a candidate while this peer has the connections for that.
    pub stand: bool,
    /// Knows who can dial this peer.
    pub node: Node,
    /// Where connected peers listen.
    pub neighbours: Neighbours,
    /// The height and the block that the invitation names, until the chain is known to have it.
    pub invited: Option<(Height, Hash)>,
    /// The context for explaining waits.
    pub scene: Scene,
    /// The privacy budget and the audit log.
    pub site: Arc<Site>,
    /// Present if the built-in engine trains on a table under rules 6.
    pub validator: Option<Arc<Mutex<Validator>>>,
    /// The threads that may compute an outer step.
    pub threads: usize,
    pub signer: Signer,
    /// This peer's display name.
    pub name: watch::Receiver<Option<DisplayName>>,
    pub roster: watch::Sender<Roster>,
    /// The traffic of this session's earlier runs in this process.
    pub earlier_traffic: Traffic,
    /// The most bytes in the data folder, or zero.
    pub disk_limit: Arc<AtomicU64>,
}

/// The channels a driver listens to.
pub(crate) struct Channels {
    pub inputs: mpsc::Receiver<Input>,
    pub net: mpsc::Receiver<NetEvent>,
    pub blobs: mpsc::Receiver<BlobEvent>,
    /// Commands from the user.
    pub commands: mpsc::Receiver<Input>,
    pub owner: mpsc::Receiver<OwnerRequest>,
}

/// Interval for repeating a hello until it is answered. The first may have gone over a connection that had
/// just died.
const GREET_AGAIN: std::time::Duration = std::time::Duration::from_secs(3);

/// One session with everything that acts for it.
pub(crate) struct Driver {
    session: Session,
    parts: Parts,
    /// Answers of threads and tasks go in here.
    answers: mpsc::Sender<Input>,
    addresses: Addresses,
    reporter: Reporter,
    /// The store's current write error, if any.
    trouble: watch::Receiver<Option<String>>,
    /// Transfers in progress.
    fetches: BTreeMap<Hash, AbortHandle>,
    pushes: BTreeMap<Hash, AbortHandle>,
    /// When to repeat unanswered hellos.
    greet_again: tokio::time::Instant,
    dialling: Dialling,
    candidacy: candidacy::Candidacy,
    /// The head at which a voter has last said that this peer is banned.
    refused_at: Option<Height>,
    link_use: link_use::LinkUse,
    downloaders: downloaders::Downloaders,
    followers: followers::Followers,
    exchange: credit::Exchange,
    overhead: Overhead,
    validating: validation::Validating,
    /// The temporary arrays of outer steps.
    buffers: Buffers,
    kept: kept_states::KeptStates,
    changes: owner::StoredChanges,
    clipped: clipped::NewlyClipped,
    /// The number of the gossip key that is on disk.
    stored_gossip_key: u32,
    /// The members that are known to add noise.
    noisy: BTreeMap<PeerKey, Noise>,
    /// Whether the checks at the end of training have been made.
    has_concluded: bool,
    origin: Instant,
    ended: Option<Ending>,
}

impl Driver {
    /// A driver of a session whose clock started at `origin`.
    pub(crate) fn new(
        session: Session,
        parts: Parts,
        answers: mpsc::Sender<Input>,
        events: mpsc::Sender<SessionEvent>,
        status: watch::Sender<SessionStatus>,
        origin: Instant,
    ) -> Driver {
        let reporter = Reporter::new(events, status, origin, parts.scene.clone());
        let addresses = Addresses::default();
        let trouble = parts.store.trouble();
        Driver {
            session,
            exchange: credit::Exchange::new(),
            overhead: Overhead::new(&parts.control),
            validating: validation::Validating::of(&parts),
            buffers: Buffers::default(),
            kept: kept_states::KeptStates::of(&parts.folder),
            changes: owner::StoredChanges {
                commands: PENDING_CHANGES.read(&parts.folder),
                are_submitted: false,
            },
            clipped: Default::default(),
            parts,
            answers,
            addresses,
            reporter,
            trouble,
            fetches: BTreeMap::new(),
            pushes: BTreeMap::new(),
            greet_again: tokio::time::Instant::now() + GREET_AGAIN,
            dialling: Dialling::default(),
            candidacy: Default::default(),
            refused_at: None,
            link_use: link_use::LinkUse::new(origin),
            downloaders: Default::default(),
            followers: Default::default(),
            stored_gossip_key: 0,
            noisy: BTreeMap::new(),
            origin,
            has_concluded: false,
            ended: None,
        }
    }

    /// Runs until the session ends.
    pub(crate) async fn run(mut self, mut channels: Channels) -> Result<Ending, DriverError> {
        self.restore_gossip_key();
        self.restore_credit();
        self.pass_metrics_to_script();
        for peer in self.parts.control.connected() {
            self.greet(peer);
        }
        let outcome = match self.look_for_invited_on_disk().await {
            Ok(()) => self.drive(&mut channels).await,
            Err(error) => Err(error),
        };
        if let Ok(Ending::Complete) = outcome {
            // The script may use the folder before it disconnects.
            self.flush_best().await;
            self.validate_final_model(&mut channels).await;
        }
        self.judge_all().await;
        self.flush_best().await;
        self.store_credit().await;
        let script = self.parts.script.clone();
        self.close().await;
        if let Some(script) = script {
            script.close(
                outcome.as_ref().map(|ending| *ending == Ending::Complete).map_err(ToString::to_string),
            );
        }
        outcome
    }

    async fn drive(&mut self, channels: &mut Channels) -> Result<Ending, DriverError> {
        loop {
            self.store_changes().await;
            self.conclude().await;
            // Set the priorities first, since a transfer reads its priority when it starts.
            self.parts.plane.set_priorities(self.session.priorities());
            self.parts.members.follow(self.session.state(), || self.session.status().head);
            self.store_gossip_key();
            self.announce_redemptions();
            self.announce_followers();
            self.update_privacy_records();
            self.merge_credit();
            self.overhead.charge(&self.parts.control, self.parts.plane.traffic());
            self.act_on_outputs().await?;
            // A state is kept with its block, which is on disk now.
            self.validate().await;
            self.keep_older_state().await;
            self.act_on_outputs().await?;
            self.measure_link();
            self.store_clipped();
            self.report_noise().await;
            self.report_wait().await;
            self.report_status();
            if let Some(ending) = self.ended {
                return Ok(ending);
            }
            self.wait(channels).await?;
        }
    }

    /// Waits for the next event and feeds it to the session.
    async fn wait(&mut self, channels: &mut Channels) -> Result<(), DriverError> {
        let deadline = self.session.next_timeout().map(|time| self.instant(time));
        tokio::select! {
            Some(input) = channels.inputs.recv() => {
                // A stop cancels the engine's step. The session must hear of the stop first, or it reports a failure.
                if let Input::WorkDone(_) = input
                    && let Ok(command) = channels.commands.try_recv()
                {
                    self.feed(command);
                    self.act_on_outputs().await?;
                }
                self.feed(input);
            }
            Some(input) = ComputeWorker::finished(self.parts.worker.as_mut()) => self.feed(input),
            () = ScriptPort::reported(self.parts.script.as_deref()) => {}
            Some(event) = channels.net.recv() => self.net_event(event),
            Some(BlobEvent::Received { root, .. }) = channels.blobs.recv() => self.feed(Input::BlobStored(root)),
            Some(command) = channels.commands.recv() => self.feed(command),
            Some(request) = channels.owner.recv(), if self.changes.are_submitted => self.owner_request(request),
            Ok(()) = self.trouble.changed() => self.store_trouble(),
            Some(credit) = self.exchange.inbox.recv() => self.exchange.ahead = Some(credit),
            news = Shards::next(self.parts.shards.as_mut()) => self.shard_news(news).await?,
            () = sleep_until(Some(self.greet_again)) => {
                self.greet_the_silent();
                self.review_candidacy();
                self.follow_downloaders();
                self.exchange_credit();
                self.supply().await?;
            }
            () = sleep_until(deadline) => {
                let now = self.now();
                self.session.handle_timeout(now);
            }
        }
        Ok(())
    }

    fn feed(&mut self, input: Input) {
        if let (Input::TrainerAttached { rows, .. }, true) =
            (&input, self.parts.charter.manifest.model.is_external())
        {
            let rows = u64::from(*rows);
            self.parts.site.set_size(DatasetSize {
                training_rows: rows,
                training_records: rows,
                validation_records: 0,
            });
        }
        let now = self.now();
        if let (Input::WorkDone(_), Some(script)) = (&input, &self.parts.script) {
            let time = std::mem::take(&mut script.validated().time);
            self.session.trainer_was_diverted(now, Span(time.as_micros() as u64));
        }
        self.session.handle_input(now, input);
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn instant(&self, time: Time) -> tokio::time::Instant {
        (self.origin + std::time::Duration::from_micros(time.0)).into()
    }

    fn session_id(&self) -> Hash {
        self.parts.charter.session
    }

    async fn close(self) {
        let Parts { plane, store, worker, .. } = self.parts;
        // The thread may be in the middle of a command, whose result is not needed.
        drop(self.answers);
        let joined = tokio::task::spawn_blocking(move || drop(worker));
        store.close().await;
        plane.close().await;
        let _ = joined.await;
    }
}

async fn sleep_until(deadline: Option<tokio::time::Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
