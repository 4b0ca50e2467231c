//! Stores the engine's part of a large checkpoint in `checkpoints/NNNNNNNN.engine`. It is streamed to disk,
//! so that the model and optimizer state are never held in memory twice.
//!
//! The contents carry their own hash. If a crash causes two files to be written for one number, the later one
//! is kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::{Disk, numbered, numbered_path};
use super::error::StoreError;
use super::{checkpoints, plain};

pub(super) const SUFFIX: &str = "engine";
/// The marker that replaces the engine's bytes in a checkpoint; the file's number follows it.
const REFERENCE: [u8; 8] = *b"drftfile";

/// Writes and reads engine files.
#[derive(Debug, Clone)]
pub struct EngineFiles {
    disk: Arc<Disk>,
    folder: PathBuf,
}

impl EngineFiles {
    pub(super) fn new(disk: Arc<Disk>, folder: PathBuf) -> EngineFiles {
        EngineFiles { disk, folder }
    }

    /// Writes the parts that `save` produces for the next checkpoint, and returns the reference to store in
    /// it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, save: impl FnOnce(&mut dyn FnMut(&[u8]))) -> Result<Vec<u8>, StoreError> {
        let number = checkpoints::next(&self.folder)?;
        self.disk.replace_by(&self.path(number), |file| {
            let mut written = Ok(());
            save(&mut |part| {
                if written.is_ok() {
                    written = file.put(part);
                }
            });
            written
        })?;
        Ok([REFERENCE, number.to_le_bytes()].concat())
    }

    /// The engine's part of a checkpoint, if it is in a file of its own.
    ///
    /// # Errors
    /// The disk, or no such file.
    pub fn read(&self, part: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let number = part.strip_prefix(&REFERENCE).and_then(|number| number.try_into().ok());
        let Some(number) = number.map(u64::from_le_bytes) else { return Ok(None) };
        let path = self.path(number);
        let failed = |error| StoreError::io(&path, error);
        let mut file = plain::open(&path).map_err(failed)?;
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut file, &mut bytes).map_err(failed)?;
        Ok(Some(bytes))
    }

    fn path(&self, number: u64) -> PathBuf {
        numbered_path(&self.folder, number, SUFFIX)
    }
}

/// Deletes the engine files of checkpoints before `from`.
pub(super) fn remove_before(disk: &Disk, folder: &Path, from: u64) -> Result<(), StoreError> {
    let old = numbered(folder, SUFFIX)?.into_iter().filter(|(number, _)| *number < from);
    old.into_iter().try_for_each(|(_, path)| disk.remove(&path))
}
