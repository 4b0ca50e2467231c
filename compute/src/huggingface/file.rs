//! Atomic file writes for exports.

use super::TEMPORARY;
use super::error::{HuggingFaceError, io_error};
use std::fs::{self, File};
use std::io;
use std::path::Path;
use tempfile::TempPath;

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
    let done = TempPath::try_from_path(name).and_then(|temporary| {
        // The writer may set its own file mode, but the user's umask should decide.
        let created = File::create(&temporary)?.metadata()?;
        write(&temporary)?;
        fs::set_permissions(&temporary, created.permissions())?;
        File::options().write(true).open(&temporary)?.sync_all()?;
        Ok(temporary.persist(path)?)
    });
    done.map_err(|error| HuggingFaceError::Io { path: path.into(), error })
}
