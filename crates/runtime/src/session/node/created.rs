//! A session that has just been created, and the converted copies of its creator's private dataset.

use std::path::{Path, PathBuf};

use driftless_network::blobs::BlobStore;
use driftless_protocol::agreed::manifest::SignedManifest;

use super::folder::{OWN_TEXTS, keep_private_list};
use super::{NodeError, SessionFiles};
use crate::store::{Folder, StoreError};

/// A manifest, signed, with the files it names.
#[derive(Debug, Clone)]
pub struct NewSession {
    /// The manifest.
    pub manifest: SignedManifest,
    /// The files to store as blobs.
    pub files: SessionFiles,
}

/// Moves private datasets that were converted in `scratch` into the session's folder.
pub fn adopt_texts(home: &Folder, created: &NewSession, scratch: &Path) -> Result<(), NodeError> {
    let (manifest, data) = (created.manifest.manifest(), &created.files.data);
    if !manifest.data.is_private() || !data.iter().any(|path| path.starts_with(scratch)) {
        return Ok(());
    }
    let folder = home.session(manifest.id());
    let own = folder.path().join(OWN_TEXTS);
    std::fs::rename(scratch, &own).map_err(|source| StoreError::Io { path: own.clone(), source })?;
    let moved =
        |path: &PathBuf| path.strip_prefix(scratch).map_or_else(|_| path.clone(), |name| own.join(name));
    let data: Vec<PathBuf> = data.iter().map(moved).collect();
    keep_private_list(&BlobStore::open(folder.blobs())?, &data)
}
