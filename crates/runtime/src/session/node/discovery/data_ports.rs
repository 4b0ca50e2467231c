//! Allocates the UDP ports of the sessions' data planes consecutively, so that they can be forwarded as a
//! range.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use driftless_network::blobs::{BindError, DataSocket};

/// Number of consecutive ports tried before an arbitrary one is used.
const SIDE_BY_SIDE: u16 = 8;

/// How often, and at which interval, a port is tried that the tasks of a stopped session still hold.
const RELEASE_POLLS: u32 = 60;
const RELEASE_POLL: Duration = Duration::from_millis(50);

/// Hands out the ports; cheap to clone.
#[derive(Clone)]
pub(crate) struct DataPorts {
    /// The address that was asked for; None if the node uses no UDP.
    first: Option<SocketAddr>,
    /// The first session's socket. It is bound when the node starts, so no other program can take the port in between.
    reserved: Arc<Mutex<Option<DataSocket>>>,
    taken: watch::Sender<BTreeSet<u16>>,
    /// The public address that the router forwards to each port.
    forwarded: watch::Sender<BTreeMap<u16, SocketAddr>>,
}

impl DataPorts {
    /// Binds the first session's port.
    pub(crate) fn reserve(first: SocketAddr) -> Result<DataPorts, BindError> {
        let reserved = Arc::new(Mutex::new(Some(DataSocket::bind(first)?)));
        Ok(DataPorts { first: Some(first), reserved, ..DataPorts::none() })
    }

    /// For a node whose blobs travel only in tunnels.
    pub(crate) fn none() -> DataPorts {
        let (reserved, taken, forwarded) = Default::default();
        DataPorts { first: None, reserved, taken, forwarded }
    }

    /// A socket on a port that the system chooses.
    pub(crate) fn any(&self) -> Result<DataSocket, BindError> {
        self.first.map_or(Ok(DataSocket::none()), |first| DataSocket::bind(SocketAddr::new(first.ip(), 0)))
    }

    /// A socket for a session: the reserved one, else the next free port, else any port.
    pub(crate) fn take(&self) -> Result<DataSocket, BindError> {
        let reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner).take();
        let socket = reserved.or_else(|| self.next_free()).map_or_else(|| self.any(), Ok)?;
        self.taken.send_if_modified(|taken| taken.insert(socket.address().port()));
        Ok(socket)
    }

    /// Waits briefly for the first port after its session has stopped, since a firewall may admit only that one.
    pub(crate) async fn await_first(&self) {
        let is_wanted =
            |first: &SocketAddr| first.port() != 0 && !self.taken.borrow().contains(&first.port());
        let Some(first) = self.first.filter(is_wanted) else { return };
        for _ in 0..RELEASE_POLLS {
            {
                let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
                *reserved = reserved.take().or_else(|| DataSocket::bind(first).ok());
                if reserved.is_some() {
                    return;
                }
            }
            tokio::time::sleep(RELEASE_POLL).await;
        }
    }

    /// Frees the reserved port.
    pub(crate) fn close(&self) {
        self.reserved.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    fn next_free(&self) -> Option<DataSocket> {
        let first = self.first?;
        let mut ports = (0..SIDE_BY_SIDE).filter_map(|next| first.port().checked_add(next));
        ports.find_map(|port| DataSocket::bind(SocketAddr::new(first.ip(), port)).ok())
    }

    /// Frees the port of a session that ended.
    pub(crate) fn release(&self, port: u16) {
        self.taken.send_if_modified(|taken| taken.remove(&port));
    }

    /// Whether the node listens at this address of its machine.
    pub(crate) fn covers(&self, ip: IpAddr) -> bool {
        self.first.is_some_and(|first| first.ip().is_unspecified() || first.ip() == ip)
    }

    pub(crate) fn set_forwarded(&self, forwarded: BTreeMap<u16, SocketAddr>) {
        self.forwarded.send_replace(forwarded);
    }

    /// The public address that leads to a port, if its number is another one there.
    pub(crate) fn other_outer(&self, port: u16) -> Option<SocketAddr> {
        self.forwarded.borrow().get(&port).copied().filter(|outer| outer.port() != port)
    }

    /// Watches the ports in use.
    pub(crate) fn taken(&self) -> watch::Receiver<BTreeSet<u16>> {
        self.taken.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_port_is_held_from_the_start_and_later_sessions_get_the_next_ones() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let ports = (19_000..20_000).find_map(|port| DataPorts::reserve(at(port)).ok()).unwrap();
        let first = ports.first.unwrap();
        assert!(std::net::UdpSocket::bind(first).is_err(), "the port is not held");
        let sockets = [(); 3].map(|()| ports.take().unwrap());
        let found: Vec<u16> = sockets.iter().map(|socket| socket.address().port()).collect();
        assert_eq!(found[0], first.port());
        assert!(found[1] > found[0] && found[2] > found[1], "{found:?}");
        assert!(found[2] < first.port() + SIDE_BY_SIDE, "{found:?}");
        assert_eq!(*ports.taken().borrow(), found.iter().copied().collect());
        ports.release(found[1]);
        assert_eq!(*ports.taken().borrow(), [found[0], found[2]].into());
    }
}
