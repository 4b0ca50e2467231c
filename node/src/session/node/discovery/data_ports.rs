//! The UDP ports of the sessions' data planes: side by side, so that a person can forward them as a range.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tokio::sync::watch;

use crate::blobs::{BindError, DataPlane};

/// So many ports are tried before any other is taken.
const SIDE_BY_SIDE: u16 = 8;

/// Hands out the ports; cheap to clone.
#[derive(Clone)]
pub(crate) struct DataPorts {
    /// The first session listens here.
    first: SocketAddr,
    taken: watch::Sender<BTreeSet<u16>>,
}

impl DataPorts {
    pub fn from(first: SocketAddr) -> DataPorts {
        DataPorts { first, taken: watch::Sender::default() }
    }

    /// A place that nobody needs to know.
    pub fn any(&self) -> SocketAddr {
        SocketAddr::new(self.first.ip(), 0)
    }

    /// Where a data plane may listen, best first; the only session has the one port that was asked for.
    fn places(&self) -> Vec<SocketAddr> {
        if self.first.port() == 0 || self.taken.borrow().is_empty() {
            return vec![self.first];
        }
        let side_by_side = (0..SIDE_BY_SIDE).filter_map(|next| self.first.port().checked_add(next));
        side_by_side.map(|port| SocketAddr::new(self.first.ip(), port)).chain([self.any()]).collect()
    }

    /// Starts a data plane at the first place that is free.
    pub fn bind<T>(
        &self,
        start: impl Fn(SocketAddr) -> Result<(DataPlane, T), BindError>,
    ) -> Result<(DataPlane, T), BindError> {
        let places = self.places();
        let mut bound = start(places[0]);
        for at in &places[1..] {
            if !matches!(bound, Err(BindError::Listen { .. })) {
                break;
            }
            bound = start(*at);
        }
        let (plane, events) = bound?;
        if let Ok(local) = plane.local_addr() {
            self.taken.send_if_modified(|taken| taken.insert(local.port()));
        }
        Ok((plane, events))
    }

    /// A session ended.
    pub fn release(&self, port: u16) {
        self.taken.send_if_modified(|taken| taken.remove(&port));
    }

    /// The ports that are in use, now and later.
    pub fn taken(&self) -> watch::Receiver<BTreeSet<u16>> {
        self.taken.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::bandwidth::Caps;
    use crate::blobs::{BlobStore, Hooks, Welcome};
    use crate::session::node::EVERYWHERE;
    use crate::store::Folder;

    #[tokio::test]
    async fn sessions_have_ports_side_by_side() {
        let dir = tempfile::tempdir().unwrap();
        let (_, first) = EVERYWHERE.resolve(&Folder::create(dir.path()).unwrap()).unwrap();
        let store = Arc::new(BlobStore::open(dir.path().join("blobs")).unwrap());
        let hooks = Hooks { welcome: Arc::new(|_| Welcome::No), accept: Arc::new(|_, _, _| false) };
        let ports = DataPorts::from(first);
        let open = || {
            let start = |at| DataPlane::bind(at, [1; 32], store.clone(), Caps::default(), hooks.clone());
            ports.bind(start).unwrap().0
        };
        let planes = [open(), open(), open()];
        let found: Vec<u16> = planes.iter().map(|plane| plane.local_addr().unwrap().port()).collect();
        assert_eq!(found[0], first.port());
        assert!(found[1] > found[0] && found[2] > found[1], "{found:?}");
        assert!(found[2] < first.port() + SIDE_BY_SIDE, "{found:?}");
        assert_eq!(*ports.taken().borrow(), found.iter().copied().collect());
        ports.release(found[1]);
        assert_eq!(*ports.taken().borrow(), [found[0], found[2]].into());
    }
}
