//! Finds a model's files in the other sessions of the data folder.

use std::path::PathBuf;

use driftless_network::blobs::BlobStore;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::DataFile;

use crate::store::Folder;

/// The base model and the pages that a session begins with.
pub fn model_files(charter: &Charter) -> Vec<DataFile> {
    let mut files = charter.beginnings();
    let pages = files.split_off(files.len() - charter.origin_pages().count());
    charter.manifest.origin.base().cloned().into_iter().chain(pages).collect()
}

/// Those of the model's files that other sessions have. The new session will serve them, so they are taken only from its parent,
/// or from a session that begins with them too.
pub fn local_copies(home: &Folder, charter: &Charter) -> Vec<(DataFile, PathBuf)> {
    let origin = &charter.manifest.origin;
    let mut folders = Vec::new();
    for session in home.sessions().unwrap_or_default() {
        let Ok(other) = session.manifest() else { continue };
        let (is_parent, theirs) =
            (origin.parent().is_some_and(|parent| parent.session == other.id()), &other.manifest().origin);
        let base = |base: Option<&DataFile>| base.map(|file| file.root);
        let has_base = origin.base().is_some() && base(theirs.base()) == base(origin.base());
        let has_pages =
            is_parent || theirs.pages().first().is_some_and(|page| Some(page) == origin.pages().first());
        folders.extend((has_base || has_pages).then(|| (session.blobs(), has_pages)));
        folders.extend(is_parent.then(|| (session.pages(), true)));
    }
    let find = |file: &DataFile| {
        let is_base = origin.base().is_some_and(|base| base.root == file.root);
        let folders = folders.iter().filter(|(_, has_pages)| is_base || *has_pages);
        folders.map(|(folder, _)| folder.join(file.root.to_string())).find(|path| path.is_file())
    };
    model_files(charter).into_iter().filter_map(|file| find(&file).map(|path| (file, path))).collect()
}

/// Stores those copies. A damaged one is left to the download.
pub(super) fn take(home: &Folder, charter: &Charter, store: &BlobStore) {
    for (file, path) in
        local_copies(home, charter).into_iter().filter(|(file, _)| !store.contains(&file.root))
    {
        if let Err(error) = store.link_file(&path, file.root) {
            tracing::warn!(%error, "another session's copy of the model cannot be used");
        }
    }
}
