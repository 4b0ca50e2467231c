//! The UDP socket and all tunnels, as one socket for quinn.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::sync::mpsc;

use super::{Arrived, DUMMY, Tunnels, is_tunnel};

/// Packets that quinn may hand over in one call if there is no UDP socket.
const SEGMENTS: usize = 10;

/// Sends each packet by the path that its address names.
#[derive(Debug)]
pub(crate) struct Paths {
    udp: Option<Arc<dyn AsyncUdpSocket>>,
    local: SocketAddr,
    tunnels: Arc<Tunnels>,
    arrived: Mutex<mpsc::Receiver<Arrived>>,
    /// Alternates, so that neither kind of path starves the other.
    tunnels_first: AtomicBool,
}

impl Paths {
    pub(crate) fn new(
        udp: Option<Arc<dyn AsyncUdpSocket>>,
        local: SocketAddr,
        tunnels: Arc<Tunnels>,
        arrived: mpsc::Receiver<Arrived>,
    ) -> Paths {
        Paths { udp, local, tunnels, arrived: Mutex::new(arrived), tunnels_first: AtomicBool::new(false) }
    }

    /// Takes packets from the tunnels; returns how many.
    fn poll_tunnels(&self, cx: &mut Context, buffers: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
        // quinn expects the address family of its socket.
        let ip = match (DUMMY, self.local) {
            (IpAddr::V4(ip), SocketAddr::V6(_)) => ip.to_ipv6_mapped().into(),
            _ => DUMMY,
        };
        let mut arrived = self.arrived.lock().unwrap_or_else(PoisonError::into_inner);
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(meta) {
            let Poll::Ready(Some((number, packet))) = arrived.poll_recv(cx) else { break };
            let len = packet.len().min(buffer.len());
            buffer[..len].copy_from_slice(&packet[..len]);
            *meta = RecvMeta { addr: SocketAddr::new(ip, number), len, stride: len, ecn: None, dst_ip: None };
            count += 1;
        }
        count
    }
}

impl AsyncUdpSocket for Paths {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        match &self.udp {
            Some(udp) => udp.clone().create_io_poller(),
            None => Box::pin(AlwaysWritable),
        }
    }

    /// As in any network, a packet that has no path or meets a full queue is lost.
    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        if !is_tunnel(transmit.destination) {
            return self.udp.as_ref().map_or(Ok(()), |udp| udp.try_send(transmit));
        }
        if let Some(queue) = self.tunnels.queue(transmit.destination.port()) {
            let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
            for packet in transmit.contents.chunks(size) {
                let _ = queue.try_send(packet.to_vec());
            }
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let first = self.tunnels_first.fetch_xor(true, Ordering::Relaxed);
        for from_tunnels in [first, !first] {
            if from_tunnels {
                if let count @ 1.. = self.poll_tunnels(cx, buffers, meta) {
                    return Poll::Ready(Ok(count));
                }
            } else if let Some(udp) = &self.udp
                && let Poll::Ready(received) = udp.poll_recv(cx, buffers, meta)
            {
                return Poll::Ready(received);
            }
        }
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn may_fragment(&self) -> bool {
        self.udp.as_ref().is_some_and(|udp| udp.may_fragment())
    }

    fn max_transmit_segments(&self) -> usize {
        self.udp.as_ref().map_or(SEGMENTS, |udp| udp.max_transmit_segments())
    }

    fn max_receive_segments(&self) -> usize {
        self.udp.as_ref().map_or(1, |udp| udp.max_receive_segments())
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
