//! Makes a new connection with a peer: over UDP, else through a tunnel to it, else through a data relay.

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
use super::tunnels::{NEW_TUNNEL, Opened, Tunnels, is_tunnel};
use super::wire::CLOSE_REFUSED;
use crate::bandwidth::Caps;

/// Addresses of one peer that are tried.
const MAX_ADDRESSES: usize = 8;
/// The next address is tried after this long without an answer from the earlier ones.
const STAGGER: Duration = Duration::from_millis(250);
/// A dial ends after this long.
const DIAL: Duration = Duration::from_secs(10);

/// How long direct paths are tried alone: long enough for hole punching, which may need the third packet.
const HEAD_START: Duration = Duration::from_secs(5);
/// Data relays that are tried, and the time between them.
const MAX_RELAYS: u32 = 4;
const RELAY_STAGGER: Duration = Duration::from_secs(1);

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

    /// Tries [`candidates`](Self::candidates), and then the data relays. If all fail, the error is that of UDP.
    pub(crate) async fn dial(
        &self,
        peer: PeerKey,
        candidates: &[SocketAddr],
    ) -> Result<Connection, SourceError> {
        let directly = Box::pin(self.directly(peer, candidates));
        if !candidates.contains(&NEW_TUNNEL) {
            return directly.await;
        }
        with_fallback(directly, tokio::time::sleep(HEAD_START), self.through_relay(peer)).await
    }

    /// Tries [`candidates`](Self::candidates) without a relay.
    pub(crate) async fn directly(
        &self,
        peer: PeerKey,
        candidates: &[SocketAddr],
    ) -> Result<Connection, SourceError> {
        let Some(udp) = candidates.strip_suffix(&[NEW_TUNNEL]) else {
            return self.over_udp(peer, candidates).await;
        };
        with_fallback(self.over_udp(peer, udp), self.tunnels.due(&peer), self.through_tunnel(peer)).await
    }

    async fn over_udp(&self, peer: PeerKey, addresses: &[SocketAddr]) -> Result<Connection, SourceError> {
        let config = self.config(&peer, transport::transport(self.caps, true))?;
        first_to_answer(self.endpoint, config, peer, addresses).await
    }

    async fn through_tunnel(&self, peer: PeerKey) -> Option<Connection> {
        let connection = self.handshake(peer, self.tunnels.open(&peer).await?).await?;
        tracing::info!(peer = %peer.short(), "UDP does not reach this peer's data port: blobs use the control connection");
        Some(connection)
    }

    async fn through_relay(&self, peer: PeerKey) -> Option<Connection> {
        let mut attempts = FuturesUnordered::new();
        for (index, relay) in (0..MAX_RELAYS).zip(self.tunnels.relays_to(&peer)) {
            attempts.push(async move {
                tokio::time::sleep(RELAY_STAGGER * index).await;
                self.handshake(peer, self.tunnels.open_relayed(&relay, peer).await?).await
            });
        }
        loop {
            if let Some(connection) = attempts.next().await? {
                tracing::info!(peer = %peer.short(), "no direct path leads to this peer: blobs use a relay");
                return Some(connection);
            }
        }
    }

    /// Connects to `peer` through a tunnel, which stays open as long as the connection.
    async fn handshake(&self, peer: PeerKey, tunnel: Opened) -> Option<Connection> {
        let address = [tunnel.address()];
        let config = self.config(&peer, transport::tunnelled(self.caps, true)).ok()?;
        let connection = tokio::select! {
            dialed = first_to_answer(self.endpoint, config, peer, &address) => dialed.ok()?,
            () = self.tunnels.closed(address[0]) => return None,
        };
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

/// The first connection that either way gives, or the error of `preferred`. `fallback` starts when the head start is over or
/// `preferred` has failed.
async fn with_fallback(
    preferred: impl Future<Output = Result<Connection, SourceError>>,
    head_start: impl Future<Output = ()>,
    fallback: impl Future<Output = Option<Connection>>,
) -> Result<Connection, SourceError> {
    tokio::pin!(preferred, fallback);
    let dialed = tokio::select! {
        dialed = &mut preferred => dialed,
        dialed = async { head_start.await; fallback.as_mut().await } => match dialed {
            Some(connection) => return Ok(connection),
            None => return preferred.await,
        },
    };
    match dialed {
        Ok(connection) => Ok(connection),
        Err(error) => fallback.await.ok_or(error),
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
