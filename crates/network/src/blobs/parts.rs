//! Downloads whose parts the caller assigns to sources itself. What has arrived is served at once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use driftless_protocol::Hash;
use tokio::sync::Mutex;

use super::blocking;
use super::downlink::Coming;
use super::fetch::FetchError;
use super::partial::Partial;
use super::peers::Source;
use super::plane::DataPlane;
use super::push::{Opened, refusal};
use super::store::StoreError;
use super::transfer::{ReceiveError, receive_slice};
use super::tree::group_count;
use super::wire::{Get, Reply};

/// Some chunk groups of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The blob.
    pub root: Hash,
    /// The blob's length in bytes.
    pub length: u64,
    /// The groups.
    pub groups: Range<u64>,
}

/// The unfinished blobs of one download. Nothing else may fetch them meanwhile.
pub struct PartialDownload {
    plane: DataPlane,
    open: Mutex<BTreeMap<Hash, (Arc<Partial>, Coming)>>,
}

impl PartialDownload {
    /// A download into the plane's store. It resumes what an earlier one left.
    pub fn new(plane: DataPlane) -> PartialDownload {
        PartialDownload { plane, open: Mutex::default() }
    }

    /// Whether a part is here.
    pub async fn has(&self, part: &Part) -> Result<bool, StoreError> {
        let (store, root) = (self.plane.inner.store.clone(), part.root);
        if !store.contains(&root) && !store.part_paths(&root)[0].exists() {
            return Ok(false);
        }
        let Some(partial) = self.partial(part).await? else { return Ok(true) };
        self.finish_if_complete(&partial).await?;
        Ok(partial.missing(part.groups.clone()).is_empty())
    }

    /// Fetches what is missing of a part. Cancel-safe: all verified groups are kept.
    pub async fn fetch(&self, part: &Part, source: &Source) -> Result<(), FetchError> {
        let Some(partial) = self.partial(part).await? else { return Ok(()) };
        let failed = |error| match error {
            ReceiveError::Store(error) => FetchError::Store(error),
            ReceiveError::Source(error) => {
                FetchError::NoSource { root: part.root, failures: vec![(source.peer, error)] }
            }
        };
        for groups in partial.missing(part.groups.clone()) {
            let get = Get { root: part.root, len: part.length, groups: groups.clone() };
            let opened = self.plane.inner.request(source, &get.encode()).await;
            let Opened { mut send, mut recv, reply, .. } = opened.map_err(|error| failed(error.into()))?;
            let _ = send.finish();
            match reply {
                Reply::Ok => {
                    receive_slice(&mut recv, &partial, groups, &AtomicU64::new(0)).await.map_err(failed)?
                }
                other => return Err(failed(refusal(other).into())),
            }
        }
        Ok(self.finish_if_complete(&partial).await?)
    }

    /// The part's blob, unless it is complete.
    async fn partial(&self, part: &Part) -> Result<Option<Arc<Partial>>, StoreError> {
        let (mut open, inner, root, length) =
            (self.open.lock().await, &self.plane.inner, part.root, part.length);
        if inner.store.contains(&root) {
            return Ok(None);
        }
        if let Some((partial, _)) = open.get(&root) {
            return Ok(Some(partial.clone()));
        }
        let store = inner.store.clone();
        let partial = Arc::new(blocking(move || Partial::open(store, root, length)).await?);
        open.insert(
            root,
            (partial.clone(), inner.downlink.begin(inner.uplink.priority_of(&root), partial.clone())),
        );
        Ok(Some(partial))
    }

    async fn finish_if_complete(&self, partial: &Arc<Partial>) -> Result<(), StoreError> {
        if partial.held() < group_count(partial.len()) {
            return Ok(());
        }
        let mut open = self.open.lock().await;
        let Some((partial, _still_served)) = open.remove(&partial.root()) else { return Ok(()) };
        blocking(move || partial.finish()).await
    }
}
