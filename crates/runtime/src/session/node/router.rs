//! Routes the control plane's events to sessions, and tracks the connected peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use driftless_protocol::{Hash, PeerKey};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use tokio::sync::{mpsc, watch};

use super::discovery::listen::is_public;
use super::discovery::neighbourhood::Neighbourhood;
use super::discovery::tried::Tried;
use crate::session::driver::{NET, NetEvent, Seen};
use crate::store::Folder;
use driftless_network::control::{Control, ControlEvent, Verdict, heard, ip_of, is_relayed, relay_of};

/// Attaches sessions to the control plane; cheap to clone.
#[derive(Clone)]
pub(super) struct Router {
    routes: Arc<Mutex<BTreeMap<Hash, mpsc::Sender<NetEvent>>>>,
    /// The connected peers.
    connected: watch::Receiver<BTreeMap<PeerKey, Seen>>,
    /// Dials that failed, for error messages.
    tried: Arc<Mutex<Tried>>,
    /// The listen addresses of connected peers: observed first, then advertised.
    listening: Arc<Mutex<BTreeMap<PeerKey, Vec<Multiaddr>>>>,
    /// This peer's address as each other peer observes it.
    observed: Arc<Mutex<BTreeMap<PeerKey, Multiaddr>>>,
    /// Where connected peers were dialled.
    dialled: Arc<Mutex<BTreeMap<PeerKey, Multiaddr>>>,
    /// Peers that this one can be reached through.
    relays: watch::Sender<BTreeSet<PeerId>>,
}

impl Router {
    /// Takes over the control plane's events.
    pub(super) fn start(control: Control, events: mpsc::Receiver<ControlEvent>, home: Folder) -> Router {
        let (sender, connected) = watch::channel(BTreeMap::new());
        let (routes, tried, listening, observed, dialled) = Default::default();
        let relays = watch::Sender::default();
        let router = Router { routes, connected, tried, listening, observed, dialled, relays };
        tokio::spawn(router.clone().run(control, events, sender, home));
        router
    }

    /// From now on the session's events go to the returned channel.
    pub(super) async fn attach(&self, session: Hash) -> mpsc::Receiver<NetEvent> {
        let (sender, receiver) = mpsc::channel(NET);
        let connected = self.connected.borrow().clone();
        for (peer, seen) in connected {
            let _ = sender.try_send(NetEvent::Connected { peer, seen });
        }
        self.lock().insert(session, sender);
        receiver
    }

    /// The session takes no more events.
    pub(super) async fn detach(&self, session: Hash) {
        self.lock().remove(&session);
    }

    /// Watches the connected peers.
    pub(super) fn connected(&self) -> watch::Receiver<BTreeMap<PeerKey, Seen>> {
        self.connected.clone()
    }

    /// Watches the relays through which this peer can be reached.
    pub(super) fn relays(&self) -> watch::Receiver<BTreeSet<PeerId>> {
        self.relays.subscribe()
    }

    /// IP addresses under which connected peers see this one, each once.
    pub(super) fn observed(&self) -> BTreeSet<IpAddr> {
        self.observed_addresses().iter().filter_map(ip_of).collect()
    }

    /// The same with their transports and ports, for each peer.
    pub(crate) fn observed_addresses(&self) -> Vec<Multiaddr> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The connected peer that was dialled at this address or listens there.
    pub(super) fn found_at(&self, address: &Multiaddr) -> Option<PeerKey> {
        let dialled = self.dialled.lock().unwrap_or_else(PoisonError::into_inner);
        let found = dialled.iter().find(|(_, at)| *at == address).map(|(peer, _)| *peer);
        let listens = || self.addresses().into_iter().find(|(_, listens)| listens.contains(address));
        found.or_else(|| listens().map(|(peer, _)| peer))
    }

    /// All known addresses of connected peers.
    pub(super) fn addresses(&self) -> Vec<(PeerKey, Vec<Multiaddr>)> {
        let listening = self.listening.lock().unwrap_or_else(PoisonError::into_inner);
        listening.iter().map(|(peer, addresses)| (*peer, addresses.clone())).collect()
    }

    /// The addresses of connected peers that this node may dial.
    pub(crate) fn addresses_from_here(&self, control: &Control) -> Vec<(PeerKey, Vec<Multiaddr>)> {
        let near = |peer| Neighbourhood::new(control, self.seen(&peer));
        self.addresses().into_iter().map(|(peer, all)| (peer, near(peer).of(all))).collect()
    }

    /// The IP address at which a connected peer is seen.
    pub(super) fn seen(&self, peer: &PeerKey) -> Option<IpAddr> {
        self.connected.borrow().get(peer).and_then(|seen| seen.address)
    }

    /// `remote` is the peer's end of a direct QUIC connection. Behind a NAT with other but fixed ports, only that leads to it.
    fn note_listening(&self, peer: PeerKey, said: Vec<Multiaddr>, remote: Option<&Multiaddr>) {
        let mut addresses = heard(said, self.seen(&peer));
        if let Some(remote) = remote.filter(|remote| !addresses.contains(remote)) {
            // Most NATs keep the ports of the first two.
            addresses.insert(addresses.len().min(2), remote.clone());
        }
        self.listening.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, addresses);
    }

    /// The failed dials so far.
    pub(super) fn tried(&self) -> Tried {
        self.tried.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn run(
        self,
        control: Control,
        mut events: mpsc::Receiver<ControlEvent>,
        connected: watch::Sender<BTreeMap<PeerKey, Seen>>,
        home: Folder,
    ) {
        let mut remotes: BTreeMap<PeerKey, Multiaddr> = BTreeMap::new();
        while let Some(event) = events.recv().await {
            if let ControlEvent::Connected { peer, address, .. }
            | ControlEvent::Restarted { peer, address, .. } = &event
            {
                remotes
                    .insert(*peer, address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect());
                remotes.retain(|_, remote| {
                    remote.iter().last() == Some(Protocol::QuicV1) && ip_of(remote).is_some_and(is_public)
                });
            }
            match event {
                ControlEvent::Message { session, from, bytes } => {
                    self.offer(session, NetEvent::Message { from, bytes, gossip: None });
                }
                ControlEvent::Gossip { session, from, id, bytes } => {
                    let event = NetEvent::Message { from, bytes, gossip: Some(id.clone()) };
                    if !self.offer(session, event) {
                        control.report(id, Verdict::Ignore);
                    }
                }
                ControlEvent::Request { session, bytes, reply, .. } if Hash::of(&bytes) == session => {
                    super::early::serve(&home, &bytes, reply);
                }
                ControlEvent::Request { session, from, bytes, reply } => {
                    self.offer(session, NetEvent::Request { from, bytes, reply });
                }
                ControlEvent::Connected { peer, address, dialled } => {
                    if dialled {
                        let mut known = self.dialled.lock().unwrap_or_else(PoisonError::into_inner);
                        known.insert(peer, address.clone());
                    }
                    let seen = Seen { address: ip_of(&address), dialled };
                    connected.send_modify(|all| {
                        all.insert(peer, seen);
                    });
                    self.broadcast(|| NetEvent::Connected { peer, seen }).await;
                }
                ControlEvent::Restarted { peer, address, dialled, at } => {
                    let seen = Seen { address: ip_of(&address), dialled };
                    connected.send_modify(|all| {
                        all.insert(peer, seen);
                    });
                    self.broadcast(|| NetEvent::Restarted { peer, seen, at }).await;
                }
                ControlEvent::Disconnected { peer } => {
                    connected.send_modify(|all| {
                        all.remove(&peer);
                    });
                    remotes.remove(&peer);
                    self.listening.lock().unwrap_or_else(PoisonError::into_inner).remove(&peer);
                    self.observed.lock().unwrap_or_else(PoisonError::into_inner).remove(&peer);
                    self.dialled.lock().unwrap_or_else(PoisonError::into_inner).remove(&peer);
                    self.broadcast(|| NetEvent::Disconnected { peer }).await;
                }
                ControlEvent::DialFailed { addresses, reason, .. } => {
                    let mut tried = self.tried.lock().unwrap_or_else(PoisonError::into_inner);
                    tried.failed(&addresses, &reason.to_string());
                }
                ControlEvent::Identified { peer, listen, observed, .. } => {
                    self.note_listening(peer, listen, remotes.get(&peer));
                    if ip_of(&observed).is_some() {
                        self.observed.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, observed);
                    }
                }
                ControlEvent::ListenAddress { address } if is_relayed(&address) => {
                    self.relays.send_modify(|relays| relays.extend(relay_of(&address)));
                }
                ControlEvent::Subscribed { .. } | ControlEvent::ListenAddress { .. } => {}
            }
        }
    }

    /// Queues an event for a session, or drops it if the queue is full; peers resend their statements.
    fn offer(&self, session: Hash, event: NetEvent) -> bool {
        let route = self.lock().get(&session).cloned();
        route.is_some_and(|route| route.try_send(event).is_ok())
    }

    async fn broadcast(&self, event: impl Fn() -> NetEvent) {
        let routes: Vec<mpsc::Sender<NetEvent>> = self.lock().values().cloned().collect();
        for route in routes {
            let _ = route.send(event()).await;
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Hash, mpsc::Sender<NetEvent>>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
