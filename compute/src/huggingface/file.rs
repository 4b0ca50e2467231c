//! Atomic file writes for exports.

use super::TEMPORARY;
use super::error::{HuggingFaceError, io_error};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Removes a file, if there is one.
pub(super) fn remove(path: &Path) -> Result<(), HuggingFaceError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(path, error)),
        _ => Ok(()),
    }
}

/// Writes a file through a temporary file next to it, replacing any that an interrupted export left.
pub(super) fn put(path: &Path, write: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), HuggingFaceError> {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY);
    let temporary = PathBuf::from(name);
    // The writer may set its own file mode, but the user's umask should decide.
    let created = File::create(&temporary).and_then(|file| file.metadata());
    let done = created
        .and_then(|created| {
            write(&temporary)?;
            fs::set_permissions(&temporary, created.permissions())
        })
        .and_then(|()| File::options().write(true).open(&temporary)?.sync_all())
        .and_then(|()| fs::rename(&temporary, path));
    done.map_err(|error| {
        // Report the first error, and discard the half-written file.
        let _ = fs::remove_file(&temporary);
        HuggingFaceError::Io { path: path.into(), error }
    })
}
