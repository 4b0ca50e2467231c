//! Closes connections whose other end hangs: its kernel keeps acknowledging, so TCP notices nothing.
//!
//! QUIC lives in the process and falls silent with it: its own timeout ends such a connection. On TCP,
//! and through a relay, pings are more frequent, and what counts is when the last one was answered:
//! libp2p reports no first failure of a ping, and the second one only after the ten seconds in which a
//! stream may be negotiated.

use std::collections::HashMap;
use std::task::{Context, Poll};
use std::time::Duration;

use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::{
    CloseConnection, ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId, ping};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

/// Time between pings on TCP.
const PING: Duration = Duration::from_secs(3);
/// A TCP connection without an answer for this long is closed.
const SILENT: Duration = Duration::from_secs(10);
/// On QUIC this many pings may go unanswered: a process may hang behind sockets that live.
const MISSED: u32 = 3;
/// How often that is looked at.
const LOOK: Duration = Duration::from_secs(1);

/// Pings every connection, and closes those that do not answer.
pub(crate) struct Behaviour {
    quic: ping::Behaviour,
    tcp: ping::Behaviour,
    /// The interval at which the deadlines are checked.
    awaited: HashMap<ConnectionId, (PeerId, Instant, Duration)>,
    /// The timeout on QUIC.
    timeout: Duration,
    look: Interval,
}

impl Behaviour {
    /// `every` is the time between pings on QUIC.
    pub(crate) fn new(every: Duration) -> Behaviour {
        let pings = |every| ping::Behaviour::new(ping::Config::new().with_interval(every));
        let mut look = interval(LOOK);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Behaviour {
            quic: pings(every),
            tcp: pings(every.min(PING)),
            awaited: HashMap::new(),
            timeout: MISSED * every,
            look,
        }
    }

    fn pings(&mut self, connection: ConnectionId, peer: PeerId, address: &Multiaddr) -> &mut ping::Behaviour {
        let hides = address.iter().any(|part| matches!(part, Protocol::Tcp(_) | Protocol::P2pCircuit));
        let (pings, timeout) = if hides { (&mut self.tcp, SILENT) } else { (&mut self.quic, self.timeout) };
        self.awaited.insert(connection, (peer, Instant::now() + timeout, timeout));
        pings
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<ping::Behaviour>;
    type ToSwarm = std::convert::Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let pings = self.pings(connection, peer, local);
        pings.handle_established_inbound_connection(connection, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let pings = self.pings(connection, peer, address);
        pings.handle_established_outbound_connection(connection, peer, address, role, port_use)
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        if let FromSwarm::ConnectionClosed(closed) = event {
            self.awaited.remove(&closed.connection_id);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        _: PeerId,
        connection: ConnectionId,
        answer: THandlerOutEvent<Self>,
    ) {
        if let (Ok(_), Some((_, until, timeout))) = (answer, self.awaited.get_mut(&connection)) {
            *until = Instant::now() + *timeout;
        }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<std::convert::Infallible, THandlerInEvent<Self>>> {
        while self.look.poll_tick(cx).is_ready() {
            let now = Instant::now();
            let silent = self.awaited.iter().find(|(_, (_, until, _))| *until <= now);
            let Some((connection, peer_id)) = silent.map(|(id, (peer, ..))| (*id, *peer)) else { continue };
            // The others' turn comes with the next looks.
            self.look.reset_immediately();
            self.awaited.remove(&connection);
            tracing::info!(peer = %peer_id, "the peer does not answer: closing a connection");
            return Poll::Ready(ToSwarm::CloseConnection {
                peer_id,
                connection: CloseConnection::One(connection),
            });
        }
        Poll::Pending
    }
}
