//! The bytes of a text, either embedded or memory-mapped.

use super::DataError;
use memmap2::Mmap;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::path::Path;

/// The bytes of a file that a pass over it reads before it releases them.
pub(super) const RESIDENT: usize = 16 << 20;

/// Read-only bytes.
#[derive(Debug)]
pub(super) enum Text {
    /// Part of the binary.
    Static(&'static [u8]),
    /// A mapped file.
    Mapped(Mmap),
}

impl Deref for Text {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::Static(bytes) => bytes,
            Text::Mapped(map) => map,
        }
    }
}

impl Text {
    /// Maps a file.
    pub(super) fn open(path: &Path) -> Result<Text, DataError> {
        let file = File::open(path).map_err(|error| io_error(path, error))?;
        let metadata = file.metadata().map_err(|error| io_error(path, error))?;
        if !metadata.is_file() {
            return Err(DataError::NotAFile { path: path.into() });
        }
        if metadata.len() == 0 {
            return Err(DataError::Empty { path: path.into() });
        }
        // SAFETY: the map is only read as bytes, for which any bit pattern is valid. Like every mapping of a user's
        // file, it relies on the file not being truncated meanwhile. That would end the process with a signal, not
        // expose other memory.
        let map = unsafe { Mmap::map(&file) }.map_err(|error| io_error(path, error))?;
        Ok(Text::Mapped(map))
    }

    /// Takes the pages that were read so far out of this process's memory, so that a pass over a large file needs little.
    pub(super) fn release(&self) {
        #[cfg(unix)]
        if let Text::Mapped(map) = self {
            // SAFETY: the mapping is shared and read-only, so a dropped page comes back with the same bytes. A failure
            // only leaves the pages where they are.
            let _ = unsafe { map.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
        }
    }

    /// BLAKE3 of the bytes from `start` on.
    pub(super) fn hash_from(&self, start: usize) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        for part in self[start..].chunks(RESIDENT) {
            hasher.update(part);
            self.release();
        }
        hasher.finalize()
    }
}

/// Names the file in an error of the operating system.
pub(super) fn io_error(path: &Path, error: io::Error) -> DataError {
    if error.kind() == io::ErrorKind::NotFound {
        DataError::Missing { path: path.into() }
    } else {
        DataError::Io { path: path.into(), error }
    }
}
