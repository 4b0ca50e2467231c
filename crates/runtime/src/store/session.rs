//! The store of one session: persists the driver's records and serves them to other peers.

use std::sync::{Arc, Mutex, PoisonError};

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{CertifiedBlock, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::election::Committees;
use driftless_protocol::agreed::manifest::SignedManifest;
use driftless_protocol::session::decide::consensus::WalRecord;
use driftless_protocol::session::event::{Record, Recovered, Snapshot};
use driftless_protocol::session::message::SnapshotOffer;

use super::acknowledged::{self, Acknowledged, Mark};
use super::chain::{Chain, Index};
use super::checkpoints::Checkpoints;
use super::disk::Disk;
use super::engines::EngineFiles;
use super::error::{StoreError, Warning};
use super::folder::{Folder, SessionFolder};
use super::journal::{self, Journal};
use super::recovery::{Shape, recover};
use super::seatings::Seatings;
use super::snapshots::Snapshots;
use super::sweep::Pending;
use super::{bar, reset};
use driftless_network::blobs::{self, BlobStore};
use driftless_network::disk_use::DiskUse;

/// How a session's files are kept.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Keep every block and blob, so that the whole run can be recomputed from the genesis state.
    pub keep_history: bool,
    /// Size above which a chain file is not continued.
    pub segment_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options { keep_history: false, segment_bytes: 64 << 20 }
    }
}

/// The open store of one session. All calls block; one thread owns it.
#[derive(Debug)]
pub struct SessionStore {
    pub(super) disk: Arc<Disk>,
    pub(super) folder: SessionFolder,
    pub(super) options: Options,
    pub(super) acknowledged: Acknowledged,
    pub(super) chain: Chain,
    pub(super) journal: Journal,
    pub(super) snapshots: Snapshots,
    pub(super) checkpoints: Checkpoints,
    pub(super) seatings: Seatings,
    pub(super) blobs: Arc<BlobStore>,
    pub(super) pages: Arc<BlobStore>,
    pub(super) offer: Arc<Mutex<Option<Arc<SnapshotOffer>>>>,
    pub(super) pending: Pending,
    pub(super) shape: Shape,
    pub(super) warnings: Vec<Warning>,
}

impl SessionStore {
    /// Creates the folder of a new or joined session. The manifest is written last, and only then is the
    /// session listed.
    pub fn create(
        folder: &Folder,
        manifest: &SignedManifest,
        charter: &Charter,
        options: Options,
    ) -> Result<SessionStore, StoreError> {
        let session = folder.session(manifest.id());
        if session.exists() {
            return Err(StoreError::SessionExists { folder: session.path().to_owned() });
        }
        let shape = checked_shape(manifest, charter)?;
        discard_unfinished(&session)?;
        let (mut store, _) = recover(session, &shape, options)?;
        store.chain.start_at(1)?;
        store.disk.replace(&store.folder.manifest_path(), &[&manifest.to_bytes()])?;
        Ok(store)
    }

    /// Opens a session's folder and reads back what its driver starts with.
    ///
    /// Call it under the folder's lock.
    pub fn open(
        folder: SessionFolder,
        charter: &Charter,
        options: Options,
    ) -> Result<(SessionStore, Recovered), StoreError> {
        let shape = checked_shape(&folder.manifest()?, charter)?;
        recover(folder, &shape, options)
    }

    /// The problems that the store recovered from when it was opened.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// The session's folder.
    pub fn folder(&self) -> &SessionFolder {
        &self.folder
    }

    /// The height of the last block.
    pub fn height(&self) -> Height {
        self.chain.next() - 1
    }

    /// Disk usage since the store was opened.
    #[cfg(test)]
    pub(crate) fn disk_use(&self) -> DiskUse {
        self.reader().disk_use()
    }

    /// Where the engine keeps its part of large checkpoints.
    pub(crate) fn engine_files(&self) -> EngineFiles {
        EngineFiles::new(self.disk.clone(), self.folder.checkpoints())
    }

    /// A read-only handle for serving other peers; cheap to clone.
    pub fn reader(&self) -> StoreReader {
        StoreReader {
            disk: self.disk.clone(),
            chain: self.chain.index().clone(),
            blobs: self.blobs.clone(),
            pages: self.pages.clone(),
            offer: self.offer.clone(),
            seatings: self.seatings.clone(),
        }
    }

    /// Persists a record. With `sync`, it and all earlier records are durable on return; without, logged
    /// inputs and signatures may be buffered until the next sync. Blobs, blocks, snapshots and checkpoints
    /// are always durable immediately.
    ///
    /// After an error the record must be treated as unwritten. It may be persisted again once there is space.
    pub fn persist(&mut self, record: &Record, sync: bool) -> Result<(), StoreError> {
        match record {
            Record::Signed(signed) => {
                let savepoint = self.journal.savepoint(Some(signed.content.slot));
                self.journal.sign(signed)?;
                self.settle(sync).inspect_err(|_| self.journal.take_back(savepoint))?;
                self.pending.signed(signed);
                return Ok(());
            }
            Record::Wal(record) => return self.log(record, sync),
            Record::Blob { root, bytes } => self.put_blob(*root, bytes)?,
            Record::Block(block) => self.append(block)?,
            Record::Snapshot(snapshot) => self.put_snapshot(snapshot)?,
            Record::Checkpoint(checkpoint) => self.checkpoints.store(checkpoint)?,
            Record::Offer(offer) => {
                self.keep_seatings(&offer.seatings)?;
                self.snapshots.keep_offer(offer)?;
            }
            Record::Seatings(blocks) => self.keep_seatings(blocks)?,
            Record::Reset(reset) => {
                reset::store(&self.disk, self.folder.path(), self.shape.session, reset)?;
            }
            Record::Bar(bar) => bar::store(&self.disk, self.folder.path(), bar.as_ref())?,
        }
        self.settle(sync)
    }

    /// Writes out what is buffered and closes the store.
    pub fn close(mut self) -> Result<(), StoreError> {
        self.settle(true)
    }

    /// Snapshots of this height and later stay; two always do.
    pub(crate) fn retain_from(&mut self, height: Height) {
        self.snapshots.retain_from(height);
    }

    /// Lets a test prune a short chain.
    #[cfg(test)]
    pub(crate) fn keep_chain(&mut self, bytes: u64) {
        self.chain.kept_bytes = Some(bytes);
    }

    /// Whether every blob is kept that a block names.
    pub(crate) fn keeps_history(&self) -> bool {
        self.options.keep_history
    }

    /// Deletes these blobs, unless the history is kept.
    pub fn forget(&self, roots: &[Hash]) -> Result<(), StoreError> {
        if self.options.keep_history {
            return Ok(());
        }
        self.blobs.remove_all(roots)?;
        Ok(())
    }

    fn log(&mut self, record: &WalRecord, sync: bool) -> Result<(), StoreError> {
        let next = self.chain.next();
        match record.height() {
            past if past < next => return self.settle(sync),
            height if height > next => return Err(StoreError::NotNext { expected: next, found: height }),
            _ => self.journal.begin(next),
        }
        let savepoint = self.journal.savepoint(None);
        self.journal.append(&record.to_bytes());
        self.settle(sync).inspect_err(|_| self.journal.take_back(savepoint))?;
        self.pending.logged(record);
        Ok(())
    }

    fn put_blob(&self, root: Hash, bytes: &[u8]) -> Result<(), StoreError> {
        if self.blobs.contains(&root) {
            return Ok(());
        }
        let found = Hash::of(bytes);
        if found != root {
            return Err(StoreError::WrongRoot { expected: root, found });
        }
        self.disk.put_blob(&self.blobs, bytes)
    }

    fn keep_seatings(&self, blocks: &[CertifiedBlock]) -> Result<(), StoreError> {
        blocks.iter().try_for_each(|block| self.seatings.keep(block))
    }

    /// The voters at every height.
    pub(crate) fn committees(&self, charter: &Charter) -> Committees {
        self.seatings.committees(charter)
    }

    fn append(&mut self, block: &CertifiedBlock) -> Result<(), StoreError> {
        self.chain.append(block)?;
        self.seatings.keep(block)?;
        self.journal.begin(self.chain.next());
        self.pending.certified(&block.block);
        block.block.closings().for_each(|closing| self.journal.closed(closing.slot));
        let arrived = block.block.arrivals().map(|arrival| &arrival.update);
        arrived.for_each(|update| self.journal.arrived(update));
        self.acknowledge()
    }

    fn put_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
        let ahead = snapshot.height() >= self.chain.next();
        match &snapshot.block {
            // Refuses the snapshot of another chain before anything is written.
            Some(block) if !ahead => self.chain.append(block)?,
            _ => {}
        }
        self.snapshots.store(snapshot)?;
        *self.offer.lock().unwrap_or_else(PoisonError::into_inner) = self.snapshots.offer().map(Arc::new);
        if let (true, Some(block)) = (ahead, &snapshot.block) {
            self.chain.jump(block)?;
            self.journal.begin(self.chain.next());
        }
        self.acknowledge()?;
        match self.snapshots.kept() {
            [(oldest, _), .., newest] => self.chain.prune(*oldest, newest),
            _ => Ok(()),
        }
    }

    /// The barrier: makes buffered records durable if a caller may be waiting for them.
    pub(super) fn settle(&mut self, sync: bool) -> Result<(), StoreError> {
        if (sync && self.journal.is_awaited()) || self.journal.is_large() {
            self.journal.sync()?;
        }
        self.acknowledge()
    }

    /// Writes down how much is durable, if that changed.
    pub(super) fn acknowledge(&mut self) -> Result<(), StoreError> {
        let mark = Mark { height: self.height(), batch: self.journal.batch() };
        if mark == self.acknowledged.mark() { Ok(()) } else { self.acknowledged.write(mark) }
    }
}

/// Reads a session's files for other peers while its store keeps writing.
#[derive(Debug, Clone)]
pub struct StoreReader {
    pub(super) disk: Arc<Disk>,
    chain: Arc<Index>,
    blobs: Arc<BlobStore>,
    pages: Arc<BlobStore>,
    offer: Arc<Mutex<Option<Arc<SnapshotOffer>>>>,
    seatings: Seatings,
}

impl StoreReader {
    /// Certified blocks from height `from` on: at most `max` (`limits::BLOCKS_PER_REPLY` in a reply) and
    /// `max_bytes` in total, but at least one if there is one. Stops at a gap in the chain.
    pub fn read_blocks(
        &self,
        from: Height,
        max: usize,
        max_bytes: usize,
    ) -> Result<Vec<CertifiedBlock>, StoreError> {
        self.chain.read(from, max, max_bytes)
    }

    /// Disk usage since the store was opened, including blobs and pages.
    pub(crate) fn disk_use(&self) -> DiskUse {
        self.disk.meter.total() + self.blobs.disk_use() + self.pages.disk_use()
    }

    /// The newest snapshot, as offered to a joining peer that knows the voters up to `since`.
    pub(crate) fn snapshot_offer(&self, since: Height) -> Option<SnapshotOffer> {
        let offer = self.offer.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let seatings = self.seatings.between(since, offer.block.block.height);
        Some(SnapshotOffer { seatings, ..offer.as_ref().clone() })
    }

    /// A blob's bytes, checked against its root. A damaged blob is deleted, so that it can be fetched again.
    pub fn blob(&self, root: &Hash) -> Result<Vec<u8>, StoreError> {
        read_or_discard(&self.blobs, root)
    }

    /// A page's bytes, checked against its root; downloaded pages are among the blobs. A damaged page is
    /// deleted, so that it can be fetched again.
    pub fn page(&self, root: &Hash) -> Result<Vec<u8>, StoreError> {
        let store = if self.pages.contains(root) { &self.pages } else { &self.blobs };
        read_or_discard(store, root)
    }

    /// Whether the blob is here.
    pub fn has_blob(&self, root: &Hash) -> bool {
        self.blobs.contains(root)
    }

    /// The folder of blobs, for the data plane.
    pub(crate) fn blobs(&self) -> &Arc<BlobStore> {
        &self.blobs
    }

    /// The folder of pages, for the data plane.
    pub(crate) fn pages(&self) -> &Arc<BlobStore> {
        &self.pages
    }
}

/// Deletes a damaged file, since it would never be fetched again while it exists.
fn read_or_discard(store: &BlobStore, root: &Hash) -> Result<Vec<u8>, StoreError> {
    let read = store.read(root);
    if let Err(error @ blobs::StoreError::Corrupt { .. }) = &read {
        tracing::warn!(%error, "deleting a damaged file");
        store.remove(root)?;
    }
    Ok(read?)
}

/// Removes the possibly torn database of an interrupted creation. Without a durability record, nothing has
/// relied on it.
fn discard_unfinished(session: &SessionFolder) -> Result<(), StoreError> {
    let relied_on = acknowledged::is_there(&session.db())?;
    if relied_on { Ok(()) } else { journal::discard(&session.sled()) }
}

fn checked_shape(manifest: &SignedManifest, charter: &Charter) -> Result<Shape, StoreError> {
    if manifest.id() == charter.session {
        Ok(Shape::from(charter))
    } else {
        Err(StoreError::WrongCharter { expected: charter.session, found: manifest.id() })
    }
}
