//! Keeps the converted copies of a creator's private dataset.

use std::path::{Path, PathBuf};

use super::config::NewSession;
use crate::blobs::BlobStore;
use crate::session::node::{Node, NodeError, OWN_TEXTS, keep_private_list};
use crate::store::{Folder, StoreError};

impl Node {
    /// Moves private datasets that were converted in `scratch` into the session's folder.
    pub fn adopt_texts(&self, created: &NewSession, scratch: &Path) -> Result<(), NodeError> {
        adopt_texts(self.folder(), created, scratch)
    }
}

/// [`Node::adopt_texts`] in a data folder.
pub(crate) fn adopt_texts(home: &Folder, created: &NewSession, scratch: &Path) -> Result<(), NodeError> {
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
