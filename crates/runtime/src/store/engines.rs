//! Stores the engine's part of a large checkpoint in `checkpoints/NNNNNNNN.engine`. It is streamed to disk,
//! so that the model and optimizer state are never held in memory twice. The file is sparse: Muon has no second moments for
//! its matrices, and their zeros are almost a third of a checkpoint.
//!
//! The engine's bytes carry their own hash. The method's arrays follow, as f32, and then their BLAKE3 hash. Earlier
//! releases kept those in the checkpoint's record instead, which has another marker then. If a crash causes two files
//! to be written for one number, the later one is kept.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_platform::FileExt;

use super::disk::{Disk, Replacement, numbered, numbered_path};
use super::error::StoreError;
use super::{checkpoints, plain};

pub(super) const SUFFIX: &str = "engine";
/// The marker that replaces the engine's bytes in a checkpoint; the file's number follows it.
const REFERENCE: [u8; 8] = *b"drftfile";
/// The marker of a file that has the method's arrays too.
const WITH_ARRAYS: [u8; 8] = *b"drftfil2";

/// Makes a written file durable.
type Commit = Box<dyn FnOnce() -> Result<(), StoreError> + Send>;

/// Writes and reads engine files.
#[derive(Debug, Clone)]
pub(crate) struct EngineFiles {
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
    #[cfg(test)]
    pub(crate) fn write(&self, save: impl FnOnce(&mut dyn FnMut(&[u8]))) -> Result<Vec<u8>, StoreError> {
        let (number, file) = self.write_next(save)?;
        self.disk.commit(file).map(|()| [REFERENCE, number].concat())
    }

    /// Writes the parts that `save` produces for the next checkpoint, and the method's arrays. The reference is valid once the returned function has succeeded.
    pub(crate) fn start_writing(
        &self,
        save: impl FnOnce(&mut dyn FnMut(&[u8])),
        arrays: &[&[f32]],
    ) -> Result<(Vec<u8>, Commit), StoreError> {
        let (number, file) = self.write_next(|put| {
            save(put);
            arrays.iter().for_each(|array| put(bytemuck::cast_slice(array)));
            put(hash_of(arrays.iter().copied()).as_bytes());
        })?;
        let disk = self.disk.clone();
        Ok(([WITH_ARRAYS, number].concat(), Box::new(move || disk.commit(file))))
    }

    fn write_next(
        &self,
        save: impl FnOnce(&mut dyn FnMut(&[u8])),
    ) -> Result<([u8; 8], Replacement), StoreError> {
        let number = checkpoints::next(&self.folder)?;
        let file = self.disk.write_replacement(&self.path(number), |file| {
            let mut written = Ok(());
            save(&mut |part| {
                if written.is_ok() {
                    written = file.put_sparse(part);
                }
            });
            written
        })?;
        Ok((number.to_le_bytes(), file))
    }

    /// The engine's part of a checkpoint, if it is in a file of its own.
    ///
    /// # Errors
    /// The disk, or no such file.
    #[cfg(test)]
    pub(crate) fn read(&self, part: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(file) = self.open(part)? else { return Ok(None) };
        let mut bytes = vec![0; file.length];
        file.read_at(0, &mut bytes).map(|()| Some(bytes))
    }

    /// Opens the file of a checkpoint that was stored without the arrays.
    pub(crate) fn open(&self, part: &[u8]) -> Result<Option<EngineFile>, StoreError> {
        self.open_marked(part, &REFERENCE)
    }

    /// Opens the file that a reference of [`EngineFiles::start_writing`] names. Its arrays have these lengths.
    pub(crate) fn open_with(&self, part: &[u8], lengths: &[usize]) -> Result<Option<EngineFile>, StoreError> {
        let Some(mut file) = self.open_marked(part, &WITH_ARRAYS)? else { return Ok(None) };
        let path = file.path.clone();
        let damaged = || StoreError::corrupt(&path, "its arrays do not match their hash");
        file.length = file.length.checked_sub(4 * lengths.iter().sum::<usize>() + 32).ok_or_else(damaged)?;
        let (mut at, mut hash) = (file.length, [0; 32]);
        for length in lengths {
            let mut array = vec![0.0; *length];
            file.read_at(at, bytemuck::cast_slice_mut(&mut array))?;
            file.arrays.push(array);
            at += 4 * length;
        }
        file.read_at(at, &mut hash)?;
        if hash_of(file.arrays.iter().map(Vec::as_slice)) == hash { Ok(Some(file)) } else { Err(damaged()) }
    }

    fn open_marked(&self, part: &[u8], marker: &[u8]) -> Result<Option<EngineFile>, StoreError> {
        let number = part.strip_prefix(marker).and_then(|number| number.try_into().ok());
        let Some(number) = number.map(u64::from_le_bytes) else { return Ok(None) };
        let path = self.path(number);
        let opened =
            plain::open(&path).and_then(|file| io::Result::Ok((file.metadata()?.len() as usize, file)));
        let (length, file) = opened.map_err(|error| StoreError::io(&path, error))?;
        Ok(Some(EngineFile { length, arrays: Vec::new(), file, path }))
    }

    fn path(&self, number: u64) -> PathBuf {
        numbered_path(&self.folder, number, SUFFIX)
    }
}

/// An open engine file.
pub(crate) struct EngineFile {
    /// The number of the engine's own bytes, which come first.
    pub length: usize,
    pub arrays: Vec<Vec<f32>>,
    file: File,
    path: PathBuf,
}

impl EngineFile {
    pub(crate) fn read_at(&self, offset: usize, into: &mut [u8]) -> Result<(), StoreError> {
        self.file.read_exact_at(into, offset as u64).map_err(|error| StoreError::io(&self.path, error))
    }
}

fn hash_of<'a>(arrays: impl Iterator<Item = &'a [f32]>) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for array in arrays {
        hasher.update(bytemuck::cast_slice(array));
    }
    hasher.finalize()
}

/// The size of a checkpoint's engine file, or 0 if it has none.
pub(super) fn size(folder: &Path, number: u64) -> u64 {
    numbered_path(folder, number, SUFFIX).metadata().map_or(0, |file| file.len())
}

/// Deletes the engine files of checkpoints before `from`.
pub(super) fn remove_before(disk: &Disk, folder: &Path, from: u64) -> Result<(), StoreError> {
    let old = numbered(folder, SUFFIX)?.into_iter().filter(|(number, _)| *number < from);
    old.into_iter().try_for_each(|(_, path)| disk.remove(&path))
}
