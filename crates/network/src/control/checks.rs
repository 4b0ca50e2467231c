//! The AutoNAT server, which lets other peers check whether they are dialable by dialling them from
//! another port.

use std::collections::HashSet;
use std::task::{Context, Poll};

use libp2p::autonat::v2::server;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm,
};
use libp2p::{Multiaddr, PeerId};

use super::reach::{Reach, ip_of};
use super::wrap::leave_connections_to;

/// AutoNAT's server. libp2p's dials any address that it is given; this wrapper refuses addresses in
/// local networks.
#[derive(Default)]
pub(crate) struct Server(server::Behaviour, HashSet<ConnectionId>);

#[derive(Debug, thiserror::Error)]
#[error("only routable addresses are checked")]
struct TooNear;

impl NetworkBehaviour for Server {
    leave_connections_to!(server::Behaviour);

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        _: Option<PeerId>,
        addresses: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let is_far = |address: &Multiaddr| ip_of(address).is_some() && Reach::of(address) == Reach::World;
        match self.1.remove(&connection) && !addresses.iter().all(is_far) {
            true => Err(ConnectionDenied::new(TooNear)),
            false => Ok(Vec::new()),
        }
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        self.0.on_swarm_event(event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        let next = self.0.poll(cx);
        if let Poll::Ready(ToSwarm::Dial { opts }) = &next {
            self.1.insert(opts.connection_id());
        }
        next
    }
}
