//! Streams that carry a data plane's packets over a control connection, for peers that UDP does not reach.
//!
//! Either end of a connection can open one. It begins with the 32 bytes of a session's id, which select the data plane at
//! the other end; the rest belongs to the data planes (`blobs::tunnels`). A peer that does not know the protocol declines the
//! stream and is otherwise unaffected.
//!
//! Circuits carry no tunnels, because their bandwidth is a third party's. A [data relay](crate::relay) offers a second protocol
//! instead, in which a peer's key follows the session's id. It continues such a stream in an ordinary tunnel to that peer.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};
use futures::future::{BoxFuture, Ready, ready};
use futures::stream::FuturesUnordered;
use futures::{AsyncReadExt, AsyncWriteExt, FutureExt, StreamExt};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, ReadyUpgrade, UpgradeInfo};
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
pub(crate) const RELAY_PROTOCOL: StreamProtocol = StreamProtocol::new("/driftless/relay/1");
/// Tunnels between a data relay and one peer: half of a connection's streams.
pub(crate) const MAX_RELAYED_PER_PEER: usize = 32;
/// Streams of one connection that are being opened at a time, in each direction.
const OPENING: usize = 8;
/// The time that a peer has to send each field of a stream's header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// An open tunnel.
pub(crate) struct Tunnel {
    pub(crate) stream: Stream,
    pub(crate) peer: PeerKey,
    /// The IP address at the other end of the connection, if it is known.
    pub(crate) remote: Option<IpAddr>,
    /// Whether `peer` is a data relay, which passes the packets on.
    pub(crate) is_relayed: bool,
}

/// A tunnel that a data relay is asked to continue.
pub(crate) struct RelayRequest {
    pub(crate) from: Tunnel,
    pub(crate) session: Hash,
    pub(crate) to: PeerKey,
}

/// Asks a connection for a new stream.
type StreamRequest = (StreamProtocol, oneshot::Sender<Stream>);

/// A connection that can carry tunnels.
#[derive(Debug, Clone)]
pub(crate) struct Carrier {
    peer: PeerKey,
    remote: Option<IpAddr>,
    /// It is a QUIC connection, so at least some UDP passes between the two peers.
    pub(crate) quic: bool,
    /// The peer has said that it is a data relay.
    is_relay: bool,
    pub(super) requests: mpsc::Sender<StreamRequest>,
}

impl Carrier {
    /// Opens a tunnel to the peer's data plane for `session`. None if the peer declines or the connection ends.
    pub(crate) async fn open(self, session: Hash) -> Option<Tunnel> {
        self.open_stream(PROTOCOL, &session.0).await
    }

    /// Asks the peer, a data relay, for a tunnel to the data plane of `to`. It refuses by closing the tunnel.
    pub(crate) async fn open_relayed(self, session: Hash, to: PeerKey) -> Option<Tunnel> {
        let tunnel = self.open_stream(RELAY_PROTOCOL, [session.0, to.0].as_flattened()).await?;
        Some(Tunnel { is_relayed: true, ..tunnel })
    }

    async fn open_stream(self, protocol: StreamProtocol, header: &[u8]) -> Option<Tunnel> {
        let (request, opened) = oneshot::channel();
        self.requests.send((protocol, request)).await.ok()?;
        let mut stream = opened.await.ok()?;
        stream.write_all(header).await.ok()?;
        Some(self.tunnel(stream))
    }

    fn tunnel(&self, stream: Stream) -> Tunnel {
        Tunnel { stream, peer: self.peer, remote: self.remote, is_relayed: false }
    }
}

/// The connections that can carry tunnels, and the data planes that accept them.
#[derive(Debug, Default)]
pub(crate) struct Switchboard {
    state: Mutex<State>,
    /// Where requests go if this peer is a data relay.
    relay: Option<mpsc::Sender<RelayRequest>>,
}

#[derive(Debug, Default)]
struct State {
    carriers: BTreeMap<ConnectionId, Carrier>,
    /// The best connection with each peer. Its others are closed soon, and their tunnels with them.
    best: BTreeMap<PeerKey, ConnectionId>,
    /// By session. The plane under `None` accepts the tunnels of all other sessions.
    planes: BTreeMap<Option<Hash>, mpsc::Sender<Tunnel>>,
}

impl Switchboard {
    /// The switchboard of a data relay.
    pub(crate) fn relaying_to(relay: mpsc::Sender<RelayRequest>) -> Switchboard {
        Switchboard { state: Mutex::default(), relay: Some(relay) }
    }

    /// Whether this peer is a data relay.
    pub(crate) fn is_relay(&self) -> bool {
        self.relay.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the tunnels that others open for `session` to `plane`, in place of any earlier plane.
    pub(crate) fn accept(&self, session: Option<Hash>, plane: mpsc::Sender<Tunnel>) {
        let mut state = self.lock();
        state.planes.retain(|_, plane| !plane.is_closed());
        state.planes.insert(session, plane);
    }

    /// Records the [best](super::link::best) connection with `peer`, or that there is none.
    pub(super) fn set_best(&self, peer: PeerKey, connection: Option<ConnectionId>) {
        let best = &mut self.lock().best;
        match connection {
            Some(connection) => best.insert(peer, connection),
            None => best.remove(&peer),
        };
    }

    /// The best connection with `peer`, if it is direct.
    pub(crate) fn carrier(&self, peer: &PeerKey) -> Option<Carrier> {
        let state = self.lock();
        state.carriers.get(state.best.get(peer)?).cloned()
    }

    /// Records that a connection leads to a data relay.
    pub(crate) fn note_relay(&self, connection: ConnectionId) {
        if let Some(carrier) = self.lock().carriers.get_mut(&connection) {
            carrier.is_relay = true;
        }
    }

    /// The connected data relays, the longest connected first.
    pub(crate) fn relays(&self) -> Vec<PeerKey> {
        let mut relays = Vec::new();
        for carrier in self.lock().carriers.values() {
            if carrier.is_relay && !relays.contains(&carrier.peer) {
                relays.push(carrier.peer);
            }
        }
        relays
    }

    /// Hands a stream that a peer opened to the data plane that it names, or to the data relay.
    async fn route(self: Arc<Self>, mut tunnel: Tunnel, protocol: StreamProtocol) {
        let Some(session) = read_field(&mut tunnel.stream).await.map(Hash) else { return };
        if protocol == RELAY_PROTOCOL {
            if let (Some(to), Some(relay)) = (read_field(&mut tunnel.stream).await, &self.relay) {
                let _ = relay.try_send(RelayRequest { from: tunnel, session, to: PeerKey(to) });
            }
            return;
        }
        // A data relay opens tunnels only for others.
        tunnel.is_relayed = self.relays().contains(&tunnel.peer);
        let state = self.lock();
        if let Some(plane) = state.planes.get(&Some(session)).or_else(|| state.planes.get(&None)) {
            // Dropping the stream tells the peer that it was not accepted.
            let _ = plane.try_send(tunnel);
        }
    }
}

async fn read_field(stream: &mut Stream) -> Option<[u8; 32]> {
    let mut field = [0; 32];
    tokio::time::timeout(HEADER_TIMEOUT, stream.read_exact(&mut field)).await.ok()?.ok()?;
    Some(field)
}

/// Accepts a stream of any of these protocols, and says which it is.
pub(crate) struct AnyOf(Vec<StreamProtocol>);

impl UpgradeInfo for AnyOf {
    type Info = StreamProtocol;
    type InfoIter = Vec<StreamProtocol>;

    fn protocol_info(&self) -> Vec<StreamProtocol> {
        self.0.clone()
    }
}

impl InboundUpgrade<Stream> for AnyOf {
    type Output = (Stream, StreamProtocol);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, protocol: StreamProtocol) -> Self::Future {
        ready(Ok((stream, protocol)))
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
        let carrier =
            peer.map(|peer| Carrier { peer, remote: ip_of(remote), quic, is_relay: false, requests: sender });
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
    requests: mpsc::Receiver<StreamRequest>,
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
    type InboundProtocol = AnyOf;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = oneshot::Sender<Stream>;

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        let protocols =
            if self.switchboard.is_relay() { vec![PROTOCOL, RELAY_PROTOCOL] } else { vec![PROTOCOL] };
        SubstreamProtocol::new(AnyOf(protocols), ())
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, Self::OutboundOpenInfo, Infallible>> {
        while let Poll::Ready(Some(())) = self.routing.poll_next_unpin(cx) {}
        let Poll::Ready(Some((protocol, request))) = self.requests.poll_recv(cx) else {
            return Poll::Pending;
        };
        let protocol = SubstreamProtocol::new(ReadyUpgrade::new(protocol), request);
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
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (stream, protocol),
                ..
            }) => {
                if let Some(carrier) = self.carrier.as_ref().filter(|_| self.routing.len() < OPENING) {
                    self.routing
                        .push(self.switchboard.clone().route(carrier.tunnel(stream), protocol).boxed());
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
