//! The handle through which the driver sends commands and messages to the control plane.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;
use tokio::sync::{Notify, mpsc, oneshot};

use super::book::ADDRESSES;
use super::capacity::{Belongs, Members};
use super::config::{ControlConfig, Limits};
use super::direct::Links;
use super::error::{ControlError, RequestError, SendError};
use super::event::{ControlEvent, GossipId, Verdict};
use super::frame::frame;
use super::key::keypair_of;
use super::proxy::Proxy;
use super::task::{self, Command};
use super::traffic::{Meter, Traffic};
use super::tunnel::Switchboard;

/// What handle and task share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) links: Arc<Links>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) members: Arc<Members>,
    pub(crate) switchboard: Arc<Switchboard>,
    pub(crate) listening: RwLock<Vec<Multiaddr>>,
    /// Pending requests to keep a peer (with addresses) or to forget it, which the task has not seen
    /// yet.
    pub(crate) keep_requests: Mutex<BTreeMap<PeerKey, Option<Vec<Multiaddr>>>>,
    pub(crate) keep_requested: Notify,
    /// Whether any peer has dialled this one since it started.
    pub(crate) dialled: AtomicBool,
    pub(crate) dropped: DropCounters,
    pub(crate) limits: Limits,
    pub(crate) proxy: Option<Proxy>,
}

/// Counters behind [`Dropped`].
#[derive(Debug, Default)]
pub(crate) struct DropCounters {
    pub(crate) commands: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(crate) over_rate: AtomicU64,
}

/// Counts of what was dropped under load.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Dropped {
    /// Commands that found their channel full.
    pub commands: u64,
    /// Messages that the driver was too slow to take.
    pub events: u64,
    /// Messages of peers over their rate.
    pub over_rate: u64,
}

/// The handle of a running control plane. The plane stops with `shutdown` or its last handle.
#[derive(Clone, Debug)]
pub struct Control {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    key: PeerKey,
}

impl Control {
    /// Starts a control plane; it listens everywhere it should, or says where it cannot.
    pub async fn start(
        config: ControlConfig,
    ) -> Result<(Control, mpsc::Receiver<ControlEvent>), ControlError> {
        Control::start_with(config, Switchboard::default()).await
    }

    pub(crate) async fn start_with(
        config: ControlConfig,
        switchboard: Switchboard,
    ) -> Result<(Control, mpsc::Receiver<ControlEvent>), ControlError> {
        let (keypair, proxy) = (keypair_of(config.seed), config.proxy.clone());
        let (commands, command_receiver) = mpsc::channel(config.limits.commands);
        let (event_sender, events) = mpsc::channel(config.limits.events);
        let shared = Arc::new(Shared {
            links: Arc::default(),
            meter: Arc::default(),
            members: Arc::default(),
            switchboard: Arc::new(switchboard),
            listening: RwLock::default(),
            keep_requests: Mutex::default(),
            keep_requested: Notify::new(),
            dialled: AtomicBool::new(false),
            dropped: DropCounters::default(),
            limits: config.limits.clone(),
            proxy,
        });
        let key = task::spawn(&config, &keypair, shared.clone(), command_receiver, event_sender).await?;
        Ok((Control { commands, shared, key }, events))
    }

    /// This peer's key.
    pub fn key(&self) -> PeerKey {
        self.key
    }

    /// Where this peer listens, with actual ports and interfaces.
    pub fn listen_addresses(&self) -> Vec<Multiaddr> {
        self.shared.listening.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Joins a session's topic. False if too many sessions are joined or the plane has stopped.
    pub async fn join_session(&self, session: Hash) -> bool {
        self.ask(|done| Command::Join { session, done }).await.unwrap_or(false)
    }

    /// Registers a session's membership test until the session is left. Members have reserved capacity
    /// that non-members cannot use.
    pub fn recognise(&self, session: Hash, belongs: Belongs) {
        self.shared.members.recognise(session, belongs);
    }

    /// Leaves a session's topic.
    pub async fn leave_session(&self, session: Hash) {
        self.shared.members.forget(&session);
        self.ask(|done| Command::Leave { session, done }).await;
    }

    /// Queues a message for a connected peer. It arrives in order or, if the connection breaks, not
    /// at all. A full queue refuses the newest message.
    pub fn send(&self, session: Hash, to: PeerKey, bytes: Vec<u8>) -> Result<(), SendError> {
        let limit = self.shared.limits.message;
        if bytes.len() > limit {
            return Err(SendError::TooLong { found: bytes.len(), limit });
        }
        let outbox = self.shared.links.outbox(&to).ok_or(SendError::NotConnected)?;
        outbox.push(frame(session, &bytes))
    }

    /// Publishes a message on a session's topic, joined or not. It reaches no peer while no connected
    /// peer is subscribed.
    pub fn publish(&self, session: Hash, bytes: Vec<u8>) {
        self.command(Command::Publish { session, bytes });
    }

    /// Says whether a gossip message travels on. Every one must be reported.
    pub fn report(&self, id: GossipId, verdict: Verdict) {
        self.command(Command::Report { id, verdict });
    }

    /// Dials once. Success is a `Connected` event (none if the peer is connected already), failure a
    /// `DialFailed` event.
    pub fn dial(&self, address: Multiaddr, expect: Option<PeerKey>) {
        self.command(Command::Dial { address, expect });
    }

    /// Keeps a connection with `peer`: dials it, now and after every loss, with growing pauses,
    /// until it is forgotten. Calling again adds addresses; all are tried side by side.
    pub fn keep(&self, peer: PeerKey, addresses: Vec<Multiaddr>) {
        self.request_keep(peer, Some(addresses));
    }

    /// Ends `keep`. An existing connection stays until it is idle.
    pub fn forget(&self, peer: PeerKey) {
        self.request_keep(peer, None);
    }

    /// Whether any peer has dialled this one since it started, which shows that it is dialable.
    pub fn was_dialled(&self) -> bool {
        self.shared.dialled.load(Ordering::Relaxed)
    }

    /// Closes all connections with `peer`. A kept peer is dialled again.
    pub fn disconnect(&self, peer: PeerKey) {
        self.command(Command::Disconnect { peer });
    }

    /// Declares this peer publicly dialable. From now on it acts as a relay and as an AutoNAT server for
    /// all peers.
    pub fn serve_all(&self) {
        self.command(Command::ServeAll);
    }

    /// Declares that others reach this peer at `address`, through a router's port mapping.
    pub fn reached_at(&self, address: Multiaddr) {
        self.command(Command::Reached { address });
    }

    /// Takes back [`reached_at`](Self::reached_at): the router has stopped forwarding this address.
    pub fn not_reached_at(&self, address: Multiaddr) {
        self.command(Command::NotReached { address });
    }

    /// The sessions that connected peers are in, and which peers.
    pub async fn sessions(&self) -> BTreeMap<Hash, Vec<PeerKey>> {
        self.ask(|done| Command::Sessions { done }).await.unwrap_or_default()
    }

    /// Asks a connected peer and waits for its reply.
    pub async fn request(&self, session: Hash, to: PeerKey, bytes: Vec<u8>) -> Result<Vec<u8>, RequestError> {
        let limit = self.shared.limits.message;
        if bytes.len() > limit {
            return Err(RequestError::TooLong { found: bytes.len(), limit });
        }
        self.ask(|reply| Command::Request { session, to, bytes, reply })
            .await
            .unwrap_or(Err(RequestError::Stopped))
    }

    /// Bytes sent and received since the start.
    pub fn traffic(&self) -> Traffic {
        self.shared.meter.read()
    }

    /// Counts of what was dropped under load since the start.
    #[cfg(test)]
    pub(crate) fn dropped(&self) -> Dropped {
        let counters = &self.shared.dropped;
        Dropped {
            commands: counters.commands.load(Ordering::Relaxed),
            events: counters.events.load(Ordering::Relaxed),
            over_rate: counters.over_rate.load(Ordering::Relaxed),
        }
    }

    /// Connected peers, ascending.
    pub fn connected(&self) -> Vec<PeerKey> {
        self.shared.links.peers()
    }

    /// Writes what is queued (for at most two seconds), closes all connections and stops. The ports
    /// are free when it returns.
    pub async fn shutdown(self) {
        self.ask(|done| Command::Shutdown { done }).await;
    }

    /// Waits until the plane has stopped.
    pub(crate) async fn stopped(&self) {
        self.commands.closed().await;
    }

    pub(crate) fn switchboard(&self) -> Arc<Switchboard> {
        self.shared.switchboard.clone()
    }

    fn command(&self, command: Command) {
        if self.commands.try_send(command).is_err() {
            self.shared.dropped.commands.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a command and waits for its answer; nothing once the plane has stopped.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.commands.send(command(sender)).await.ok()?;
        receiver.await.ok()
    }

    fn request_keep(&self, peer: PeerKey, addresses: Option<Vec<Multiaddr>>) {
        let mut keep_requests = self.shared.keep_requests.lock().unwrap_or_else(PoisonError::into_inner);
        if keep_requests.len() < self.shared.limits.kept || keep_requests.contains_key(&peer) {
            let pending = keep_requests.entry(peer).or_default();
            match (pending, addresses) {
                (Some(known), Some(more)) => {
                    known.retain(|address| !more.contains(address));
                    known.splice(..0, more);
                    known.truncate(ADDRESSES);
                }
                (pending, addresses) => *pending = addresses,
            }
        }
        drop(keep_requests);
        self.shared.keep_requested.notify_one();
    }
}
