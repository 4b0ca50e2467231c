//! The data plane's connection cache, with dialing and per-peer request limits.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use quinn::{Connection, ConnectionError, VarInt};
use tokio::sync::Notify;

use super::dial::Dialer;
use super::route::Route;
use super::transport::MAX_STREAMS;
use super::wire::{CLOSE_DONE, CLOSE_REFUSED};

/// Connections to one peer at most: two, when both dial at once, and as many dying ones.
const MAX_PER_PEER: usize = 4;
/// The limit on connections that members open. Non-members have an additional quarter as many.
pub(crate) const MAX_CONNECTIONS: usize = 512;
/// Pushes that one peer may have in flight towards us.
const MAX_PUSHES_PER_PEER: usize = 4;
/// Blobs that one peer may fetch at a time: a connection's streams, and a quarter of all that are served.
const MAX_GETS_PER_PEER: usize = MAX_STREAMS as usize;

/// A peer that may have a blob, and where it may be dialed. No addresses are needed for one that is
/// connected already.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// Its key. The connection is refused if a different peer answers.
    pub peer: PeerKey,
    /// Where to dial it; the first eight are tried, in this order.
    pub addresses: Vec<SocketAddr>,
}

/// Why one peer did not deliver (or, for a push, did not take) a blob.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SourceError {
    /// No address answered.
    #[error("not reachable: {0}")]
    Unreachable(String),
    /// A peer answered that does not hold the expected key.
    #[error("a different peer answers at its address")]
    WrongPeer,
    /// It does not admit us.
    #[error("it refused the connection")]
    Refused,
    /// It does not have the blob.
    #[error("it does not have the blob")]
    NotFound,
    /// It has a blob of that root with another length: the expected length is wrong.
    #[error("it reports a different length for this blob")]
    WrongLength,
    /// It serves too many others now.
    #[error("it is busy")]
    Busy,
    /// It sent bytes that do not belong to the blob, so it is malicious or its disk is damaged.
    #[error("it sent corrupt data in chunk group {group}")]
    WrongByte {
        /// The 16 KiB group that failed the check.
        group: u64,
    },
    /// The stream ended before the blob did.
    #[error("it stopped in the middle of the transfer")]
    Truncated,
    /// Nothing arrived for too long.
    #[error("nothing arrived for {0:?}")]
    Stalled(Duration),
    /// Its own disk failed.
    #[error("its disk failed")]
    Failed,
    /// It does not speak this protocol properly.
    #[error("it violated the protocol")]
    Malformed,
    /// The connection was lost.
    #[error("connection lost: {0}")]
    Lost(String),
}

impl From<ConnectionError> for SourceError {
    fn from(error: ConnectionError) -> SourceError {
        match error {
            ConnectionError::ApplicationClosed(close)
                if close.error_code == VarInt::from_u32(CLOSE_REFUSED) =>
            {
                SourceError::Refused
            }
            // The text includes the reason that the other peer gave for closing.
            other => SourceError::Lost(other.to_string().replace(char::is_control, " ")),
        }
    }
}

/// One peer: its connections, newest last, and where it is being dialed.
#[derive(Default)]
pub(crate) struct Peer {
    dialing: Mutex<Vec<SocketAddr>>,
    /// The addresses of its latest [`Source`].
    addresses: Mutex<Vec<SocketAddr>>,
    /// A connection was opened, or a dial ended.
    news: Notify,
    connections: Mutex<Vec<(Instant, Connection)>>,
    /// The number of requests in progress, for each kind in [`Asks`].
    asks: [AtomicUsize; 2],
}

/// The kinds of requests that are limited per peer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asks {
    /// A download from us.
    Get,
    /// A push to us.
    Push,
}

impl Peer {
    fn lock(&self) -> MutexGuard<'_, Vec<(Instant, Connection)>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Of the connections that are not known to be dead, the newest on the best route.
    fn live(&self) -> Option<Connection> {
        let connections = self.lock();
        let newest = connections.iter().rev().map(|(_, connection)| connection);
        newest.filter(|connection| connection.close_reason().is_none()).cloned().min_by_key(Route::of)
    }

    /// The connection, as soon as either side has opened one.
    async fn opened(&self) -> Connection {
        loop {
            let news = self.news.notified();
            if let Some(connection) = self.live() {
                return connection;
            }
            news.await;
        }
    }

    /// What comes of the dials that are in progress.
    async fn outcome(&self) -> Option<Connection> {
        loop {
            let news = self.news.notified();
            if let Some(connection) = self.live() {
                return Some(connection);
            }
            if self.dialing().is_empty() {
                return None;
            }
            news.await;
        }
    }

    fn dialing(&self) -> MutexGuard<'_, Vec<SocketAddr>> {
        self.dialing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn addresses(&self) -> MutexGuard<'_, Vec<SocketAddr>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts dialing those addresses that are not being dialed yet.
    fn begin(&self, addresses: &[SocketAddr]) -> Dialing<'_> {
        let mut dialing = self.dialing();
        let new: Vec<SocketAddr> = addresses.iter().filter(|one| !dialing.contains(one)).copied().collect();
        dialing.extend(&new);
        Dialing(self, new)
    }

    /// A permit for one more request by this peer, if it is below its limit.
    pub(crate) fn permit(self: &Arc<Self>, asks: Asks) -> Option<Permit> {
        let most = match asks {
            Asks::Get => MAX_GETS_PER_PEER,
            Asks::Push => MAX_PUSHES_PER_PEER,
        };
        let taken = self.asks[asks as usize]
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < most).then_some(count + 1));
        taken.ok().map(|_| Permit(self.clone(), asks))
    }
}

/// Addresses that are dialed until it is dropped.
struct Dialing<'a>(&'a Peer, Vec<SocketAddr>);

impl Drop for Dialing<'_> {
    fn drop(&mut self) {
        if !self.1.is_empty() {
            self.0.dialing().retain(|address| !self.1.contains(address));
            self.0.news.notify_waiters();
        }
    }
}

/// A permit for one request, released when it is dropped.
pub(crate) struct Permit(Arc<Peer>, Asks);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.asks[self.1 as usize].fetch_sub(1, Ordering::Relaxed);
    }
}

/// All peers with a connection, or being dialed.
#[derive(Default)]
pub(crate) struct Peers {
    map: Mutex<HashMap<PeerKey, Arc<Peer>>>,
}

impl Peers {
    fn lock(&self) -> MutexGuard<'_, HashMap<PeerKey, Arc<Peer>>> {
        self.map.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, peer: &PeerKey) -> Arc<Peer> {
        self.lock().entry(*peer).or_default().clone()
    }

    /// The peers that are connected now, by key.
    pub(crate) fn connected(&self) -> Vec<(PeerKey, Connection)> {
        let mut all: Vec<_> =
            self.lock().iter().filter_map(|(key, peer)| Some((*key, peer.live()?))).collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all
    }

    pub(crate) fn live(&self, peer: &PeerKey) -> Option<Connection> {
        self.lock().get(peer)?.live()
    }

    /// The best route to a peer, if it is connected.
    pub(crate) fn route(&self, peer: &PeerKey) -> Option<Route> {
        self.live(peer).as_ref().map(Route::of)
    }

    /// Where a connected peer was last said to listen.
    pub(crate) fn addresses(&self, peer: &PeerKey) -> Vec<SocketAddr> {
        self.lock().get(peer).map(|peer| peer.addresses().clone()).unwrap_or_default()
    }

    /// All connections.
    pub(crate) fn all(&self) -> Vec<(PeerKey, Connection)> {
        let map = self.lock();
        let of = |(key, peer): (&PeerKey, &Arc<Peer>)| {
            peer.lock().iter().map(|(_, connection)| (*key, connection.clone())).collect::<Vec<_>>()
        };
        map.iter().flat_map(of).collect()
    }

    /// Remembers a connection; too many to one peer cost the oldest. False if there are too many
    /// in total.
    pub(crate) fn add(&self, peer: &PeerKey, connection: Connection) -> bool {
        if self.all().len() >= 2 * MAX_CONNECTIONS {
            return false;
        }
        let peer = self.get(peer);
        let mut connections = peer.lock();
        if connections.len() >= MAX_PER_PEER {
            connections.remove(0).1.close(VarInt::from_u32(CLOSE_DONE), b"replaced");
        }
        connections.push((Instant::now(), connection));
        peer.news.notify_waiters();
        true
    }

    /// Closes a peer's connections that are older than `at`.
    pub(crate) fn close_before(&self, peer: &PeerKey, at: Instant) {
        let Some(peer) = self.lock().get(peer).cloned() else { return };
        for (_, connection) in peer.lock().iter().filter(|(opened, _)| *opened < at) {
            connection.close(VarInt::from_u32(CLOSE_DONE), b"restarted");
        }
    }

    /// Forgets a connection, and the peer with its last one.
    pub(crate) fn remove(&self, peer: &PeerKey, connection: &Connection) {
        let mut map = self.lock();
        if let Some(entry) = map.get(peer) {
            entry.lock().retain(|(_, known)| known.stable_id() != connection.stable_id());
        }
        // A peer that is being dialed or has requests in progress has a second reference, and is removed
        // by a later call.
        map.retain(|_, entry| Arc::strong_count(entry) > 1 || !entry.lock().is_empty());
    }

    /// Forgets a peer that could not be dialed.
    fn forget(&self, key: &PeerKey, peer: Arc<Peer>) {
        let mut map = self.lock();
        if peer.lock().is_empty() && Arc::strong_count(&peer) == 2 {
            map.remove(key);
        }
    }
}

/// The connection to `source`: an existing one, or the first that either side opens. New addresses are
/// dialed without waiting for the old ones, since a peer that moved reports its new address.
pub(crate) async fn connect(
    peers: &Peers,
    dialer: &Dialer<'_>,
    source: &Source,
    adopt: impl FnOnce(Connection),
) -> Result<Connection, SourceError> {
    let peer = peers.get(&source.peer);
    peer.addresses().clone_from(&source.addresses);
    if let Some(connection) = peer.live() {
        return Ok(connection);
    }
    let addresses = dialer.candidates(&source.addresses);
    let mut dialing = peer.begin(&addresses);
    while dialing.1.is_empty() && !addresses.is_empty() {
        // Another task is already dialing.
        if let Some(connection) = peer.outcome().await {
            return Ok(connection);
        }
        dialing = peer.begin(&addresses);
    }
    let dialed = tokio::select! {
        connection = peer.opened() => Ok(connection),
        dialed = dialer.dial(source.peer, &dialing.1) => dialed.inspect(|new| adopt(new.clone())),
    };
    drop(dialing);
    let dialed = match dialed {
        Err(error) => peer.outcome().await.ok_or(error),
        connected => connected,
    };
    peers.forget(&source.peer, peer);
    dialed
}
