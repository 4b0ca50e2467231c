//! A running node: one identity, one control plane, any number of sessions.

mod clock;
mod creating;
mod discovery;
mod error;
mod inviting;
mod joining;
#[allow(unreachable_pub)]
mod prepared;
#[allow(unreachable_pub)]
mod router;
#[cfg(test)]
mod tests;
mod trainers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::session::event::{Command, Ending, Input};
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::admissions::Admissions;
use super::driver::{self, Channels, Driver, DriverError, Members, Parts};
use super::wait::Scene;
use crate::blobs::{DataPlane, Hooks, Welcome};
use crate::control::{Control, ControlConfig, Limits, Proxy};
use crate::engine::script::ScriptPort;
use crate::store::thread::StoreThread;
use crate::store::{Folder, FolderLock};
use discovery::data_ports::DataPorts;
use discovery::peer_exchange::PeerExchange;
use discovery::sockets::Sockets;
use discovery::{forwarding, met};
use prepared::Prepared;
use router::Router;
use trainers::{StartTrainer, Trainer};

pub use super::admissions::InvitationOptions;
#[doc(hidden)]
pub use super::admissions::InvitationOptions as Wish;
pub use super::driver::{SessionEvent, SessionStatus};
pub use creating::{FoundingFiles, genesis_state};
pub use discovery::listen::{EVERYWHERE, Listen, Reach};
pub(crate) use discovery::neighbourhood::Neighbourhood;
pub(crate) use discovery::tried::private_addresses_note;
pub use error::NodeError;
pub use joining::JoinProgress;
pub(crate) use joining::Reading;
pub use prepared::SessionOptions;

/// Capacity of a session's event queue.
const EVENTS: usize = 4096;

/// How a node runs.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The data folder.
    pub dir: PathBuf,
    /// Where it listens.
    pub listen: Listen,
    /// Addresses to advertise, if they differ from the listen addresses.
    pub advertise: Vec<Multiaddr>,
}

/// A running node; cheap to clone.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    advertise: Vec<Multiaddr>,
    data_ports: DataPorts,
    folder: Folder,
    /// Held as long as the node lives.
    _lock: FolderLock,
    signer: Signer,
    seed: [u8; 32],
    control: Control,
    router: Router,
    forwarding: Mutex<Option<forwarding::Task>>,
    /// The height and block of each session's invitation.
    invited: Mutex<BTreeMap<Hash, (Height, Hash)>>,
    /// Whether sessions run on after their last block.
    keeps_serving: AtomicBool,
}

/// A running session.
pub struct SessionHandle {
    /// Its id.
    pub session: Hash,
    /// The session's events, which the caller must drain.
    pub events: mpsc::Receiver<SessionEvent>,
    /// The session's current status.
    pub status: watch::Receiver<SessionStatus>,
    control: SessionControl,
    task: JoinHandle<Result<Ending, DriverError>>,
}

/// Sends commands to a running session; cheap to clone.
#[derive(Clone)]
pub struct SessionControl {
    commands: mpsc::Sender<Input>,
    admissions: Option<Arc<Admissions>>,
    script: Option<Arc<ScriptPort>>,
}

impl SessionControl {
    /// The admitted peers, if the session is closed.
    pub(crate) fn admissions(&self) -> Option<Arc<Admissions>> {
        self.admissions.clone()
    }

    /// Where a training script attaches, if the session takes one.
    pub(crate) fn script(&self) -> Option<&Arc<ScriptPort>> {
        self.script.as_ref()
    }

    /// Sends a command to the session. Returns false if it has ended.
    pub async fn command(&self, command: Command) -> bool {
        self.commands.send(Input::Command(command)).await.is_ok()
    }

    /// Resets the committee to these voters, which only the creator can do. Returns false if the session has
    /// ended.
    pub async fn reseat(&self, seats: Vec<PeerKey>) -> bool {
        self.commands.send(Input::Reseat(seats)).await.is_ok()
    }

    /// Revokes a membership, or an invitation by its ticket's key. Returns false if the session has ended.
    pub async fn revoke(&self, key: PeerKey) -> bool {
        self.commands.send(Input::Revoke(key)).await.is_ok()
    }
}

impl SessionHandle {
    /// A handle for commands alone.
    pub fn control(&self) -> SessionControl {
        self.control.clone()
    }

    /// Sends a command to the session. Returns false if it has ended.
    pub async fn command(&self, command: Command) -> bool {
        self.control().command(command).await
    }

    /// Waits for the session to end, dropping unread events.
    pub async fn wait(self) -> Result<Ending, NodeError> {
        drop(self.events);
        Ok(self.task.await.map_err(|error| NodeError::Crashed(error.to_string()))??)
    }
}

impl Node {
    /// Takes the folder's lock and identity and starts the control plane.
    pub async fn start(options: NodeOptions) -> Result<Node, NodeError> {
        Node::start_behind(options, None).await
    }

    /// Like [`start`](Self::start). With a proxy, all connections are made through it.
    pub(crate) async fn start_behind(options: NodeOptions, proxy: Option<Proxy>) -> Result<Node, NodeError> {
        if let Some(problem) = clock::problem(SystemTime::now()) {
            tracing::warn!("{problem}");
        }
        let folder = Folder::create(&options.dir)?;
        let _lock = folder.lock()?;
        let signer = folder.identity_or_new()?;
        let seed = signer.seed();
        let NodeOptions { listen, advertise, .. } = options;
        let config = ControlConfig {
            seed,
            listen: Vec::new(),
            external: advertise.clone(),
            agent: concat!("driftless/", env!("CARGO_PKG_VERSION")).to_string(),
            limits: Limits::default(),
        };
        let Sockets { control, events, data_ports } = match proxy {
            Some(proxy) => Sockets::behind(proxy, listen, config).await?,
            None => Sockets::open(listen, &folder, &config).await?,
        };
        let router = Router::start(control.clone(), events);
        let (forwarding, invited) = Default::default();
        let inner = Inner {
            advertise,
            data_ports,
            folder,
            _lock,
            signer,
            seed,
            control,
            router,
            forwarding,
            invited,
            keeps_serving: AtomicBool::new(false),
        };
        Ok(Node { inner: Arc::new(inner) })
    }

    /// This peer's key.
    pub fn key(&self) -> PeerKey {
        self.inner.signer.key()
    }

    /// This peer's signer.
    pub fn signer(&self) -> &Signer {
        &self.inner.signer
    }

    /// The data folder.
    pub fn folder(&self) -> &Folder {
        &self.inner.folder
    }

    /// From the next `open` on, a session ends with an error if its chain has another block at the invitation's
    /// height.
    pub fn require_block_of(&self, invitation: &Invitation) {
        // The genesis state is the manifest's.
        if invitation.height > 0 {
            let mut invited = self.inner.invited.lock().unwrap_or_else(PoisonError::into_inner);
            invited.insert(invitation.session, (invitation.height, invitation.block));
        }
    }

    /// Makes the sessions that are opened from now on run on after their last block, until they are stopped.
    pub(crate) fn keep_serving(&self) {
        self.inner.keeps_serving.store(true, Ordering::Relaxed);
    }

    async fn run(
        &self,
        id: Hash,
        mut options: SessionOptions,
        start: StartTrainer,
    ) -> Result<SessionHandle, NodeError> {
        let (answers, inputs) = mpsc::channel(driver::INPUTS);
        let loading = tokio::task::spawn_blocking({
            let (this, options, answers) = (self.clone(), options.clone(), answers.clone());
            move || {
                let prepared = Prepared::load(&this.inner, id, &options)?;
                start(&prepared, answers).map(|trainer| (prepared, trainer))
            }
        });
        let (prepared, trainer) = loading.await.map_err(|error| NodeError::Crashed(error.to_string()))??;
        let Prepared { charter, manifest, store, sweep, session: make_session, site, .. } = prepared;
        let Trainer { worker, rows, script } = trainer;
        let inner = &self.inner;
        let scene = Scene::new(&charter, self.key(), options.caps);
        options.contribute &= scene.slow.is_none();
        if charter.token_issuer() == Some(self.key()) {
            // The creator may have been removed for inactivity and need a ticket to rejoin.
            options
                .ticket
                .get_or_insert_with(|| Ticket::issue(&inner.signer, charter.session, inviting::OWN_SERIAL));
        }
        let origin = Instant::now();
        let mut session = make_session.make(&inner.signer, &options, rows.is_some());
        session.declare_rows(u32::try_from(rows.unwrap_or(0)).unwrap_or(u32::MAX));
        session.set_release_rule(site.release_rule());
        if site.shares_metrics() {
            session.tell_others_of_held_out();
        }
        let reader = store.reader();
        let admissions = charter.is_closed().then(|| {
            Arc::new(Admissions::new(
                charter.clone(),
                self.key(),
                inner.folder.session(id),
                session.state().control.clone(),
            ))
        });
        let members =
            Arc::new(Members::new(&charter, session.state(), session.status().head, admissions.clone()));
        // A joining peer must be able to fetch before it is a member; only members may push.
        let hooks = Hooks { welcome: welcome(members.clone()), accept: acceptance(members.clone()) };
        let socket = inner.data_ports.take()?;
        let data_port = socket.address().port();
        let (plane, blobs) =
            DataPlane::start(socket, inner.seed, reader.blobs().clone(), options.caps, hooks)?;
        plane.tunnel_through(&inner.control, Some(id));
        plane.also_serve(reader.pages().clone());
        plane.admit_links(charter.manifest.slowest_link);
        let parts = Parts {
            folder: inner.folder.session(id),
            hello: self.data_addresses(&plane),
            admittance: options.ticket.as_ref().map(|ticket| ticket.admit(id, self.key())),
            stand: options.stand,
            neighbours: {
                let router = inner.router.clone();
                Arc::new(move || router.addresses())
            },
            control: inner.control.clone(),
            plane,
            store: StoreThread::start(store, sweep).map_err(NodeError::Thread)?,
            members: members.clone(),
            reader,
            worker,
            script: script.clone(),
            manifest: Arc::new(manifest),
            charter,
            invited: inner.invited.lock().unwrap_or_else(PoisonError::into_inner).get(&id).copied(),
            scene,
            site,
        };
        let (event_sender, events) = mpsc::channel(EVENTS);
        let (commands, command_receiver) = mpsc::channel(16);
        let first = parts.first_status(session.status());
        let (status_sender, status) = watch::channel(first);
        let net = inner.router.attach(id).await;
        let known = members.clone();
        inner.control.recognise(id, Arc::new(move |peer| known.knows(peer)));
        inner.control.join_session(id).await;
        let driver = Driver::new(session, parts, answers, event_sender, status_sender, origin);
        let channels = Channels { inputs, net, blobs, commands: command_receiver };
        let seed_addresses = self.keep(&options.peers);
        let folder = inner.folder.session(id);
        for (peer, addresses) in met::read(&folder) {
            inner.control.keep(peer, addresses);
        }
        let router = inner.router.clone();
        let control = inner.control.clone();
        let data_ports = inner.data_ports.clone();
        let peer_exchange = PeerExchange {
            own: self.key(),
            session: id,
            control: control.clone(),
            router: router.clone(),
            members: members.clone(),
            seed_addresses,
        };
        let revocations = submit_revocations(admissions.clone(), commands.downgrade());
        let keeper = met::Keeper { folder, router: router.clone(), control: control.clone(), members };
        let task = tokio::spawn(async move {
            let outcome = tokio::select! {
                outcome = driver.run(channels) => outcome,
                () = revocations => unreachable!("this task runs as long as the session"),
                () = keeper.run() => unreachable!("this task runs as long as the session"),
                () = peer_exchange.run() => unreachable!("this task runs as long as the session"),
            };
            keeper.finish().await;
            data_ports.release(data_port);
            router.detach(id).await;
            control.leave_session(id).await;
            outcome
        });
        Ok(SessionHandle {
            session: id,
            events,
            status,
            control: SessionControl { commands, admissions, script },
            task,
        })
    }

    /// Stops the control plane; sessions should have ended before.
    pub async fn shutdown(self) {
        self.remove_port_mappings().await;
        self.inner.control.clone().shutdown().await;
    }
}

async fn submit_revocations(admissions: Option<Arc<Admissions>>, commands: mpsc::WeakSender<Input>) {
    match admissions {
        Some(admissions) => admissions.submit_revocations(commands).await,
        None => std::future::pending().await,
    }
}

fn welcome(members: Arc<Members>) -> Arc<dyn Fn(PeerKey) -> Welcome + Send + Sync> {
    Arc::new(move |peer| match members.hears(&peer) {
        true if members.knows(&peer) => Welcome::Member,
        true => Welcome::Stranger,
        false => Welcome::No,
    })
}

fn acceptance(members: Arc<Members>) -> Arc<dyn Fn(PeerKey, Hash, u64) -> bool + Send + Sync> {
    Arc::new(move |from, root, length| members.take(&from, &root, length))
}

impl Parts {
    fn first_status(&self, status: driftless_protocol::session::Status) -> SessionStatus {
        SessionStatus {
            session: self.charter.session,
            name: self.charter.manifest.name.clone(),
            status,
            loss: None,
            steps_per_second: 0.0,
            tokens_per_second: 0.0,
            bytes_sent: 0,
            bytes_received: 0,
            disk_use: Default::default(),
            connected: 0,
            wait: None,
            warning: None,
            disk: None,
            ended: None,
        }
    }
}
