//! Accepts the connections and tunnels that others open.

use std::sync::Arc;
use std::time::Duration;

use quinn::{Incoming, ServerConfig, VarInt};
use tokio::sync::mpsc;

use super::plane::Inner;
use super::transport;
use super::tunnels::is_tunnel;
use super::wire::CLOSE_REFUSED;
use crate::control::tunnel::Tunnel;
use crate::permits::Permits;

/// Handshakes in progress at a time.
const HANDSHAKES: usize = 64;
/// A handshake ends after this long.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// The next handshake; meanwhile, accepts the tunnels that others open. None once the endpoint is closed.
async fn next_incoming(inner: &Inner, offers: &mut mpsc::Receiver<Tunnel>) -> Option<Incoming> {
    loop {
        tokio::select! {
            incoming = inner.endpoint.accept() => return incoming,
            Some(tunnel) = offers.recv() => inner.tunnels.accept(tunnel),
        }
    }
}

/// Runs until the endpoint is closed.
pub(super) async fn accept_all(
    inner: Arc<Inner>,
    mut offers: mpsc::Receiver<Tunnel>,
    tunnel_server: Arc<ServerConfig>,
) {
    let handshakes = Permits::new(HANDSHAKES);
    while let Some(incoming) = next_incoming(&inner, &mut offers).await {
        let Some(permit) = handshakes.take(inner.origin_of(incoming.remote_address())) else {
            incoming.refuse();
            continue;
        };
        // Under pressure only those that prove their address are worth a signature.
        if handshakes.taken() > HANDSHAKES / 2 && !incoming.remote_address_validated() {
            let _ = incoming.retry();
            continue;
        }
        let (inner, tunnel_server) = (inner.clone(), tunnel_server.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let tunnelled = is_tunnel(incoming.remote_address());
            let accepted = if tunnelled { incoming.accept_with(tunnel_server) } else { incoming.accept() };
            let Ok(connecting) = accepted else { return };
            let Ok(Ok(connection)) = tokio::time::timeout(HANDSHAKE, connecting).await else { return };
            match transport::remote_key(&connection) {
                Some(peer) if inner.has_room_for(peer, &connection) => inner.adopt(peer, connection),
                peer => {
                    tracing::debug!(?peer, address = %connection.remote_address(), "not admitted");
                    connection.close(VarInt::from_u32(CLOSE_REFUSED), b"not admitted");
                }
            }
        });
    }
}
