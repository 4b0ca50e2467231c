//! Fills the folder of a session that is created or joined, and builds the genesis state from it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use driftless_compute::shards::{Index, is_index};
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Held, SignedManifest};
use driftless_protocol::agreed::state::{PAGE_VALUES, Page, State};

use super::NodeError;
use crate::store::{Folder, Options as StoreOptions, SessionFolder, SessionStore, StoreReader};
use driftless_network::blobs::BlobStore;

/// What a creator supplies beside the manifest. All but private data become blobs that joiners can fetch.
#[derive(Debug, Clone, Default)]
pub struct SessionFiles {
    /// The dataset's files, in the manifest's order.
    pub data: Vec<PathBuf>,
    /// The tokenizer.
    pub tokenizer: Option<PathBuf>,
    /// The pages that the manifest's origin names: an imported model's, or another session's.
    pub pages: Vec<Page>,
    /// The model's token and chat template settings. The files that the manifest's extensions name are in the same folder,
    /// and have their hashes as their names.
    pub companions: Option<PathBuf>,
    /// The LoRA base model. Nothing may change this file, since the session shares its disk space.
    pub base: Option<PathBuf>,
}

/// Creates the folder of a session that is being created or joined. No node looks into the new session's folder yet, so this needs no lock.
pub fn create_folder(
    home: &Folder,
    manifest: &SignedManifest,
    files: &SessionFiles,
) -> Result<Hash, NodeError> {
    let charter = Charter::new(manifest.manifest().clone())?;
    let folder = home.session(charter.session);
    let blobs = BlobStore::open(folder.blobs())?;
    insert_data(&charter, &blobs, &files.data)?;
    adopt_shards(&folder, &files.data)?;
    let origin = &charter.manifest.origin;
    let named = [charter.manifest.tokenizer.as_ref(), origin.companions()];
    for (file, path) in named.into_iter().zip([&files.tokenizer, &files.companions]) {
        if let (Some(file), Some(path)) = (file, path) {
            insert(&blobs, path, &file.name, file.root)?;
        }
    }
    if let Some((file, path)) = origin.base().zip(files.base.as_ref()) {
        blobs.link_file(path, file.root)?;
    }
    for (file, beside) in charter.manifest.further_files().into_iter().zip(files.companions.iter().cycle()) {
        insert(&blobs, &beside.with_file_name(file.root.to_string()), &file.name, file.root)?;
    }
    for page in &files.pages {
        blobs.insert(page.bytes())?;
    }
    drop(blobs);
    let store = SessionStore::create(home, manifest, &charter, StoreOptions::default())?;
    store.close()?;
    Ok(charter.session)
}

/// The subfolder for private datasets that were converted to plain text.
pub(super) const OWN_TEXTS: &str = "own-texts";

/// Takes over the shards that lie with a dataset's index.
pub(super) fn adopt_shards(folder: &SessionFolder, data: &[PathBuf]) -> Result<(), NodeError> {
    match data {
        [path] if is_index(path) => Ok(folder.adopt_shards(&Index::open(path)?)?),
        _ => Ok(()),
    }
}

pub(super) fn insert_data(charter: &Charter, blobs: &BlobStore, paths: &[PathBuf]) -> Result<(), NodeError> {
    match charter.manifest.data.held() {
        _ if charter.manifest.model.is_external() => {
            paths.is_empty().then_some(()).ok_or(NodeError::ExternalData)
        }
        Held::ByAll { files, .. } => {
            if files.len() != paths.len() {
                return Err(NodeError::FileCount { expected: files.len(), found: paths.len() });
            }
            files.iter().zip(paths).try_for_each(|(file, path)| insert(blobs, path, &file.name, file.root))
        }
        Held::ByEach { .. } if paths.is_empty() && !folder_of(blobs).has_no_data() => {
            Err(NodeError::PrivateData)
        }
        Held::ByEach { .. } => keep_private_list(blobs, paths),
    }
}

/// Stores the paths of private data, which never becomes a blob.
pub(super) fn keep_private_list(blobs: &BlobStore, paths: &[PathBuf]) -> Result<(), NodeError> {
    Ok(folder_of(blobs).keep_private_data(paths)?)
}

/// The session folder that holds these blobs.
fn folder_of(blobs: &BlobStore) -> SessionFolder {
    SessionFolder::at(blobs.folder().parent().unwrap_or(Path::new(".")))
}

fn insert(blobs: &BlobStore, path: &Path, name: &str, expected: Hash) -> Result<(), NodeError> {
    let found = blobs.insert_file(path)?;
    if found == expected {
        return Ok(());
    }
    blobs.remove(&found)?;
    Err(NodeError::WrongFile { path: path.to_owned(), name: name.to_owned(), expected, found })
}

/// The files that a session trains on, as they lie in its folder.
pub(super) fn data_paths(charter: &Charter, reader: &StoreReader) -> Result<Vec<PathBuf>, NodeError> {
    match charter.manifest.data.held() {
        Held::ByEach { .. } => {
            let paths = folder_of(reader.blobs()).private_data().ok().filter(|paths| !paths.is_empty());
            let paths = paths.ok_or(NodeError::PrivateData)?;
            match paths.iter().find(|path| !path.exists()) {
                Some(gone) => Err(NodeError::Moved(gone.clone())),
                None => Ok(paths),
            }
        }
        Held::ByAll { files, .. } => files
            .iter()
            .map(|file| match reader.has_blob(&file.root) {
                true => Ok(reader.blobs().path(&file.root)),
                false => Err(NodeError::MissingData { name: file.name.clone(), root: file.root }),
            })
            .collect(),
    }
}

/// The blobs that a session's manifest names, which joining peers need for as long as it runs.
pub(super) fn named_blobs(charter: &Charter) -> BTreeSet<Hash> {
    charter.texts().iter().chain(&charter.beginnings()).map(|file| file.root).collect()
}

/// The genesis state, checked against the manifest's digest.
pub fn genesis_state(
    charter: &Charter,
    read: impl FnMut(&Hash) -> Result<Vec<u8>, String>,
) -> Result<State, NodeError> {
    let origin = &charter.manifest.origin;
    let state = match (origin.parent(), origin.pages()) {
        (Some(parent), _) => inherited(charter, &parent.pages, read)?,
        (None, []) => charter.genesis_state(),
        (None, roots) => charter.genesis_with(imported_outer(charter, roots, read)?),
    };
    let (expected, found) = (charter.manifest.genesis, state.digest());
    if found == expected { Ok(state) } else { Err(NodeError::Genesis { expected, found }) }
}

/// The genesis state with another session's arrays, from their pages.
fn inherited(
    charter: &Charter,
    roots: &[Hash],
    mut read: impl FnMut(&Hash) -> Result<Vec<u8>, String>,
) -> Result<State, NodeError> {
    let mut failed = None;
    let page = |root: Hash, values: usize| {
        let bytes = read(&root).unwrap_or_else(|reason| {
            failed = Some(reason);
            Vec::new()
        });
        Page::from_bytes(root, &bytes, values)
    };
    let state = charter.genesis_of_pages(roots, page).map_err(|error| error.to_string());
    failed.map_or(state, Err).map_err(NodeError::Inherited)
}

/// An imported model's outer parameters from its pages, fragment by fragment.
fn imported_outer(
    charter: &Charter,
    roots: &[Hash],
    mut read: impl FnMut(&Hash) -> Result<Vec<u8>, String>,
) -> Result<Vec<Vec<f32>>, NodeError> {
    let mut roots = roots.iter();
    let mut outer = Vec::with_capacity(charter.lengths.len());
    for length in &charter.lengths {
        let mut values = Vec::with_capacity(*length);
        while values.len() < *length {
            let root = roots.next().ok_or_else(|| NodeError::Imported("pages are missing".into()))?;
            let bytes = read(root).map_err(NodeError::Imported)?;
            let page = Page::from_bytes(*root, &bytes, (length - values.len()).min(PAGE_VALUES))
                .map_err(|error| NodeError::Imported(error.to_string()))?;
            values.extend_from_slice(page.values());
        }
        outer.push(values);
    }
    match roots.next() {
        None => Ok(outer),
        Some(_) => Err(NodeError::Imported("there are more pages than the model has".into())),
    }
}
