//! A running node: one identity, one control plane, any number of sessions.

pub mod clock;
mod created;
mod discovery;
mod early;
mod error;
mod folder;
mod handle;
mod inviting;
mod joining;
mod prepared;
mod router;
#[cfg(test)]
mod tests;
mod traffic;
mod trainers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::session::credit::DisplayName;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use tokio::sync::{mpsc, watch};
use tracing::Instrument;

use super::admissions::Admissions;
use super::driver::{self, Channels, Driver, Members, Parts, Roster};
use super::readers::follower_ticket;
use super::wait::Scene;
use crate::store::thread::StoreThread;
use crate::store::{Folder, FolderLock};
use discovery::data_ports::DataPorts;
pub use discovery::met::read as known_members;
use discovery::peer_exchange::PeerExchange;
use discovery::sockets::{ChosenPort, Sockets};
use discovery::{forwarding, met};
use driftless_network::blobs::{DataPlane, Hooks, Welcome};
use driftless_network::control::{Control, ControlConfig, Limits, Proxy};
use prepared::Prepared;
use router::Router;
use traffic::Meter;
use trainers::{StartTrainer, Trainer};

pub use super::admissions::InvitationOptions;
pub use super::driver::{SessionEvent, SessionStatus};
pub use created::{NewSession, adopt_texts};
pub use discovery::exposure::Exposure;
pub use discovery::forwarding::{RouterAnswer, When};
pub use discovery::listen::has_port;
pub(crate) use discovery::listen::is_public;
pub use discovery::listen::{EVERYWHERE, Listen, Reach};
pub(crate) use discovery::neighbourhood::Neighbourhood;
pub use discovery::replies::Reply;
pub use discovery::stun::{Nat, StunServer};
pub use discovery::tried::{private_addresses_note, target_of};
pub use early::{
    EarlyAnswer, EarlyInvitation, announced_invitation, early_answer, folder_for_early, resolve_early,
};
pub use error::NodeError;
pub use folder::create_folder;
pub use folder::{SessionFiles, genesis_state};
pub use handle::{SessionControl, SessionHandle};
pub use joining::JoinProgress;
pub use joining::{JoinHooks, ModelSource, Reading, local_copies, model_files, outage_note};
pub use prepared::SessionOptions;
pub(crate) use traffic::Traffic;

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
    /// The proxy through which all connections are made.
    pub proxy: Option<Proxy>,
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
    signer: Signer,
    seed: [u8; 32],
    control: Control,
    router: Router,
    forwarding: Mutex<Option<forwarding::Task>>,
    /// The STUN server's latest answer, and the task that keeps its port if that is needed.
    nat: Mutex<(Nat, tokio::task::JoinSet<()>)>,
    lasting: Arc<Lasting>,
    /// The rows that were read to create a session, until it is opened.
    read_rows: Mutex<Option<(Hash, driftless_compute::Data)>>,
}

/// What a node keeps while it is offline.
struct Lasting {
    _lock: FolderLock,
    port: ChosenPort,
    meter: Meter,
    name: watch::Sender<Option<DisplayName>>,
    /// The height and block of each session's invitation.
    invited: Mutex<BTreeMap<Hash, (Height, Hash)>>,
    /// Whether sessions run on after their last block.
    keeps_serving: AtomicBool,
    awaits_contributors: AtomicBool,
    disk_limit: Arc<AtomicU64>,
}

impl Node {
    /// Takes the folder's lock and identity and starts the control plane.
    pub async fn start(options: NodeOptions) -> Result<Node, NodeError> {
        if let Some(problem) = clock::problem(SystemTime::now()) {
            tracing::warn!("{problem}");
        }
        let folder = Folder::create(&options.dir)?;
        let (port, meter, name, invited, keeps_serving, disk_limit) = Default::default();
        let lasting = Arc::new(Lasting {
            _lock: folder.lock()?,
            port,
            meter,
            name,
            invited,
            keeps_serving,
            awaits_contributors: AtomicBool::new(false),
            disk_limit,
        });
        Node::connect(folder, lasting, options).await
    }

    /// Opens new sockets for a node that was shut down.
    pub async fn restarted(&self, options: NodeOptions) -> Result<Node, NodeError> {
        let Inner { folder, lasting, control, .. } = &*self.inner;
        let node = Node::connect(folder.clone(), lasting.clone(), options).await?;
        lasting.meter.count_closed(control);
        Ok(node)
    }

    fn connect(
        folder: Folder,
        lasting: Arc<Lasting>,
        options: NodeOptions,
    ) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(async move {
            let signer = folder.identity_or_new()?;
            let seed = signer.seed();
            let NodeOptions { listen, advertise, proxy, .. } = options;
            let config = ControlConfig {
                proxy: None,
                seed,
                listen: Vec::new(),
                external: advertise.clone(),
                agent: concat!("driftless/", env!("CARGO_PKG_VERSION")).to_string(),
                limits: Limits::default(),
            };
            let Sockets { control, events, data_ports } = match proxy {
                Some(proxy) => Sockets::behind(proxy, listen, config).await?,
                None => Sockets::open(listen, &lasting.port, &folder, &config).await?,
            };
            let router = Router::start(control.clone(), events, folder.clone());
            let (forwarding, nat) = Default::default();
            let inner = Inner {
                advertise,
                data_ports,
                folder,
                signer,
                seed,
                control,
                router,
                forwarding,
                nat,
                lasting,
                read_rows: Mutex::default(),
            };
            Ok(Node { inner: Arc::new(inner) })
        })
    }

    /// This peer's key.
    pub fn key(&self) -> PeerKey {
        self.inner.signer.key()
    }

    /// This peer's signer.
    #[cfg(test)]
    pub(crate) fn signer(&self) -> &Signer {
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
            let mut invited = self.inner.lasting.invited.lock().unwrap_or_else(PoisonError::into_inner);
            invited.insert(invitation.session, (invitation.height, invitation.block));
        }
    }

    /// Makes the sessions that are opened from now on run on after their last block, until they are stopped.
    pub fn keep_serving(&self) {
        self.inner.lasting.keeps_serving.store(true, Ordering::Relaxed);
    }

    /// Makes the complete sessions that this peer owns stay until every contributor has the result, also one that is offline.
    pub fn await_contributors(&self) {
        self.inner.lasting.awaits_contributors.store(true, Ordering::Relaxed);
    }

    pub(crate) fn awaits_contributors(&self) -> bool {
        self.inner.lasting.awaits_contributors.load(Ordering::Relaxed)
    }

    /// Sets the size of the data folder that earlier states must stay within.
    pub fn limit_disk(&self, bytes: Option<u64>) {
        self.inner.lasting.disk_limit.store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    /// Sets the name that the other members see, in all sessions.
    pub fn set_display_name(&self, text: &str) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        self.inner.lasting.name.send_modify(|name| {
            let serial = name.as_ref().map_or(now, |before| now.max(before.serial + 1));
            *name = Some(DisplayName { serial, text: text.into() });
        });
    }

    /// The traffic of all sessions and downloads since the process started.
    pub fn traffic(&self) -> Traffic {
        self.inner.lasting.meter.read(|_| true) + Traffic::of_control(&self.inner.control)
    }

    /// The connected peers.
    pub fn connected(&self) -> Vec<PeerKey> {
        self.inner.control.connected()
    }

    /// The active members with which a member has no data connection, if it answers.
    pub async fn unreached_by(&self, session: Hash, member: PeerKey) -> Option<Vec<PeerKey>> {
        let reply = self.inner.control.request(session, member, Message::GetUnreached.to_bytes()).await;
        match Message::from_bytes(&reply.ok()?).ok()? {
            Message::Unreached(members) => Some(members),
            _ => None,
        }
    }

    /// The hashes of the labels of a session's creator, from the first of these peers that has them.
    pub async fn labels_from(&self, session: Hash, peers: Vec<PeerKey>) -> Option<Vec<u8>> {
        for peer in peers {
            let reply = self.inner.control.request(session, peer, Message::GetLabels.to_bytes()).await;
            if let Ok(Message::Labels(Some(hashes))) = Message::from_bytes(&reply.unwrap_or_default()) {
                return Some(hashes);
            }
        }
        None
    }

    /// Closes the connections to these peers, which dial again. Only that tells them that a session here has stopped.
    pub fn reconnect(&self, peers: &[PeerKey]) {
        peers.iter().for_each(|peer| self.inner.control.disconnect(*peer));
    }

    fn run(
        &self,
        id: Hash,
        mut options: SessionOptions,
        start: StartTrainer,
    ) -> BoxFuture<'_, Result<SessionHandle, NodeError>> {
        Box::pin(async move {
            let (answers, inputs) = mpsc::channel(driver::INPUTS);
            let loading = tokio::task::spawn_blocking({
                let (this, options, answers) = (self.clone(), options.clone(), answers.clone());
                move || {
                    let prepared = Prepared::load(&this.inner, id, &options)?;
                    start(&prepared, answers).map(|trainer| (prepared, trainer))
                }
            });
            let (prepared, trainer) =
                loading.await.map_err(|error| NodeError::Crashed(error.to_string()))??;
            let Prepared { charter, manifest, store, sweep, session: make_session, site, shards, .. } =
                prepared;
            let Trainer { worker, rows, script, validator } = trainer;
            let inner = &self.inner;
            let scene = Scene::new(&charter, self.key(), options.caps);
            options.contribute &= scene.slow.is_none();
            if charter.token_issuer() == Some(self.key()) {
                // The creator may have been removed for inactivity and need a ticket to rejoin.
                options.ticket.get_or_insert_with(|| {
                    Ticket::issue(&inner.signer, charter.session, inviting::OWN_SERIAL)
                });
            }
            let origin = Instant::now();
            let starts_paused = make_session.paused;
            let mut session = make_session.make(&inner.signer, &options, rows.is_some());
            session.declare_rows(u32::try_from(rows.unwrap_or(0)).unwrap_or(u32::MAX));
            session.set_release_rule(site.release_rule());
            // One step of an exact fit covers all rows.
            session.require_samples(if charter.manifest.method.is_exact() {
                0
            } else {
                site.least_drawn()[0]
            });
            session.validate_regularly();
            session.declare_noise(site.noise());
            if site.shares_metrics() {
                session.tell_others_of_held_out();
            }
            let reader = store.reader();
            let admissions = charter.features.revocations.then(|| {
                Arc::new(
                    Admissions::new(
                        charter.clone(),
                        self.key(),
                        inner.folder.session(id),
                        session.state().control.clone(),
                    )
                    .invited_with(options.ticket.as_ref()),
                )
            });
            let members =
                Arc::new(Members::new(&charter, session.state(), session.status().head, admissions.clone()));
            // A joining peer must be able to fetch before it is a member; only members may push.
            let hooks = Hooks { welcome: welcome(members.clone()), accept: acceptance(members.clone()) };
            inner.data_ports.await_first().await;
            let socket = inner.data_ports.take()?;
            let data_port = socket.address().port();
            let (plane, blobs) =
                DataPlane::start(socket, inner.seed, reader.blobs().clone(), options.caps, hooks)?;
            let earlier_traffic = inner.lasting.meter.read(|session| session == Some(id));
            inner.lasting.meter.count_data(Some(id), &plane);
            plane.tunnel_through(&inner.control, Some(id));
            plane.also_serve(reader.pages().clone());
            shards.iter().for_each(|shards| plane.also_serve(shards.store()));
            plane.admit_links(charter.manifest.slowest_link);
            let (roster_sender, roster) = watch::channel(Roster::default());
            let parts = Parts {
                signer: inner.signer.clone(),
                name: inner.lasting.name.subscribe(),
                roster: roster_sender,
                earlier_traffic,
                disk_limit: inner.lasting.disk_limit.clone(),
                folder: inner.folder.session(id),
                hello: self.data_addresses(&plane),
                admittance: follower_ticket(&charter)
                    .or(options.ticket)
                    .map(|ticket| ticket.admit(id, self.key())),
                stand: options.stand,
                node: self.clone(),
                threads: options.compute.threads,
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
                shards,
                manifest: Arc::new(manifest),
                charter,
                invited: inner
                    .lasting
                    .invited
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .get(&id)
                    .copied(),
                scene,
                site,
                validator,
            };
            let (event_sender, events) = mpsc::channel(EVENTS);
            let ((commands, command_receiver), (owner, owner_receiver)) =
                (mpsc::channel(16), mpsc::channel(16));
            let first = parts.first_status(session.status());
            let (status_sender, status) = watch::channel(first);
            let net = inner.router.attach(id).await;
            let known = members.clone();
            inner.control.recognise(id, Arc::new(move |peer| known.knows(peer)));
            inner.control.join_session(id).await;
            let span = tracing::error_span!("session", name = parts.charter.manifest.name);
            let driver = Driver::new(session, parts, answers, event_sender, status_sender, origin);
            let channels = Channels { inputs, net, blobs, commands: command_receiver, owner: owner_receiver };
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
                folder: folder.clone(),
                control: control.clone(),
                router: router.clone(),
                members: members.clone(),
                seed_addresses,
            };
            let revocations = submit_revocations(admissions.clone(), commands.downgrade());
            let keeper = met::Keeper { folder, router: router.clone(), control: control.clone(), members };
            let task = tokio::spawn(async move {
                let outcome = tokio::select! {
                    outcome = driver.run(channels).instrument(span) => outcome,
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
                starts_paused,
                control: SessionControl { commands, owner, admissions, script, roster },
                task,
            })
        })
    }

    /// Stops the control plane; sessions should have ended before.
    pub async fn shutdown(self) {
        self.inner.nat.lock().unwrap_or_else(PoisonError::into_inner).1.abort_all();
        self.remove_port_mappings().await;
        self.inner.control.clone().shutdown().await;
        self.inner.data_ports.close();
        self.inner.lasting.port.closed();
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
