//! A PEFT adapter whose training a new session continues.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_compute::huggingface::PeftAdapter;
use driftless_protocol::model::Model;
use driftless_runtime::engine::{map_base, trained_shape_of};

use super::pretrained::Pretrained;
use crate::creation::hub::Name;
use crate::error::CommandError;

/// Whether a folder has an adapter, and no model of its own.
pub(super) fn is_alone_in(folder: &Path) -> bool {
    PeftAdapter::is_in(folder) && !folder.join("config.json").exists()
}

/// Reads the adapter in `folder`, and makes its base the `model`. The adapter's tokenizer is used unless one is given.
pub(super) fn with_base(mut model: Pretrained, folder: &Path) -> Result<Pretrained, CommandError> {
    let adapter = PeftAdapter::read(folder)?;
    let name = adapter.base().unwrap_or_default();
    model.folder = match (Name::of_model(Path::new(name)), adapter.revision()) {
        (Some(_), Some(revision)) => format!("{name}@{revision}").into(),
        (None, _) if !Path::new(name).is_dir() => {
            return Err(CommandError::Failed(format!(
                "the base model of this adapter, {name:?}, is neither a folder here nor a name on the Hub; correct \
                 base_model_name_or_path in {}",
                folder.join("adapter_config.json").display()
            )));
        }
        _ => PathBuf::from(name),
    };
    let rank = adapter.rank().try_into().unwrap_or(u16::MAX);
    if model.lora.is_some_and(|given| given < rank) {
        return Err(CommandError::Usage(format!(
            "this adapter has rank {rank}; leave out --lora, or give at least that rank"
        )));
    }
    model.lora = model.lora.or(Some(rank));
    model.text.tokenizer =
        model.text.tokenizer.or(Some(folder.join("tokenizer.json")).filter(|path| path.is_file()));
    Ok(Pretrained { adapter: Some(Arc::new(adapter)), ..model })
}

/// The first parameters of a session that trains `model` on the `base` file.
pub(super) fn parameters(
    adapter: &PeftAdapter,
    model: &Model,
    base: Option<&Path>,
) -> Result<Option<Vec<f32>>, CommandError> {
    let trained = trained_shape_of(model);
    let Some(frozen) = map_base(base, trained.shape())? else { return Ok(None) };
    let mut parameters = driftless_compute::rng::initialise(*trained.shape(), 0);
    parameters.resize(trained.parameter_count(), 0.0);
    adapter.write_into(&mut parameters, &trained, &frozen)?;
    Ok(Some(parameters))
}
