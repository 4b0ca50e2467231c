//! Deletes the oldest files of the chain.
//!
//! `chain/start` names the first file that is kept, and is written before older ones are deleted. A folder without it is
//! from an earlier release, and keeps its whole chain. `chain/NNNNNNNN.control` is a copy of one snapshot's record for each
//! file, so that the members and the rules of the remaining blocks can still be followed.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use driftless_protocol::Hash;
use driftless_protocol::agreed::archive::Kind;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::basics::wire;

use super::{Chain, SUFFIX, Segment};
use crate::store::disk::{numbered, numbered_path};
use crate::store::error::StoreError;
use crate::store::folder::SessionFolder;
use crate::store::frame;
use crate::store::snapshots::{self, Listing};

const START: &str = "start";
const CONTROL: &str = "control";

/// The height before which blocks were deleted, or `None` if none may be.
pub(super) fn read_start(folder: &Path, session: Hash) -> Result<Option<Height>, StoreError> {
    match frame::read(&folder.join(START), Kind::Chain, session) {
        Err(StoreError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(|(height, _)| Some(height)),
    }
}

/// The records of former snapshots in a session's folder, by height.
pub(crate) fn control_records(folder: &SessionFolder) -> Result<Vec<(Height, PathBuf)>, StoreError> {
    numbered(&folder.chain(), CONTROL)
}

/// Reads one of [`control_records`], or the record of a present snapshot.
pub(crate) fn read_record(path: &Path, session: Hash, height: Height) -> Result<Listing, StoreError> {
    snapshots::read_listing(path, session, height)
}

impl Chain {
    /// Records that the chain starts at this height, and so allows it to be pruned.
    pub(in crate::store) fn start_at(&mut self, height: Height) -> Result<(), StoreError> {
        frame::write(&self.disk, &self.folder.join(START), Kind::Chain, self.session, height, &[])?;
        self.start = Some(height);
        Ok(())
    }

    /// The size above which a file is not continued.
    pub(super) fn file_limit(&self) -> u64 {
        self.start.and(self.kept_bytes).map_or(self.segment_bytes, |kept| self.segment_bytes.min(kept / 4))
    }

    /// Deletes what is not needed now that the snapshots go from `oldest` to `newest`.
    pub(in crate::store) fn prune(
        &mut self,
        oldest: Height,
        newest: &(Height, Listing),
    ) -> Result<(), StoreError> {
        let Some((before, kept_bytes)) = self.start.zip(self.kept_bytes) else { return Ok(()) };
        let (start, last) = {
            let segments = self.index.segments();
            let mut bytes = 0;
            let mut suffices = |segment: &&Segment| {
                bytes += segment.end();
                bytes >= kept_bytes && segment.first <= oldest
            };
            let first = |segment: &Segment| segment.first;
            (
                segments.iter().rev().find(&mut suffices).map_or(before, first),
                segments.last().map_or(1, first),
            )
        };
        let records = numbered(&self.folder, CONTROL)?;
        if last > 1 && records.last().is_none_or(|(height, _)| *height < last) {
            let (height, listing) = newest;
            let path = numbered_path(&self.folder, *height, CONTROL);
            frame::write(&self.disk, &path, Kind::Snapshot, self.session, *height, &wire::encode(listing))?;
        }
        if start <= before {
            return Ok(());
        }
        self.start_at(start)?;
        self.with_segments(|segments| segments.retain(|segment| segment.first >= start));
        // This includes files that an interrupted call has left.
        let files = numbered(&self.folder, SUFFIX)?.into_iter().chain(records);
        files.filter(|(height, _)| *height < start).try_for_each(|(_, path)| self.disk.remove(&path))
    }
}
