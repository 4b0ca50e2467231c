//! The pretrained model that a session was created from: where this machine may have it, and how it becomes the session's files.
//!
//! The conversion gives the same bytes on every machine, so the session's hashes decide whether a folder holds that model.

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{Imported, MappedModel, Quantization};
use driftless_compute::{LanguageShape, Shape};
use driftless_network::blobs::BlobStore;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_runtime::engine::{parameters, shape_of};
use driftless_runtime::store::SessionFolder;

use super::fine_tuning::check_loadable;
use super::hub::Name;
use super::listing::list_file;
use crate::error::CommandError;
use crate::terminal::files;

/// The file in a session's folder with the path of the model's folder, if the user has named one.
const NOTE: &str = "original-model";
/// The most commits of a model that are tried in the cache.
const COMMITS: usize = 3;

/// The shape of the session's model without adapters.
pub(crate) fn shape(manifest: &Manifest) -> Option<Shape> {
    shape_of(&manifest.model).language().map(|shape| LanguageShape { adapters: None, ..shape }.into())
}

/// Whether any of the files that the session begins with follow from the original model.
pub(crate) fn is_needed(manifest: &Manifest) -> bool {
    let origin = &manifest.origin;
    origin.base().is_some() || manifest.model.is_of_texts() && origin.parent().is_none() && !origin.is_seed()
}

/// The model's `OWNER/NAME` on the Hub, if the manifest has a valid one.
pub(crate) fn name(manifest: &Manifest) -> Option<String> {
    Name::of_pinned(manifest.hub_model.as_deref()?).map(|name| name.to_string())
}

/// The model's complete folders in a Hugging Face cache, beginning with the session's commit. Others often have the same weights.
pub(crate) fn cached(manifest: &Manifest, cache: Option<&Path>) -> Vec<PathBuf> {
    let pinned = manifest.hub_model.as_deref().unwrap_or_default();
    let Some((name, cache)) = Name::of_pinned(pinned).zip(cache) else { return Vec::new() };
    let snapshots =
        std::fs::read_dir(name.folder_in(cache).join("snapshots")).into_iter().flatten().flatten();
    let mut folders: Vec<PathBuf> = snapshots.map(|entry| entry.path()).collect();
    folders.sort_by_key(|folder| (!folder.ends_with(name.revision), folder.clone()));
    folders.into_iter().filter(|folder| MappedModel::of_folder(folder).is_ok()).take(COMMITS).collect()
}

/// Remembers the model's folder for a later export.
pub(crate) fn remember(session: &SessionFolder, model: &Path) -> Result<(), CommandError> {
    let path = std::path::absolute(model).map_err(files::failed(model))?;
    Ok(session.put(NOTE, path.to_string_lossy().as_bytes())?)
}

pub(crate) fn remembered(session: &SessionFolder) -> Option<PathBuf> {
    std::fs::read_to_string(session.path().join(NOTE)).ok().map(PathBuf::from)
}

/// Writes the session's base model to `into`, from the model in `folder`.
pub(crate) fn convert_base(folder: &Path, manifest: &Manifest, into: &Path) -> Result<(), CommandError> {
    let (model, shape) = open(folder, manifest)?;
    let Some(base) = manifest.origin.base() else { return Err(other_model()) };
    // The manifest does not name the quantization, but the file's length suggests it.
    let mut formats = [None, Some(Quantization::Int8), Some(Quantization::Nf4)];
    formats.sort_by_key(|format| {
        let bytes = format.map_or(2 * shape.parameter_count(), |codes| codes.base_bytes(&shape));
        base.length.abs_diff(bytes as u64)
    });
    for format in formats {
        model.save_base(into, vocabulary(&shape), format)?;
        if std::fs::metadata(into).is_ok_and(|file| file.len() == base.length) {
            return (list_file(into)?.root == base.root).then_some(()).ok_or_else(other_model);
        }
    }
    Err(other_model())
}

/// Stores the session's base model or its first parameters, from the model in `folder`.
pub(crate) fn store(folder: &Path, charter: &Charter, blobs: &BlobStore) -> Result<(), CommandError> {
    let manifest = &charter.manifest;
    let not_stored = |error: driftless_network::blobs::StoreError| CommandError::Failed(error.to_string());
    if let Some(base) = manifest.origin.base() {
        // The store deletes such a file if this process is killed.
        let path = blobs.folder().join("tmp-base-model");
        let stored = convert_base(folder, manifest, &path)
            .and_then(|()| blobs.link_file(&path, base.root).map_err(not_stored));
        let _ = std::fs::remove_file(path);
        return stored;
    }
    let (model, shape) = open(folder, manifest)?;
    check_loadable(&shape)?;
    let whole = Imported { shape: *model.shape(), parameters: model.parameters()?, tokenizer: None };
    let fragments = parameters::to_fragments(charter, &whole.with_tokens(vocabulary(&shape)).parameters);
    let state = charter.genesis_with(fragments.map_err(|_| other_model())?);
    let pages = || state.arrays.first().into_iter().flatten().flat_map(|array| array.pages());
    if !pages().map(|page| page.hash()).eq(manifest.origin.pages().iter().copied()) {
        return Err(other_model());
    }
    pages().try_for_each(|page| blobs.insert(page.bytes()).map(drop)).map_err(not_stored)
}

/// The model in `folder` and the session's shape, unless the first is larger.
fn open(folder: &Path, manifest: &Manifest) -> Result<(MappedModel, Shape), CommandError> {
    let model = MappedModel::of_folder(folder)?;
    let shape = shape(manifest).filter(|shape| model.shape().parameter_count() <= shape.parameter_count());
    Ok((model, shape.ok_or_else(other_model)?))
}

pub(crate) fn vocabulary(shape: &Shape) -> usize {
    shape.text().map_or(0, |text| text.vocabulary)
}

fn other_model() -> CommandError {
    CommandError::Failed("its weights are not those of the session's model".into())
}
