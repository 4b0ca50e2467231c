//! Finds the base model that a LoRA session's export names, and the one that it merges into.

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::MappedModel;
use driftless_runtime::offline::Offline;

use crate::creation::{hub, original};
use crate::error::CommandError;
use crate::terminal::output::Output;

/// What an adapter calls its base model: the name on the Hub, or else the folder. It is empty if neither is known.
pub(super) fn name(offline: &Offline, output: Output) -> String {
    let folder = || original::remembered(&offline.folder).map(|folder| folder.display().to_string());
    original::name(&offline.charter.manifest).or_else(folder).unwrap_or_else(|| {
        output.note("note: the session does not record its base model's name, so the adapter has none; --adapters MODEL gives one");
        String::new()
    })
}

/// The unquantized weights of a quantized session with their folder, if they are `given` or on this machine. `scratch` is a folder
/// for temporary files.
pub(super) fn unquantized(
    offline: &Offline,
    given: Option<&Path>,
    scratch: &Path,
) -> Result<Option<(MappedModel, PathBuf)>, CommandError> {
    let (manifest, path) = (&offline.charter.manifest, scratch.join("base-model"));
    let folder = match given {
        Some(folder) => {
            let refused = |error| CommandError::Failed(format!("--base {}: {error}", folder.display()));
            original::convert_base(folder, manifest, &path)
                .map(|()| Some(folder.to_owned()))
                .map_err(refused)?
        }
        None => {
            let mut known = original::remembered(&offline.folder)
                .into_iter()
                .chain(original::cached(manifest, hub::cache().as_deref()));
            known.find(|folder| original::convert_base(folder, manifest, &path).is_ok())
        }
    };
    let Some((folder, shape)) = folder.zip(original::shape(manifest)) else { return Ok(None) };
    let model = MappedModel::of_folder(&folder)?;
    Ok(Some(match original::vocabulary(model.shape()) == original::vocabulary(&shape) {
        true => (model, folder),
        false => (model.save_base(&path, original::vocabulary(&shape), None)?, folder),
    }))
}
