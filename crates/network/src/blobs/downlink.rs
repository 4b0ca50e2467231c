//! Download priorities: incoming pushes wait while blobs of earlier slots are still being fetched.
//!
//! Otherwise the last peer to get a slot's contributions would share its link between them and the next
//! slot's pushes, be late with its own push, and delay all peers again. On saturated links that can
//! repeat for minutes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use driftless_protocol::Hash;
use driftless_protocol::session::LONGEST_WAIT;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::partial::Partial;
use super::tree::GROUP;
use super::uplink::MOVES;

/// The fetches in progress, with their priorities.
#[derive(Default)]
pub(crate) struct Downlink {
    coming: Mutex<Vec<(u64, Arc<Partial>)>>,
    ended: Notify,
}

/// A fetch, until it is dropped.
pub(crate) struct Coming {
    downlink: Arc<Downlink>,
    partial: Arc<Partial>,
}

impl Downlink {
    fn lock(&self) -> MutexGuard<'_, Vec<(u64, Arc<Partial>)>> {
        self.coming.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A fetch begins.
    pub(crate) fn begin(self: &Arc<Self>, priority: u64, partial: Arc<Partial>) -> Coming {
        self.lock().push((priority, partial.clone()));
        Coming { downlink: self.clone(), partial }
    }

    /// A blob that is being fetched.
    pub(crate) fn partial(&self, root: &Hash) -> Option<Arc<Partial>> {
        self.lock().iter().find(|(_, partial)| partial.root() == *root).map(|(_, partial)| partial.clone())
    }

    /// How much is here of it, in bytes.
    pub(crate) fn arrived(&self, root: &Hash) -> Option<u64> {
        self.partial(root).map(|partial| (partial.held() * GROUP).min(partial.len()))
    }

    /// The number of groups received by higher-priority fetches, if there are any.
    fn earlier(&self, priority: u64) -> Option<u64> {
        let coming = self.lock();
        coming
            .iter()
            .filter(|(other, _)| *other < priority)
            .map(|(_, partial)| partial.held())
            .reduce(|a, b| a + b)
    }

    /// Waits, for a limited time, until no higher-priority fetch is making progress.
    pub(crate) async fn turn(&self, priority: u64) {
        let waiting = async {
            loop {
                let ended = self.ended.notified();
                let Some(held) = self.earlier(priority) else { return };
                if timeout(MOVES, ended).await.is_err() && self.earlier(priority) == Some(held) {
                    return;
                }
            }
        };
        let _ = timeout(Duration::from_micros(LONGEST_WAIT.0), waiting).await;
    }
}

impl Drop for Coming {
    fn drop(&mut self) {
        self.downlink.lock().retain(|(_, partial)| !Arc::ptr_eq(partial, &self.partial));
        self.downlink.ended.notify_waiters();
    }
}
