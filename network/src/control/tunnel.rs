//! Streams that carry a data plane's packets over a control connection, for peers that UDP does not reach.
//!
//! Either end of a connection can open one. It begins with the 32 bytes of a session's id, which select the data plane at
//! the other end; the rest belongs to the data planes (`blobs::tunnels`). Relayed connections carry none, because a relay's
//! bandwidth is a third party's. A peer that does not know the protocol declines the stream and is otherwise unaffected.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{AsyncReadExt, AsyncWriteExt, FutureExt, StreamExt};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::ReadyUpgrade;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::handler::{
    ConnectionEvent, ConnectionHandler, ConnectionHandlerEvent, FullyNegotiatedInbound,
    FullyNegotiatedOutbound, SubstreamProtocol,
};
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, Stream, StreamProtocol, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use tokio::sync::{mpsc, oneshot};

use super::key::key_of;
use super::reach::{ip_of, is_relayed};

const PROTOCOL: StreamProtocol = StreamProtocol::new("/driftless/tunnel/1");
/// Streams of one connection that are being opened at a time, in each direction.
const OPENING: usize = 8;
/// The time that a peer has to send the session's id.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// An open tunnel.
pub(crate) struct Tunnel {
    pub(crate) stream: Stream,
    pub(crate) peer: PeerKey,
    /// The IP address at the other end of the connection, if it is known.
    pub(crate) remote: Option<IpAddr>,
}

/// A connection that can carry tunnels.
#[derive(Debug, Clone)]
pub(crate) struct Carrier {
    peer: PeerKey,
    remote: Option<IpAddr>,
    /// It is a QUIC connection, so at least some UDP passes between the two peers.
    pub(crate) quic: bool,
    requests: mpsc::Sender<oneshot::Sender<Stream>>,
}

impl Carrier {
    /// Opens a tunnel to the peer's data plane for `session`. None if the peer declines or the connection ends.
    pub(crate) async fn open(self, session: Hash) -> Option<Tunnel> {
        let (request, opened) = oneshot::channel();
        self.requests.send(request).await.ok()?;
        let mut stream = opened.await.ok()?;
        stream.write_all(&session.0).await.ok()?;
        Some(Tunnel { stream, peer: self.peer, remote: self.remote })
    }
}

/// The connections that can carry tunnels, and the data planes that accept them.
#[derive(Debug, Default)]
pub(crate) struct Switchboard(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    carriers: BTreeMap<ConnectionId, Carrier>,
    /// By session. The plane under `None` accepts the tunnels of all other sessions.
    planes: BTreeMap<Option<Hash>, mpsc::Sender<Tunnel>>,
}

impl Switchboard {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the tunnels that others open for `session` to `plane`, in place of any earlier plane.
    pub(crate) fn accept(&self, session: Option<Hash>, plane: mpsc::Sender<Tunnel>) {
        let mut state = self.lock();
        state.planes.retain(|_, plane| !plane.is_closed());
        state.planes.insert(session, plane);
    }

    /// The best direct connection with `peer`: QUIC before TCP, then the newest.
    pub(crate) fn carrier(&self, peer: &PeerKey) -> Option<Carrier> {
        let state = self.lock();
        state
            .carriers
            .values()
            .filter(|carrier| carrier.peer == *peer)
            .max_by_key(|carrier| carrier.quic)
            .cloned()
    }

    /// Hands a stream that a peer opened to the data plane that it names.
    async fn route(self: Arc<Self>, mut tunnel: Tunnel) {
        let mut session = [0; 32];
        let header = tokio::time::timeout(HEADER_TIMEOUT, tunnel.stream.read_exact(&mut session)).await;
        if !matches!(header, Ok(Ok(()))) {
            return;
        }
        let state = self.lock();
        if let Some(plane) = state.planes.get(&Some(Hash(session))).or_else(|| state.planes.get(&None)) {
            // Dropping the stream tells the peer that it was not accepted.
            let _ = plane.try_send(tunnel);
        }
    }
}

/// Registers connections with the switchboard.
pub(crate) struct Behaviour(pub(crate) Arc<Switchboard>);

impl Behaviour {
    /// `path` shows the transport, and whether a relay is in between.
    fn handler(
        &self,
        connection: ConnectionId,
        peer: PeerId,
        path: &Multiaddr,
        remote: &Multiaddr,
    ) -> Handler {
        let (sender, requests) = mpsc::channel(OPENING);
        let quic = path.iter().any(|part| part == Protocol::QuicV1);
        let peer = key_of(&peer).filter(|_| !is_relayed(path));
        let carrier = peer.map(|peer| Carrier { peer, remote: ip_of(remote), quic, requests: sender });
        self.0.lock().carriers.extend(carrier.clone().map(|carrier| (connection, carrier)));
        Handler {
            connection,
            switchboard: self.0.clone(),
            carrier,
            requests,
            routing: FuturesUnordered::new(),
        }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(self.handler(connection, peer, local, remote))
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<Handler, ConnectionDenied> {
        Ok(self.handler(connection, peer, address, address))
    }

    fn on_swarm_event(&mut self, _: FromSwarm) {}

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Infallible, Infallible>> {
        Poll::Pending
    }
}

/// Opens and accepts the tunnels of one connection.
pub(crate) struct Handler {
    connection: ConnectionId,
    switchboard: Arc<Switchboard>,
    /// None on a relayed connection.
    carrier: Option<Carrier>,
    requests: mpsc::Receiver<oneshot::Sender<Stream>>,
    routing: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Drop for Handler {
    fn drop(&mut self) {
        self.switchboard.lock().carriers.remove(&self.connection);
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = ReadyUpgrade<StreamProtocol>;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = oneshot::Sender<Stream>;

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        SubstreamProtocol::new(ReadyUpgrade::new(PROTOCOL), ())
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, Self::OutboundOpenInfo, Infallible>> {
        while let Poll::Ready(Some(())) = self.routing.poll_next_unpin(cx) {}
        let Poll::Ready(Some(request)) = self.requests.poll_recv(cx) else { return Poll::Pending };
        let protocol = SubstreamProtocol::new(ReadyUpgrade::new(PROTOCOL), request);
        Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol })
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<Self::InboundProtocol, Self::OutboundProtocol, (), Self::OutboundOpenInfo>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound { protocol: stream, .. }) => {
                if let Some(carrier) = self.carrier.as_ref().filter(|_| self.routing.len() < OPENING) {
                    let tunnel = Tunnel { stream, peer: carrier.peer, remote: carrier.remote };
                    self.routing.push(self.switchboard.clone().route(tunnel).boxed());
                }
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound { protocol: stream, info }) => {
                let _ = info.send(stream);
            }
            // A failed negotiation drops its request, which is the answer.
            _ => {}
        }
    }
}
