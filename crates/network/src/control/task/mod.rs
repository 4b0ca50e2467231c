//! The task that owns the swarm.

mod command;
mod inbound;
mod peers;
mod questions;
mod requests;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};
use futures::StreamExt;
use futures::future::BoxFuture;
use libp2p::core::transport::ListenerId;
use libp2p::gossipsub::TopicHash;
use libp2p::identity::Keypair;
use libp2p::swarm::{ConnectionId, Swarm, SwarmEvent};
use libp2p::{Multiaddr, PeerId};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

pub(crate) use self::command::Command;
use self::peers::Dial;
use self::requests::Requests;
use super::book::Book;
use super::config::ControlConfig;
use super::error::ControlError;
use super::event::ControlEvent;
use super::handle::Shared;
use super::instances::Instances;
use super::key::key_of;
use super::listen::{freed, listen};
use super::rate::Limiter;
use super::reach::is_relayed;
use super::relays::Relays;
use super::swarm::{self, Behaviour, BehaviourEvent};

/// Capacity in the event channel that is reserved for connection events.
const RESERVED: usize = 64;
/// A listener reports its first address within this, even on an overloaded machine.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(60);
/// Shutting down writes what is queued for at most this long.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Then connections have this long to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval at which peers behind a relay are dialled directly. DCUtR tries only when a circuit is new.
/// Holes are punched as often, since Linux forgets an unanswered packet after 30 s.
const RETRY_DIRECT: Duration = Duration::from_secs(20);

/// The state of the task.
struct Task {
    swarm: Swarm<Behaviour>,
    shared: Arc<Shared>,
    events: mpsc::Sender<ControlEvent>,
    /// Connection events that found the channel full. The swarm pauses until they are taken.
    waiting: VecDeque<ControlEvent>,
    book: Book,
    limiter: Limiter,
    topics: BTreeMap<TopicHash, Hash>,
    requests: Requests,
    dials: HashMap<ConnectionId, Dial>,
    instances: Instances,
    /// Who closed a connection at once, and was dialled again.
    dialled_again: BTreeSet<PeerKey>,
    relays: Relays,
    /// The other IPv6 addresses of each connection's peer, if it has any.
    siblings: BTreeMap<ConnectionId, (PeerId, Vec<Multiaddr>)>,
    /// This peer's configured external addresses.
    external: Vec<Multiaddr>,
    /// Banned peers, and until when.
    banned: BTreeMap<PeerId, Duration>,
    /// When peers behind a relay are next dialled directly.
    retry_direct: Duration,
    started: Instant,
}

/// Builds the swarm, listens, and leaves the task running. Returns the peer's key.
///
/// An `async fn` is compiled in every crate that awaits it, at that crate's level of optimization. A boxed future is compiled here.
pub(crate) fn spawn<'a>(
    config: &'a ControlConfig,
    keypair: &'a Keypair,
    shared: Arc<Shared>,
    commands: mpsc::Receiver<Command>,
    events: mpsc::Sender<ControlEvent>,
) -> BoxFuture<'a, Result<PeerKey, ControlError>> {
    Box::pin(async move {
        let no_key = || ControlError::Setup { part: "identity", reason: "not an ed25519 key".into() };
        let key = key_of(&keypair.public().to_peer_id()).ok_or_else(no_key)?;
        let mut swarm = swarm::build(config, keypair, key, &shared)?;
        config.external.iter().for_each(|address| swarm.add_external_address(address.clone()));
        let relays = Relays::of(!config.external.is_empty());
        if relays.public {
            swarm.behaviour_mut().relay.offer();
        }
        let mut listeners = Vec::new();
        for address in &config.listen {
            listeners.push((listen(&mut swarm, address)?, address.clone()));
        }
        let mut task = Task {
            swarm,
            events,
            waiting: VecDeque::new(),
            book: Book::new(key, config.limits.duplicate_grace),
            limiter: Limiter::new(config.limits.rates),
            topics: BTreeMap::new(),
            requests: Requests::default(),
            dials: HashMap::new(),
            instances: Instances::default(),
            dialled_again: BTreeSet::new(),
            relays,
            siblings: BTreeMap::new(),
            external: config.external.clone(),
            banned: BTreeMap::new(),
            retry_direct: RETRY_DIRECT,
            started: Instant::now(),
            shared,
        };
        task.await_listeners(listeners).await?;
        tokio::spawn(task.run(commands));
        Ok(key)
    })
}

impl Task {
    /// Runs the swarm until every listener has an address.
    async fn await_listeners(
        &mut self,
        mut silent: Vec<(ListenerId, Multiaddr)>,
    ) -> Result<(), ControlError> {
        let deadline = Instant::now() + LISTEN_TIMEOUT;
        while let Some((_, address)) = silent.first() {
            let Ok(event) = timeout_at(deadline, self.swarm.select_next_some()).await else {
                let source = io::Error::new(io::ErrorKind::TimedOut, "no interface has this address");
                return Err(ControlError::Listen { address: address.clone(), source });
            };
            if let SwarmEvent::NewListenAddr { listener_id, .. } = &event {
                silent.retain(|(listener, _)| listener != listener_id);
            }
            self.on_swarm_event(event);
        }
        Ok(())
    }

    async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        loop {
            match self.wake(&mut commands).await {
                Wake::Command(Some(Command::Shutdown { done })) => return self.stop(Some(done)).await,
                Wake::Command(Some(command)) => self.on_command(command),
                Wake::Command(None) => return self.stop(None).await,
                Wake::Swarm(event) => self.on_swarm_event(*event),
                Wake::Answer(answer) => self.on_answer(answer),
                Wake::Notified | Wake::Due => {}
                // The driver has dropped the channel, so nothing needs to wait.
                Wake::Unheard => self.waiting.clear(),
            }
            self.take_keep_requests();
            self.do_what_is_due();
        }
    }

    /// Waits for the next thing to do. The swarm pauses while connection events wait to be taken.
    async fn wake(&mut self, commands: &mut mpsc::Receiver<Command>) -> Wake {
        let due = self.next_due();
        let full = !self.waiting.is_empty();
        tokio::select! {
            command = commands.recv() => Wake::Command(command),
            () = self.shared.keep_requested.notified() => Wake::Due,
            event = self.swarm.select_next_some(), if !full => Wake::Swarm(Box::new(event)),
            permit = self.events.reserve(), if full => {
                let Ok(permit) = permit else { return Wake::Unheard };
                if let Some(event) = self.waiting.pop_front() {
                    permit.send(event);
                }
                Wake::Notified
            }
            Some(answer) = self.requests.answers.next() => Wake::Answer(answer),
            () = sleep_until(due) => Wake::Due,
        }
    }

    /// Time since the start.
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn next_due(&self) -> Instant {
        let unban = self.banned.values().min().copied();
        self.started + self.book.next_due().into_iter().chain(unban).fold(self.retry_direct, Duration::min)
    }

    /// Reports what must not be lost.
    fn emit(&mut self, event: ControlEvent) {
        if self.waiting.is_empty() {
            match self.events.try_send(event) {
                Err(mpsc::error::TrySendError::Full(event)) => self.waiting.push_back(event),
                Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
            }
        } else {
            self.waiting.push_back(event);
        }
    }

    /// Reports what may be lost if the driver is slow. False if it is.
    fn offer(&mut self, event: ControlEvent) -> bool {
        let reserved = RESERVED.min(self.events.max_capacity() / 2);
        let taken = self.events.capacity() > reserved && self.events.try_send(event).is_ok();
        if !taken {
            self.shared.dropped.events.fetch_add(1, Ordering::Relaxed);
        }
        taken
    }

    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour_event(event),
            SwarmEvent::ConnectionEstablished {
                peer_id, connection_id, endpoint, num_established, ..
            } => {
                self.on_opened(peer_id, connection_id, &endpoint, num_established.get());
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, endpoint, num_established, cause } => {
                tracing::debug!(peer = %peer_id, cause = ?cause, left = num_established, "connection closed");
                self.on_closed(peer_id, connection_id, num_established, cause.is_some());
                if num_established > 0 {
                    self.repeat_topics(peer_id, connection_id, &endpoint);
                }
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                self.on_dial_error(connection_id, error);
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, .. } => {
                tracing::debug!(from = %send_back_addr, %error, "refused a connection");
            }
            SwarmEvent::NewListenAddr { listener_id, address } => {
                self.relays.confirmed(listener_id);
                self.update_listening();
                let now = self.now();
                self.book.hurry(now);
                self.emit(ControlEvent::ListenAddress { address });
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => self.withdraw(&address),
            SwarmEvent::ExternalAddrConfirmed { address } if !is_relayed(&address) => {
                self.can_be_dialled_at(&address)
            }
            SwarmEvent::ListenerClosed { listener_id, addresses, reason } => {
                match self.relays.closed(listener_id) {
                    None => tracing::warn!(?addresses, ?reason, "no longer listening"),
                    Some((relay, Some(address))) if self.swarm.is_connected(&relay) => {
                        self.listen_at_relay(relay, address, addresses);
                    }
                    Some(_) => {}
                }
                self.update_listening();
            }
            SwarmEvent::ListenerError { error, .. } => tracing::debug!(%error, "listener"),
            _ => {}
        }
    }

    /// Where this peer's sockets are, and where others found it.
    fn update_listening(&mut self) {
        let mut addresses: Vec<Multiaddr> =
            self.swarm.listeners().chain(self.relays.moving()).cloned().collect();
        let found = self.swarm.external_addresses().filter(|address| !is_relayed(address));
        let found: Vec<Multiaddr> = found.filter(|address| !addresses.contains(address)).cloned().collect();
        addresses.extend(found);
        *self.shared.listening.write().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    fn on_behaviour_event(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Direct(event) => self.on_direct(event),
            BehaviourEvent::Gossip(event) => self.on_gossip(event),
            BehaviourEvent::Request(event) => self.on_request_event(event),
            BehaviourEvent::Identify(event) => self.on_identify(event),
            _ => {}
        }
    }

    /// Flushes, closes and ends.
    async fn stop(mut self, done: Option<oneshot::Sender<()>>) {
        // A driver that has stopped listening must not block the end.
        self.waiting.clear();
        let links = self.shared.links.clone();
        let flush = async {
            while !links.are_empty() {
                let _ = timeout(Duration::from_millis(5), self.swarm.select_next_some()).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, flush).await;
        links.finish();
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for peer in peers {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        let close = async {
            while self.swarm.connected_peers().next().is_some() {
                self.swarm.select_next_some().await;
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, close).await;
        let addresses: Vec<Multiaddr> = self.swarm.listeners().cloned().collect();
        drop(self);
        let _ = timeout(CLOSE_TIMEOUT, freed(&addresses)).await;
        if let Some(done) = done {
            let _ = done.send(());
        }
    }
}

/// Why the task woke up.
enum Wake {
    Command(Option<Command>),
    Swarm(Box<SwarmEvent<BehaviourEvent>>),
    Answer(requests::Answer),
    Notified,
    Unheard,
    Due,
}
