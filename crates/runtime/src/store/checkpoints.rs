//! Stores the two latest local checkpoints, as sequentially numbered files `checkpoints/NNNNNNNN.checkpoint`.
//! A very large checkpoint is kept alone.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::archive::Kind;
use driftless_protocol::planner::LARGE_CHECKPOINT;
use driftless_protocol::session::event::Checkpoint;

use super::disk::{Disk, numbered, numbered_path, remove_temporaries};
use super::error::{StoreError, Warning};
use super::{engines, frame};

const SUFFIX: &str = "checkpoint";

/// The checkpoints of a session.
#[derive(Debug)]
pub(super) struct Checkpoints {
    disk: Arc<Disk>,
    folder: PathBuf,
    session: Hash,
    /// The number of the next one.
    next: u64,
}

impl Checkpoints {
    /// Reads back the newest checkpoint that passes its check.
    pub(super) fn open(
        disk: Arc<Disk>,
        folder: PathBuf,
        session: Hash,
        warnings: &mut Vec<Warning>,
    ) -> Result<(Checkpoints, Option<Checkpoint>), StoreError> {
        remove_temporaries(&folder)?;
        let (files, next) = (numbered(&folder, SUFFIX)?, next(&folder)?);
        let mut newest = None;
        for (_, path) in files.iter().rev() {
            match frame::read(path, Kind::Checkpoint, session) {
                Ok((height, bytes)) => {
                    newest = Some(Checkpoint { height, bytes });
                    break;
                }
                Err(error @ (StoreError::Io { .. } | StoreError::Full { .. })) => return Err(error),
                Err(damage) => warnings.push(Warning::Checkpoint(Box::new(damage))),
            }
        }
        Ok((Checkpoints { disk, folder, session, next }, newest))
    }

    /// Stores a checkpoint durably, then deletes older ones.
    pub(super) fn store(&mut self, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        let path = numbered_path(&self.folder, self.next, SUFFIX);
        let Checkpoint { height, bytes } = checkpoint;
        frame::write(&self.disk, &path, Kind::Checkpoint, self.session, *height, bytes)?;
        let keep = if engines::size(&self.folder, self.next) < LARGE_CHECKPOINT { 2 } else { 1 };
        self.next += 1;
        let files = numbered(&self.folder, SUFFIX)?;
        let (old, kept) = files.split_at(files.len().saturating_sub(keep));
        old.iter().try_for_each(|(_, old)| self.disk.remove(old))?;
        kept.first().map_or(Ok(()), |(from, _)| engines::remove_before(&self.disk, &self.folder, *from))
    }
}

/// The number of the next one in a folder.
pub(super) fn next(folder: &Path) -> Result<u64, StoreError> {
    Ok(numbered(folder, SUFFIX)?.last().map_or(0, |(number, _)| number + 1))
}
