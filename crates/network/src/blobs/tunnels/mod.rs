//! The data plane's packets over a control connection, where UDP does not get through.
//!
//! A tunnel is one more path for the same QUIC endpoint, so authentication, access rules, priorities and bandwidth caps are
//! the same as over UDP. On the stream, each packet is preceded by its length (u16, little-endian). To QUIC, a tunnel has
//! the IPv4 dummy address of RFC 7600, with the tunnel's number as the port. Tunnels through a data relay have the odd numbers.

mod socket;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};
use futures::io::{BufReader, BufWriter};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

pub(crate) use self::socket::Paths;
use crate::control::tunnel::{MAX_RELAYED_PER_PEER, Switchboard, Tunnel};

const DUMMY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));
/// Stands for "through a new tunnel" in a list of addresses to dial.
pub(crate) const NEW_TUNNEL: SocketAddr = SocketAddr::new(DUMMY, 0);
/// The largest packet in a tunnel, in bytes.
pub(crate) const PACKET: u16 = 1452;
/// Packets that wait to be written to one tunnel: a quarter second at 100 Mbit/s. Further ones are dropped.
const OUTGOING: usize = 2048;
/// Packets of all tunnels that wait for the endpoint. When it is full, the tunnels are not read.
const ARRIVED: usize = 256;
/// Tunnels that others opened and that wait to be accepted.
const OFFERED: usize = 64;
/// Tunnels with one peer beyond which it may not open another.
const PER_PEER: usize = 4;
/// Bytes that are read or written at once.
pub(crate) const BUFFER: usize = 32 << 10;
/// A tunnel on which nothing arrives for this long is closed. Its QUIC connection has timed out by then.
pub(crate) const IDLE: Duration = Duration::from_secs(20);
/// How long UDP is tried alone if the control connection uses TCP, which suggests that UDP is blocked, ...
const HEAD_START: Duration = Duration::from_secs(1);
/// ... and if it uses QUIC: long enough for hole punching, which may need the third packet.
const HEAD_START_WITH_QUIC: Duration = Duration::from_secs(4);
/// How often a dial looks for a direct control connection.
const LOOK: Duration = Duration::from_millis(250);

/// Whether QUIC knows a tunnel by this address.
pub(crate) fn is_tunnel(address: SocketAddr) -> bool {
    address.ip().to_canonical() == DUMMY
}

/// Whether QUIC knows a tunnel through a data relay by this address.
pub(crate) fn is_relayed(address: SocketAddr) -> bool {
    is_tunnel(address) && address.port() % 2 == 1
}

/// A packet, and the number of the tunnel that it came through.
type Arrived = (u16, Vec<u8>);

/// The tunnels of one data plane.
#[derive(Debug)]
pub(crate) struct Tunnels {
    table: Mutex<Table>,
    arrived: mpsc::Sender<Arrived>,
    offered: mpsc::Sender<Tunnel>,
    /// Where, and for which session, this plane opens tunnels.
    control: OnceLock<(Arc<Switchboard>, Hash)>,
}

#[derive(Debug, Default)]
struct Table {
    open: BTreeMap<u16, Open>,
    last: u16,
}

#[derive(Debug)]
struct Open {
    peer: PeerKey,
    remote: Option<IpAddr>,
    outgoing: mpsc::Sender<Vec<u8>>,
}

impl Tunnels {
    /// Also returns the packets that arrive, for [`Paths`], and the tunnels that others open, for [`accept`](Self::accept).
    pub(crate) fn new() -> (Arc<Tunnels>, mpsc::Receiver<Arrived>, mpsc::Receiver<Tunnel>) {
        let (arrived, packets) = mpsc::channel(ARRIVED);
        let (offered, offers) = mpsc::channel(OFFERED);
        (
            Arc::new(Tunnels { table: Mutex::default(), arrived, offered, control: OnceLock::new() }),
            packets,
            offers,
        )
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses the connections of a control plane. Without a session, tunnels are only accepted.
    pub(crate) fn attach(&self, switchboard: Arc<Switchboard>, session: Option<Hash>) {
        switchboard.accept(session, self.offered.clone());
        if let Some(session) = session {
            let _ = self.control.set((switchboard, session));
        }
    }

    /// Whether this plane opens tunnels.
    pub(crate) fn can_open(&self) -> bool {
        self.control.get().is_some()
    }

    /// Waits until there is a direct control connection with `peer` and UDP has had its head start.
    pub(crate) async fn due(&self, peer: &PeerKey) {
        loop {
            match self.control.get().and_then(|(switchboard, _)| switchboard.carrier(peer)) {
                Some(carrier) => {
                    return sleep(if carrier.quic { HEAD_START_WITH_QUIC } else { HEAD_START }).await;
                }
                None => sleep(LOOK).await,
            }
        }
    }

    /// Opens a tunnel to `peer`. None without a direct control connection, or if the peer declines.
    pub(crate) async fn open(self: &Arc<Self>, peer: &PeerKey) -> Option<Opened> {
        let (switchboard, session) = self.control.get()?;
        let tunnel = switchboard.carrier(peer)?.open(*session).await?;
        Some(Opened { number: self.add(tunnel)?, tunnels: self.clone() })
    }

    /// The data relays to try for `peer`: none if a direct control connection can carry the tunnel.
    pub(crate) fn relays_to(&self, peer: &PeerKey) -> Vec<PeerKey> {
        match self.control.get() {
            Some((switchboard, _)) if switchboard.carrier(peer).is_none() => switchboard.relays(),
            _ => Vec::new(),
        }
    }

    /// Opens a tunnel to `peer` through a data relay. None if the relay is gone.
    pub(crate) async fn open_relayed(self: &Arc<Self>, relay: &PeerKey, peer: PeerKey) -> Option<Opened> {
        let (switchboard, session) = self.control.get()?;
        let tunnel = switchboard.carrier(relay)?.open_relayed(*session, peer).await?;
        Some(Opened { number: self.add(tunnel)?, tunnels: self.clone() })
    }

    /// Takes a tunnel that a peer opened. The QUIC handshake decides whether the peer is admitted.
    pub(crate) fn accept(self: &Arc<Self>, tunnel: Tunnel) {
        let others = self.lock().open.values().filter(|open| open.peer == tunnel.peer).count();
        let most = if tunnel.is_relayed { MAX_RELAYED_PER_PEER } else { PER_PEER };
        if others < most {
            self.add(tunnel);
        }
    }

    /// Gives a tunnel a number and moves its packets until it ends.
    fn add(self: &Arc<Self>, tunnel: Tunnel) -> Option<u16> {
        let Tunnel { stream, peer, remote, is_relayed } = tunnel;
        let (outgoing, queue) = mpsc::channel(OUTGOING);
        let mut table = self.lock();
        let mut numbers = (1..=u16::MAX)
            .map(|step| table.last.wrapping_add(step))
            .filter(|number| number % 2 == u16::from(is_relayed));
        let number = numbers.find(|number| *number != 0 && !table.open.contains_key(number))?;
        table.last = number;
        table.open.insert(number, Open { peer, remote, outgoing });
        let tunnels = self.clone();
        tokio::spawn(async move {
            let (reader, writer) = stream.split();
            let ended = tokio::select! {
                ended = read_packets(reader, number, &tunnels.arrived) => ended,
                ended = write_packets(writer, queue) => ended,
            };
            tracing::debug!(peer = %peer.short(), ?ended, "a tunnel closed");
            tunnels.lock().open.remove(&number);
        });
        Some(number)
    }

    fn queue(&self, number: u16) -> Option<mpsc::Sender<Vec<u8>>> {
        self.lock().open.get(&number).map(|open| open.outgoing.clone())
    }

    /// Waits until the tunnel with this address has ended.
    pub(crate) async fn closed(&self, address: SocketAddr) {
        if let Some(queue) = self.queue(address.port()) {
            queue.closed().await;
        }
    }

    /// The IP address that packets from `address` really come from.
    pub(crate) fn remote(&self, address: SocketAddr) -> Option<IpAddr> {
        if is_tunnel(address) { self.lock().open.get(&address.port())?.remote } else { Some(address.ip()) }
    }
}

/// A tunnel that this plane opened. Dropping it closes the tunnel.
pub(crate) struct Opened {
    tunnels: Arc<Tunnels>,
    number: u16,
}

impl Opened {
    /// The address to dial.
    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::new(DUMMY, self.number)
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.tunnels.lock().open.remove(&self.number);
    }
}

async fn read_packets(
    from: impl AsyncRead + Unpin,
    number: u16,
    to: &mpsc::Sender<Arrived>,
) -> io::Result<()> {
    let mut from = BufReader::with_capacity(BUFFER, from);
    loop {
        let packet = timeout(IDLE, read_packet(&mut from)).await??;
        if to.send((number, packet)).await.is_err() {
            return Ok(());
        }
    }
}

/// Reads one packet of a tunnel. An impossible length is an error.
pub(crate) async fn read_packet(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    from.read_exact(&mut length).await?;
    let length = u16::from_le_bytes(length);
    if !(1..=PACKET).contains(&length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a packet of {length} bytes")));
    }
    let mut packet = vec![0; length.into()];
    from.read_exact(&mut packet).await?;
    Ok(packet)
}

/// Writes one packet of a tunnel, without flushing.
pub(crate) async fn write_packet(to: &mut (impl AsyncWrite + Unpin), packet: &[u8]) -> io::Result<()> {
    to.write_all(&(packet.len() as u16).to_le_bytes()).await?;
    to.write_all(packet).await
}

async fn write_packets(to: impl AsyncWrite + Unpin, mut queue: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(BUFFER, to);
    while let Some(packet) = queue.recv().await {
        write_packet(&mut to, &packet).await?;
        if queue.is_empty() {
            to.flush().await?;
        }
    }
    to.close().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn packets_are_framed_by_their_length_and_impossible_lengths_are_refused() {
        let (sender, queue) = mpsc::channel(2);
        sender.try_send(vec![7; 3]).unwrap();
        sender.try_send(vec![9; 1452]).unwrap();
        drop(sender);
        let mut written = Vec::new();
        write_packets(&mut written, queue).await.unwrap();
        assert_eq!(written[..8], [3, 0, 7, 7, 7, 0xac, 0x05, 9]);
        let mut rest = &written[..];
        assert_eq!(read_packet(&mut rest).await.unwrap(), [7; 3]);
        assert_eq!(read_packet(&mut rest).await.unwrap(), [9; 1452]);
        for length in [[0, 0], [0xad, 0x05], [0xff, 0xff]] {
            let error = read_packet(&mut &length[..]).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }
}
