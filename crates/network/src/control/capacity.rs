//! Limits incoming connections, with separate capacity for members and non-members.
//!
//! libp2p's own limits know neither addresses nor members: 64 silent connections would lock out all
//! peers, and 48 keys on one machine would take all the capacity.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll};

use driftless_protocol::{Hash, PeerKey};
use libp2p::core::transport::PortUse;
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent,
    ToSwarm, dummy,
};
use libp2p::{Multiaddr, PeerId};

use super::config::Limits;
use super::key::key_of;
use super::reach::ip_of;
use crate::permits::{Applicant, Origin, has_permit, is_free};

/// Decides whether a peer is in a session.
pub type Belongs = Arc<dyn Fn(&PeerKey) -> bool + Send + Sync>;

/// The members of all of this peer's sessions.
#[derive(Default)]
pub(crate) struct Members(RwLock<BTreeMap<Hash, Belongs>>);

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Members").finish_non_exhaustive()
    }
}

impl Members {
    pub(crate) fn recognise(&self, session: Hash, belongs: Belongs) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(session, belongs);
    }

    pub(crate) fn forget(&self, session: &Hash) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(session);
    }

    /// Classifies `peer` as a member, or as a non-member from this address.
    pub(crate) fn applicant(&self, peer: &PeerKey, address: &Multiaddr) -> Applicant {
        let sessions = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if sessions.values().any(|belongs| belongs(peer)) {
            return Applicant::Member;
        }
        Applicant::NonMember(origin_of(address))
    }
}

/// Where the other end of a connection is.
fn origin_of(address: &Multiaddr) -> Origin {
    Origin::of(ip_of(address))
}

#[derive(Debug, thiserror::Error)]
enum Full {
    #[error("too many handshakes are in progress, in total or from this address")]
    Handshakes,
    #[error("too many connections, in total or from non-members at this address")]
    Connections,
}

/// Admits or denies incoming connections.
pub(crate) struct Behaviour {
    handshakes: usize,
    connections: usize,
    members: Arc<Members>,
    /// Connections whose key is not known yet.
    pending: HashMap<ConnectionId, Origin>,
    established: HashMap<ConnectionId, (PeerKey, Multiaddr)>,
}

impl Behaviour {
    pub(crate) fn new(limits: &Limits, members: Arc<Members>) -> Behaviour {
        Behaviour {
            handshakes: limits.pending_incoming as usize,
            connections: limits.established_incoming as usize,
            members,
            pending: HashMap::new(),
            established: HashMap::new(),
        }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = std::convert::Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        from: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        let origin = origin_of(from);
        if !is_free(self.handshakes, self.pending.values().copied(), origin) {
            return Err(ConnectionDenied::new(Full::Handshakes));
        }
        self.pending.insert(connection, origin);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        from: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.pending.remove(&connection);
        let newcomer = key_of(&peer)
            .map_or(Applicant::NonMember(origin_of(from)), |key| self.members.applicant(&key, from));
        // A non-member may have become a member since it connected.
        let taken = self.established.values().map(|(peer, address)| self.members.applicant(peer, address));
        match has_permit(self.connections, taken, newcomer) {
            true => Ok(dummy::ConnectionHandler),
            false => Err(ConnectionDenied::new(Full::Connections)),
        }
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        match event {
            FromSwarm::ConnectionEstablished(opened) => {
                if let (ConnectedPoint::Listener { send_back_addr, .. }, Some(key)) =
                    (opened.endpoint, key_of(&opened.peer_id))
                {
                    self.established.insert(opened.connection_id, (key, send_back_addr.clone()));
                }
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.established.remove(&closed.connection_id);
            }
            FromSwarm::ListenFailure(failed) => {
                self.pending.remove(&failed.connection_id);
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}
