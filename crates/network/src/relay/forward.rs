//! Moves packets between two tunnels under the relay's cap.
//!
//! Like a router, the relay always reads, and drops what it cannot send in time. Unread data would use up the flow-control
//! window of the sender's connection, which its votes need too.

use std::io;
use std::time::Duration;

use futures::io::BufReader;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::Stream;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout};

use crate::bandwidth::{Limiter, Rate};
use crate::blobs::tunnels::{BUFFER, IDLE, PACKET, read_packet, write_packet};
use crate::control::QUIC_PAYLOAD;

/// Packets that wait in one direction of a tunnel: 60 ms at 100 Mbit/s.
const MAX_QUEUED: usize = 512;
/// A packet that has waited this long is dropped.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The most packets that a tunnel sends in one turn.
const MAX_BATCH: u64 = 16;
/// The bytes that are charged for each packet of the outer connection besides its payload: 82 of IPv6, UDP and QUIC headers,
/// and half of an acknowledgement to the sender.
const OVERHEAD: u64 = 82 + 41;

/// A packet, and when it arrived.
type Queued = (Instant, Vec<u8>);

/// The bandwidth that all tunnels share.
pub(super) struct Cap {
    /// tokio's lock is fair, so busy tunnels take turns.
    limiter: Mutex<Limiter>,
    /// The packets of a turn. They fill at most half of the bucket, so that a late timer wastes no tokens.
    batch: usize,
}

impl Cap {
    pub(super) fn new(rate: Rate) -> Cap {
        let limiter = Limiter::new(rate);
        let batch = (limiter.burst() / 2 / cost(PACKET.into())).clamp(1, MAX_BATCH) as usize;
        Cap { limiter: Mutex::new(limiter), batch }
    }
}

/// What it takes of the relay's link to write this many bytes to a stream.
fn cost(bytes: u64) -> u64 {
    bytes + bytes.div_ceil(QUIC_PAYLOAD) * OVERHEAD
}

/// Runs until either tunnel ends or falls silent.
pub(super) async fn both_ways(first: Stream, second: Stream, cap: &Cap) {
    let ((from_first, to_first), (from_second, to_second)) = (first.split(), second.split());
    let ended = tokio::select! {
        ended = one_way(from_first, to_second, cap) => ended,
        ended = one_way(from_second, to_first, cap) => ended,
    };
    tracing::debug!(?ended, "a relayed tunnel closed");
}

async fn one_way(from: impl AsyncRead + Unpin, to: impl AsyncWrite + Unpin, cap: &Cap) -> io::Result<()> {
    let (queue, queued) = mpsc::channel(MAX_QUEUED);
    let receive = async move {
        let mut from = BufReader::with_capacity(BUFFER, from);
        while let Ok(Ok(packet)) = timeout(IDLE, read_packet(&mut from)).await {
            let _ = queue.try_send((Instant::now(), packet));
        }
        Ok(())
    };
    tokio::try_join!(receive, send(queued, to, cap)).map(drop)
}

async fn send(
    mut queued: mpsc::Receiver<Queued>,
    mut to: impl AsyncWrite + Unpin,
    cap: &Cap,
) -> io::Result<()> {
    let (mut packets, mut bytes) = (Vec::new(), Vec::new());
    while let Some(first) = queued.recv().await {
        let turn = cap.limiter.lock().await;
        // What arrived during the wait goes along, which saves headers.
        let all = std::iter::once(first).chain(std::iter::from_fn(|| queued.try_recv().ok()));
        packets.extend(all.filter(|(arrived, _)| arrived.elapsed() < MAX_WAIT).take(cap.batch));
        bytes.clear();
        for (_, packet) in packets.drain(..) {
            write_packet(&mut bytes, &packet).await?;
        }
        turn.acquire(cost(bytes.len() as u64)).await;
        drop(turn);
        timeout(IDLE, to.write_all(&bytes)).await??;
        timeout(IDLE, to.flush()).await??;
    }
    timeout(IDLE, to.close()).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_sender_above_the_cap_loses_packets_instead_of_being_blocked() {
        // 2,000 packets of 1,000 bytes would take 16 s at 125 kB/s.
        let packet = [&[0xe8, 0x03][..], &[7; 1000]].concat();
        let (offered, mut sent, begun) = (packet.repeat(2000), Vec::new(), Instant::now());
        one_way(&offered[..], &mut sent, &Cap::new("1Mbit".parse().unwrap())).await.unwrap();
        assert!(sent.len() < offered.len() / 2 && sent.chunks(1002).all(|one| one == packet));
        assert!(sent.len() as f64 <= 125_000.0 * (begun.elapsed().as_secs_f64() + 0.03));
    }
}
