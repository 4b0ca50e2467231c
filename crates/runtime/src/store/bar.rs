//! Stores why this key must not sign in a session, in the file `barred` beside the manifest.

use std::path::{Path, PathBuf};

use driftless_protocol::basics::wire;
use driftless_protocol::session::event::Bar;

use super::disk::Disk;
use super::error::StoreError;

/// Maximum size of the file in bytes.
const LONGEST: usize = 16 << 10;

fn path_in(session: &Path) -> PathBuf {
    session.join("barred")
}

/// Writes or removes the file.
pub(super) fn store(disk: &Disk, session: &Path, bar: Option<&Bar>) -> Result<(), StoreError> {
    let path = path_in(session);
    match bar {
        Some(bar) => disk.replace(&path, &[&wire::encode(bar)]),
        None => {
            disk.remove(&path)?;
            disk.sync_folder(session)
        }
    }
}

/// Reads it back.
pub(super) fn load(session: &Path) -> Result<Option<Bar>, StoreError> {
    let path = path_in(session);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        result => result.map_err(|error| StoreError::io(&path, error))?,
    };
    let bar = wire::decode("bar", &bytes, LONGEST);
    bar.map(Some).map_err(|error| StoreError::corrupt(&path, error.to_string()))
}
