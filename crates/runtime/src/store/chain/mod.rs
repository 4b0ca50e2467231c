//! Stores certified blocks in append-only segment files, `chain/NNNNNNNN.blocks`.
//!
//! A file is named after the height of its first block. Its header (`driftless_protocol::agreed::archive`)
//! says whether that block continues the previous file or follows a gap that a snapshot bridges. A new file
//! is started when the current one has grown large, and `pruning` deletes old ones.

mod pruning;
mod reader;
mod walk;

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use driftless_protocol::Hash;
use driftless_protocol::agreed::archive::{self, AFTER_GAP, CONTINUES, HEADER, Kind, PREFIX};
use driftless_protocol::agreed::block::{CertifiedBlock, Height};

use super::disk::{Disk, numbered_path};
use super::error::StoreError;
use super::plain;

pub(crate) use pruning::{control_records, read_record};
pub use reader::{ChainReader, ReadBlock, TornTail};
pub(super) use walk::{Found, Torn, Walk};

const SUFFIX: &str = "blocks";

/// The location of every block, shared with the tasks that serve lagging peers.
#[derive(Debug)]
pub(super) struct Index {
    session: Hash,
    segments: RwLock<Vec<Segment>>,
}

#[derive(Debug)]
struct Segment {
    path: PathBuf,
    first: Height,
    /// Where each record ends; the first begins behind the header.
    ends: Vec<u64>,
}

impl Segment {
    fn end(&self) -> u64 {
        self.ends.last().copied().unwrap_or(HEADER as u64)
    }

    fn range(&self, height: Height) -> Option<std::ops::Range<u64>> {
        let index = usize::try_from(height.checked_sub(self.first)?).ok()?;
        let end = *self.ends.get(index)?;
        let start = index.checked_sub(1).map_or(HEADER as u64, |before| self.ends[before]);
        Some(start..end)
    }
}

impl Index {
    /// At most `max` blocks from height `from` on, as long as none is missing and their encodings
    /// together are at most `max_bytes`, but at least one if there is one.
    pub(super) fn read(
        &self,
        from: Height,
        max: usize,
        max_bytes: usize,
    ) -> Result<Vec<CertifiedBlock>, StoreError> {
        let mut blocks = Vec::new();
        let mut bytes = 0;
        while blocks.len() < max {
            let height = from.saturating_add(blocks.len() as u64);
            let Some((file, path, range)) = self.locate(height)? else { break };
            bytes += (range.end - range.start) as usize - PREFIX;
            if bytes > max_bytes && !blocks.is_empty() {
                break;
            }
            blocks.push(walk::read_record(&file, &path, self.session, height, range)?);
        }
        Ok(blocks)
    }

    /// Hands every block from height `from` on to `visit`, across gaps.
    pub(super) fn visit(
        &self,
        from: Height,
        mut visit: impl FnMut(&CertifiedBlock),
    ) -> Result<(), StoreError> {
        let runs: Vec<std::ops::Range<Height>> =
            self.segments().iter().map(|s| s.first..s.first + s.ends.len() as u64).collect();
        for height in runs.into_iter().flat_map(|run| run.start.max(from)..run.end) {
            if let Some((file, path, range)) = self.locate(height)? {
                visit(&walk::read_record(&file, &path, self.session, height, range)?);
            }
        }
        Ok(())
    }

    /// Opens the file of a block. The lock keeps it from being pruned meanwhile.
    fn locate(&self, height: Height) -> Result<Option<(File, PathBuf, std::ops::Range<u64>)>, StoreError> {
        let segments = self.segments();
        let begun = &segments[..segments.partition_point(|segment| segment.first <= height)];
        let found = begun.last().and_then(|segment| Some((&segment.path, segment.range(height)?)));
        let Some((path, range)) = found else { return Ok(None) };
        let file = plain::open(path).map_err(|error| StoreError::io(path, error))?;
        Ok(Some((file, path.clone(), range)))
    }

    fn segments(&self) -> RwLockReadGuard<'_, Vec<Segment>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The chain, open for appending.
#[derive(Debug)]
pub(super) struct Chain {
    disk: Arc<Disk>,
    folder: PathBuf,
    session: Hash,
    index: Arc<Index>,
    /// Only the last segment stays open, since every gap adds one.
    last_file: Option<File>,
    tip: Option<(Height, Hash)>,
    segment_bytes: u64,
    /// The height before which blocks were deleted, or `None` if none may be.
    start: Option<Height>,
    /// How many bytes of blocks to keep at least; `None` for all.
    pub(super) kept_bytes: Option<u64>,
    /// An append failed halfway, so the bytes after the last whole record must be removed first.
    unclean: bool,
}

impl Chain {
    /// Reads the whole chain, hands every block to `visit` and cuts an unfinished write off.
    ///
    /// Nothing up to height `acknowledged` may be missing.
    pub(super) fn open(
        disk: Arc<Disk>,
        folder: &Path,
        session: Hash,
        acknowledged: Option<Height>,
        segment_bytes: u64,
        mut visit: impl FnMut(&Found) -> Result<(), StoreError>,
    ) -> Result<(Chain, Option<Torn>), StoreError> {
        let mut walk = Walk::new(folder, session, acknowledged)?;
        let mut segments: Vec<Segment> = Vec::new();
        let mut tip = None;
        while let Some(found) = walk.next()? {
            visit(&found)?;
            let height = found.block.block.height;
            if found.opens {
                segments.push(Segment { path: found.path, first: height, ends: Vec::new() });
            }
            if let Some(segment) = segments.last_mut() {
                segment.ends.push(found.end);
            }
            tip = Some((height, found.hash));
        }
        let torn = walk.torn().cloned();
        if let Some(torn) = &torn {
            walk::cut(torn)?;
            disk.sync_folder(folder)?;
        }
        let last_file = segments.last().map(|last| open_file(&last.path)).transpose()?;
        // The previous process may have been killed before it synced its last block.
        if let Some((last, file)) = segments.last().zip(last_file.as_ref()) {
            disk.sync(file, &last.path)?;
        }
        let index = Arc::new(Index { session, segments: RwLock::new(segments) });
        let (start, folder) = (pruning::read_start(folder, session)?, folder.to_owned());
        Ok((
            Chain {
                disk,
                folder,
                session,
                index,
                last_file,
                tip,
                segment_bytes,
                start,
                kept_bytes: None,
                unclean: false,
            },
            torn,
        ))
    }

    pub(super) fn index(&self) -> &Arc<Index> {
        &self.index
    }

    /// Height and hash of the last block.
    pub(super) fn tip(&self) -> Option<(Height, Hash)> {
        self.tip
    }

    /// The height that comes next.
    pub(super) fn next(&self) -> Height {
        self.tip.map_or(1, |(height, _)| height + 1)
    }

    /// Appends the next block durably. A block that is here already is left as it is.
    pub(super) fn append(&mut self, block: &CertifiedBlock) -> Result<(), StoreError> {
        let (height, parent) = (block.block.height, block.block.parent);
        if height < self.next() {
            return self.same_as_stored(block);
        }
        if height > self.next() {
            return Err(StoreError::NotNext { expected: self.next(), found: height });
        }
        if parent != self.tip.map_or(self.session, |(_, hash)| hash) {
            return Err(StoreError::Fork { height, folder: self.folder.clone() });
        }
        self.write(block, false)
    }

    /// Appends the block of a snapshot that is ahead of the chain.
    pub(super) fn jump(&mut self, block: &CertifiedBlock) -> Result<(), StoreError> {
        if block.block.height <= self.next() { self.append(block) } else { self.write(block, true) }
    }

    fn same_as_stored(&self, block: &CertifiedBlock) -> Result<(), StoreError> {
        let height = block.block.height;
        match self.index.read(height, 1, usize::MAX)?.first() {
            // Another quorum's certificate of the same block is as good.
            Some(stored) if stored.block != block.block => {
                Err(StoreError::Fork { height, folder: self.folder.clone() })
            }
            // The block is identical, or lies in a gap that a snapshot bridged.
            _ => Ok(()),
        }
    }

    fn write(&mut self, block: &CertifiedBlock, after_gap: bool) -> Result<(), StoreError> {
        self.clean()?;
        let record = archive::encode(self.session, block);
        let current = self.index.segments().last().map(|s| (s.path.clone(), s.end()));
        let limit = self.file_limit();
        let fits = |end: u64| end + record.len() as u64 <= limit;
        self.unclean = true;
        let height = block.block.height;
        match current.zip(self.last_file.as_ref()) {
            Some(((path, end), file)) if !after_gap && fits(end) => {
                self.disk.write_at(file, &path, &record, end)?;
                self.disk.sync(file, &path)?;
                self.with_segments(|segments| {
                    if let Some(segment) = segments.last_mut() {
                        segment.ends.push(end + record.len() as u64);
                    }
                });
            }
            _ => {
                let (segment, file) = self.begin(height, after_gap, &record)?;
                self.last_file = Some(file);
                self.with_segments(|segments| segments.push(segment));
            }
        }
        self.unclean = false;
        self.tip = Some((height, block.block.hash()));
        Ok(())
    }

    /// Begins a new file with its first record.
    fn begin(&self, height: Height, after_gap: bool, record: &[u8]) -> Result<(Segment, File), StoreError> {
        let path = numbered_path(&self.folder, height, SUFFIX);
        let flag = if after_gap { AFTER_GAP } else { CONTINUES };
        let mut bytes = archive::header(Kind::Chain, self.session, [height, flag], &[]).to_vec();
        bytes.extend_from_slice(record);
        let options = driftless_platform::private_file().read(true).write(true).create_new(true).clone();
        let file = options.open(&path).map_err(|error| StoreError::io(&path, error))?;
        self.disk.write_at(&file, &path, &bytes, 0)?;
        self.disk.sync(&file, &path)?;
        self.disk.sync_folder(&self.folder)?;
        let ends = vec![bytes.len() as u64];
        Ok((Segment { path, first: height, ends }, file))
    }

    /// Removes what a failed append left behind the last whole record.
    fn clean(&mut self) -> Result<(), StoreError> {
        if !self.unclean {
            return Ok(());
        }
        let mut next = None;
        {
            let segments = self.index.segments();
            if let Some((last, file)) = segments.last().zip(self.last_file.as_ref()) {
                file.set_len(last.end()).map_err(|error| StoreError::io(&last.path, error))?;
                next = Some(last.first);
            }
        }
        for (first, path) in super::disk::numbered(&self.folder, SUFFIX)? {
            if next.is_none_or(|last| first > last) {
                self.disk.remove(&path)?;
            }
        }
        self.unclean = false;
        Ok(())
    }

    fn with_segments(&self, change: impl FnOnce(&mut Vec<Segment>)) {
        change(&mut self.index.segments.write().unwrap_or_else(PoisonError::into_inner));
    }
}

fn open_file(path: &Path) -> Result<File, StoreError> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    file.map_err(|error| StoreError::io(path, error))
}
