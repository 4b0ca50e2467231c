//! The data plane's QUIC endpoint, which serves and requests blobs over one UDP socket with one
//! identity.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use driftless_protocol::session::Priorities;
use driftless_protocol::{Hash, PeerKey};
use libp2p_identity::Keypair;
use quinn::{Connection, Endpoint, Runtime, TokioRuntime, VarInt};
use tokio::sync::{Semaphore, mpsc};

use super::accept::accept_all;
use super::claims::Claims;
use super::dial::Dialer;
use super::downlink::Downlink;
use super::peers::{self, Peers, Source, SourceError};
use super::route::{Route, leave_relay};
use super::serve;
use super::socket::{self, Traffic};
use super::store::BlobStore;
use super::transport::{self, IdentityError};
use super::tunnels::{Paths, Tunnels, is_tunnel};
use super::uplink::Uplink;
use super::wire::{CLOSE_DONE, CLOSE_REFUSED};
use crate::bandwidth::Caps;
use crate::control::Control;
use crate::permits::{Applicant, Origin, Permits, has_permit};

/// Events that wait for the driver; a push waits with its last answer when they are full.
const EVENTS: usize = 256;
/// The minimum time for which a fetch lets a push of the same blob continue.
const GRACE: Duration = Duration::from_secs(3);
/// Slices being served, pushes being received and fetches in progress at a time.
const SERVING: usize = driftless_protocol::agreed::limits::SERVED_DOWNLOADS;
const SERVING_NON_MEMBERS: usize = SERVING / 4;
const RECEIVING: usize = 32;
pub(super) const FETCHING: usize = 64;

/// The data plane could not start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The address is taken or not ours.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// What was asked for.
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// The key is not usable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Callbacks to the plane's owner. They run on async threads and must not block.
#[derive(Clone)]
pub struct Hooks {
    /// The access level of a peer that connects or makes a request.
    pub welcome: Arc<dyn Fn(PeerKey) -> Welcome + Send + Sync>,
    /// Whether to take a pushed blob: who, its root, its length in bytes. It is never asked about
    /// blobs that are here already.
    pub accept: Arc<dyn Fn(PeerKey, Hash, u64) -> bool + Send + Sync>,
}

/// A peer's access level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Welcome {
    /// No access: its connection is closed.
    No,
    /// A non-member, such as a joiner. Non-members share a quarter as many connections and uploads as
    /// members have, and no address gets more than half of those.
    Stranger,
    /// A member of the session.
    Member,
}

/// What happened without being asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlobEvent {
    /// A pushed blob is complete, verified and durable in the store.
    Received {
        /// The blob.
        root: Hash,
        /// Who pushed it.
        from: PeerKey,
    },
}

/// The data plane: serves the store to admitted peers, fetches and pushes blobs.
///
/// Cheap to clone. The endpoint closes when [`close`](DataPlane::close) is called or the last clone
/// is dropped.
#[derive(Clone)]
pub struct DataPlane {
    pub(super) inner: Arc<Inner>,
    _close_on_drop: Arc<CloseOnDrop>,
}

pub(super) struct Inner {
    pub(super) endpoint: Endpoint,
    has_udp: bool,
    pub(super) tunnels: Arc<Tunnels>,
    pair: Keypair,
    key: PeerKey,
    pub(super) store: Arc<BlobStore>,
    /// Stores that are served too, but never filled.
    also: RwLock<Vec<Arc<BlobStore>>>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) caps: Caps,
    pub(super) hooks: Hooks,
    pub(super) peers: Peers,
    pub(super) claims: Arc<Claims>,
    pub(super) uplink: Arc<Uplink>,
    pub(super) downlink: Arc<Downlink>,
    pub(super) serving: Semaphore,
    /// The same limit for non-members.
    pub(super) non_members: Arc<Permits>,
    /// The session's minimum bandwidth in bytes per second; 0 if it is not known.
    pub(super) slowest_link: AtomicU64,
    pub(super) receiving: Semaphore,
    pub(super) fetching: Semaphore,
    pub(super) events: mpsc::Sender<BlobEvent>,
}

struct CloseOnDrop(Endpoint);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(VarInt::from_u32(CLOSE_DONE), b"");
    }
}

/// A bound UDP port for a data plane. No other program can take the port while this value lives.
#[derive(Debug)]
pub struct DataSocket {
    socket: Option<UdpSocket>,
    address: SocketAddr,
}

impl DataSocket {
    /// Binds `address`; port 0 takes a free one.
    pub fn bind(address: SocketAddr) -> Result<DataSocket, BindError> {
        let failed = |source| BindError::Listen { address, source };
        let socket = socket::bind(address).map_err(failed)?;
        Ok(DataSocket { address: socket.local_addr().map_err(failed)?, socket: Some(socket) })
    }

    /// No socket at all: the plane uses only tunnels. Its address has port 0.
    pub fn none() -> DataSocket {
        DataSocket { socket: None, address: (Ipv4Addr::UNSPECIFIED, 0).into() }
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl DataPlane {
    /// Listens on `listen` (port 0 takes a free one) with the identity of `seed`, serving `store`. Must
    /// be called inside a tokio runtime. Events come through the returned bounded channel, which has to
    /// be drained (or dropped, if the events are not needed).
    pub fn bind(
        listen: SocketAddr,
        seed: [u8; 32],
        store: Arc<BlobStore>,
        caps: Caps,
        hooks: Hooks,
    ) -> Result<(DataPlane, mpsc::Receiver<BlobEvent>), BindError> {
        DataPlane::start(DataSocket::bind(listen)?, seed, store, caps, hooks)
    }

    /// Like [`bind`](Self::bind), on a socket that is already bound.
    pub fn start(
        socket: DataSocket,
        seed: [u8; 32],
        store: Arc<BlobStore>,
        caps: Caps,
        hooks: Hooks,
    ) -> Result<(DataPlane, mpsc::Receiver<BlobEvent>), BindError> {
        let DataSocket { socket, address } = socket;
        let (pair, key) = transport::keypair(seed)?;
        let traffic = Arc::new(Traffic::new(caps));
        let listen_error = |source| BindError::Listen { address, source };
        let udp =
            socket.map(|socket| TokioRuntime.wrap_udp_socket(socket)).transpose().map_err(listen_error)?;
        let has_udp = udp.is_some();
        let (tunnels, packets, offers) = Tunnels::new();
        let paths = Arc::new(Paths::new(udp, address, tunnels.clone(), packets));
        let socket = socket::shaped(paths, traffic.clone());
        let server = transport::server(&pair, transport::transport(caps, false))?;
        let mut tunnel_server = server.clone();
        tunnel_server.transport_config(transport::tunnelled(caps, false));
        let endpoint = Endpoint::new_with_abstract_socket(
            transport::endpoint(&seed)?,
            Some(server),
            socket,
            Arc::new(TokioRuntime),
        )
        .map_err(listen_error)?;
        let (events, receiver) = mpsc::channel(EVENTS);
        let inner = Arc::new(Inner {
            endpoint: endpoint.clone(),
            has_udp,
            tunnels,
            pair,
            key,
            store,
            also: RwLock::default(),
            traffic,
            caps,
            hooks,
            peers: Peers::default(),
            claims: Arc::new(Claims::new(GRACE)),
            uplink: Arc::new(Uplink::new(caps)),
            downlink: Arc::default(),
            serving: Semaphore::new(SERVING),
            non_members: Permits::new(SERVING_NON_MEMBERS),
            slowest_link: AtomicU64::new(0),
            receiving: Semaphore::new(RECEIVING),
            fetching: Semaphore::new(FETCHING),
            events,
        });
        tokio::spawn(accept_all(inner.clone(), offers, Arc::new(tunnel_server)));
        Ok((DataPlane { inner, _close_on_drop: Arc::new(CloseOnDrop(endpoint)) }, receiver))
    }

    /// Lets blobs travel over the connections of `control` where UDP does not get through. The plane serves `session`;
    /// without one it accepts the tunnels of all sessions and opens none. Call it once.
    pub fn tunnel_through(&self, control: &Control, session: Option<Hash>) {
        self.inner.tunnels.attach(control.switchboard(), session);
    }

    /// Our public key.
    pub fn key(&self) -> PeerKey {
        self.inner.key
    }

    /// Where we listen.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.inner.endpoint.local_addr()
    }

    /// The store that is served and filled.
    pub fn store(&self) -> &Arc<BlobStore> {
        &self.inner.store
    }

    /// Serves a second store too: what is fetched or pushed never goes there.
    pub fn also_serve(&self, store: Arc<BlobStore>) {
        self.inner.also.write().unwrap_or_else(PoisonError::into_inner).push(store);
    }

    /// Sets the priorities of contributions. The earliest are uploaded and downloaded first, and pages
    /// are uploaded last.
    pub fn set_priorities(&self, priorities: Priorities) {
        self.inner.uplink.set_priorities(priorities);
    }

    /// Sets the session's minimum bandwidth. A non-member that downloads more slowly than its share of
    /// it must yield to others.
    pub fn admit_links(&self, bytes_per_second: u64) {
        self.inner.slowest_link.store(bytes_per_second, Ordering::Relaxed);
    }

    /// How many bytes are here of a blob that is being fetched.
    pub fn arrived(&self, root: &Hash) -> Option<u64> {
        self.inner.downlink.arrived(root)
    }

    /// Bytes sent and received so far, and the buckets of the caps (other planes may charge theirs
    /// to them). Counts every UDP payload byte of all connections, living and dead.
    pub fn traffic(&self) -> &Arc<Traffic> {
        &self.inner.traffic
    }

    /// Connects to a peer, or does nothing if it is connected: for peers that cannot be dialed
    /// themselves and want to be reachable.
    pub async fn connect(&self, source: &Source) -> Result<(), SourceError> {
        self.inner.connect(source).await.map(|_| ())
    }

    /// The peers that are connected, with the address they are seen at and the round-trip time.
    pub fn connected(&self) -> Vec<(PeerKey, SocketAddr, Duration)> {
        let all = self.inner.peers.connected();
        all.into_iter().map(|(key, c)| (key, c.remote_address(), c.rtt())).collect()
    }

    /// Closes the connections with a peer that were opened before `at`: its process of that time is
    /// gone.
    pub fn forget_before(&self, peer: &PeerKey, at: Instant) {
        self.inner.peers.close_before(peer, at);
    }

    /// Closes all connections in order and waits (at most a second) until the others were notified. It then frees the port.
    pub async fn close(&self) {
        self.inner.endpoint.close(VarInt::from_u32(CLOSE_DONE), b"");
        let _ = tokio::time::timeout(Duration::from_secs(1), self.inner.endpoint.wait_idle()).await;
        // Connections to silent peers drain for much longer. quinn holds its last two sockets, so both are replaced.
        let Ok(address) = self.inner.endpoint.local_addr() else { return };
        let nowhere = Arc::new(Paths::new(None, address, self.inner.tunnels.clone(), mpsc::channel(1).1));
        for _ in 0..2 {
            let _ = self.inner.endpoint.rebind_abstract(nowhere.clone());
        }
    }
}

impl Inner {
    /// The served store that has the blob; the own one if none has.
    pub(super) fn store_with(&self, root: &Hash) -> Arc<BlobStore> {
        let also = self.also.read().unwrap_or_else(PoisonError::into_inner);
        let holder = also.iter().find(|store| store.contains(root) && !self.store.contains(root));
        holder.unwrap_or(&self.store).clone()
    }

    /// A connection to `source`, cached or dialed.
    pub(super) async fn connect(self: &Arc<Self>, source: &Source) -> Result<Connection, SourceError> {
        if source.peer == self.key {
            return Err(SourceError::Unreachable("the target is this peer itself".to_owned()));
        }
        peers::connect(&self.peers, &self.dialer(), source, |connection| {
            self.adopt(source.peer, connection);
        })
        .await
    }

    pub(super) fn dialer(&self) -> Dialer<'_> {
        let (endpoint, pair, tunnels) = (&self.endpoint, &self.pair, &self.tunnels);
        Dialer { endpoint, pair, caps: self.caps, tunnels, has_udp: self.has_udp }
    }

    pub(super) fn has_room_for(&self, peer: PeerKey, connection: &Connection) -> bool {
        let guest = |peer, connection: &Connection| match (self.hooks.welcome)(peer) {
            Welcome::Member => Applicant::Member,
            Welcome::Stranger | Welcome::No => {
                Applicant::NonMember(self.origin_of(connection.remote_address()))
            }
        };
        let taken = self.peers.all().into_iter().map(|(peer, connection)| guest(peer, &connection));
        (self.hooks.welcome)(peer) != Welcome::No
            && has_permit(peers::MAX_CONNECTIONS, taken, guest(peer, connection))
    }

    /// The bytes per second that a non-member must download while others wait: the minimum bandwidth
    /// divided among all permits.
    pub(super) fn least_speed(&self) -> u64 {
        self.slowest_link.load(Ordering::Relaxed) / SERVING_NON_MEMBERS as u64
    }

    /// Registers a connection and serves its peer's requests, whichever side dialed.
    pub(super) fn adopt(self: &Arc<Self>, peer: PeerKey, connection: Connection) {
        if self.peers.add(&peer, connection.clone()) {
            connection.set_receive_window(transport::receive_window(self.caps, connection.rtt()));
            if is_tunnel(connection.remote_address()) {
                tokio::spawn(end_with_tunnel(self.tunnels.clone(), connection.clone()));
            }
            if Route::of(&connection) == Route::Relayed {
                tokio::spawn(leave_relay(self.clone(), peer, connection.clone()));
            }
            tokio::spawn(serve::connection(self.clone(), peer, connection));
        } else {
            connection.close(VarInt::from_u32(CLOSE_REFUSED), b"too many connections");
        }
    }

    /// Where packets from this address come from.
    pub(super) fn origin_of(&self, address: SocketAddr) -> Origin {
        Origin::of(self.tunnels.remote(address))
    }
}

/// Closes a connection when its tunnel ends, so that the next request dials again instead of waiting for a timeout.
async fn end_with_tunnel(tunnels: Arc<Tunnels>, connection: Connection) {
    tokio::select! {
        _ = connection.closed() => {}
        () = tunnels.closed(connection.remote_address()) => connection.close(VarInt::from_u32(CLOSE_DONE), b""),
    }
}
