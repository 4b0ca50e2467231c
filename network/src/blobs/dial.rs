//! Makes a new connection with a peer: over UDP, or through a tunnel if that is slow to succeed or fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::PeerKey;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use libp2p_identity::Keypair;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, TransportConfig, VarInt};

use super::peers::SourceError;
use super::transport;
use super::tunnels::{NEW_TUNNEL, Tunnels, is_tunnel};
use super::wire::CLOSE_REFUSED;
use crate::bandwidth::Caps;

/// Addresses of one peer that are tried.
const MAX_ADDRESSES: usize = 8;
/// The next address is tried after this long without an answer from the earlier ones.
const STAGGER: Duration = Duration::from_millis(250);
/// A dial ends after this long.
const DIAL: Duration = Duration::from_secs(10);

/// What a data plane dials with.
pub(crate) struct Dialer<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) pair: &'a Keypair,
    pub(crate) caps: Caps,
    pub(crate) tunnels: &'a Arc<Tunnels>,
    pub(crate) has_udp: bool,
}

impl Dialer<'_> {
    /// What to try for a peer that has these addresses.
    pub(crate) fn candidates(&self, addresses: &[SocketAddr]) -> Vec<SocketAddr> {
        let udp = addresses.iter().copied().filter(|address| self.has_udp && !is_tunnel(*address));
        udp.take(MAX_ADDRESSES).chain(self.tunnels.can_open().then_some(NEW_TUNNEL)).collect()
    }

    /// Tries [`candidates`](Self::candidates). If all fail, the error is that of UDP.
    pub(crate) async fn dial(
        &self,
        peer: PeerKey,
        candidates: &[SocketAddr],
    ) -> Result<Connection, SourceError> {
        let Some(udp) = candidates.strip_suffix(&[NEW_TUNNEL]) else {
            return self.over_udp(peer, candidates).await;
        };
        let over_udp = self.over_udp(peer, udp);
        tokio::pin!(over_udp);
        let failed = tokio::select! {
            dialed = &mut over_udp => match dialed {
                Ok(connection) => return Ok(connection),
                Err(error) => Some(error),
            },
            () = self.tunnels.due(&peer) => None,
        };
        if let Some(error) = failed {
            return self.through_tunnel(peer).await.ok_or(error);
        }
        let through_tunnel = self.through_tunnel(peer);
        tokio::pin!(through_tunnel);
        tokio::select! {
            dialed = &mut over_udp => match dialed {
                Ok(connection) => Ok(connection),
                Err(error) => through_tunnel.await.ok_or(error),
            },
            dialed = &mut through_tunnel => match dialed {
                Some(connection) => Ok(connection),
                None => over_udp.await,
            },
        }
    }

    async fn over_udp(&self, peer: PeerKey, addresses: &[SocketAddr]) -> Result<Connection, SourceError> {
        let config = self.config(&peer, transport::transport(self.caps, true))?;
        first_to_answer(self.endpoint, config, peer, addresses).await
    }

    async fn through_tunnel(&self, peer: PeerKey) -> Option<Connection> {
        let tunnel = self.tunnels.open(&peer).await?;
        let address = [tunnel.address()];
        let config = self.config(&peer, transport::tunnelled(self.caps, true)).ok()?;
        let connection = tokio::select! {
            dialed = first_to_answer(self.endpoint, config, peer, &address) => dialed.ok()?,
            () = self.tunnels.closed(address[0]) => return None,
        };
        tracing::info!(peer = %peer.short(), "UDP does not reach this peer's data port: blobs use the control connection");
        let watched = connection.clone();
        tokio::spawn(async move {
            watched.closed().await;
            drop(tunnel);
        });
        Some(connection)
    }

    fn config(&self, peer: &PeerKey, settings: Arc<TransportConfig>) -> Result<ClientConfig, SourceError> {
        transport::client(self.pair, peer, settings)
            .map_err(|error| SourceError::Unreachable(error.to_string()))
    }
}

/// Dials the addresses one after the other, each without waiting long for the ones before.
async fn first_to_answer(
    endpoint: &Endpoint,
    config: ClientConfig,
    peer: PeerKey,
    addresses: &[SocketAddr],
) -> Result<Connection, SourceError> {
    let mut attempts: FuturesUnordered<_> = addresses
        .iter()
        .enumerate()
        .map(|(index, address)| {
            let config = config.clone();
            async move {
                tokio::time::sleep(STAGGER * index as u32).await;
                // The name is not looked at: the key is what is checked.
                let connecting = endpoint
                    .connect_with(config, *address, "l")
                    .map_err(|error| SourceError::Unreachable(format!("{address}: {error}")))?;
                connecting.await.map_err(|error| dial_error(*address, error))
            }
        })
        .collect();
    let mut failure = SourceError::Unreachable("no address is known".to_owned());
    let all = async {
        while let Some(result) = attempts.next().await {
            match result {
                Ok(connection) => return Some(connection),
                Err(error) => {
                    // An answer from the wrong peer is more informative than silence elsewhere.
                    if failure != SourceError::WrongPeer {
                        failure = error;
                    }
                }
            }
        }
        None
    };
    match tokio::time::timeout(DIAL, all).await {
        Ok(Some(connection)) if transport::remote_key(&connection) == Some(peer) => Ok(connection),
        Ok(Some(connection)) => {
            connection.close(VarInt::from_u32(CLOSE_REFUSED), b"");
            Err(SourceError::WrongPeer)
        }
        Ok(None) => Err(failure),
        Err(_) => Err(SourceError::Unreachable(format!("no answer in {} s", DIAL.as_secs()))),
    }
}

fn dial_error(address: SocketAddr, error: ConnectionError) -> SourceError {
    // TLS alerts live at 0x100 and above; ours is a certificate with another key.
    const CRYPTO: std::ops::Range<u64> = 0x100..0x200;
    match &error {
        ConnectionError::TransportError(cause) if CRYPTO.contains(&u64::from(cause.code)) => {
            SourceError::WrongPeer
        }
        ConnectionError::ApplicationClosed(_) => SourceError::from(error),
        _ => SourceError::Unreachable(format!("{address}: {error}")),
    }
}
