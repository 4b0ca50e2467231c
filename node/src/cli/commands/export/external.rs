//! Exports an external model as one safetensors file.

use driftless_external_trainer::model_file::{self, WEIGHTS, Written};
use driftless_output::ModelFolder;
use serde_json::json;

use super::Options;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::tensor_table;
use driftless_runtime::offline::Offline;

/// Adds the weights to the `folder`, and commits it.
pub(super) fn run(
    offline: &Offline,
    options: &Options,
    folder: ModelFolder,
    output: Output,
) -> Result<(), CommandError> {
    if options.dtype.is_some() || options.adapters.is_some() {
        return Err(CommandError::Usage(
            "--dtype and --adapters apply only to built-in language models".into(),
        ));
    }
    let (mut parameters, out) = (offline.parameters()?, &options.out);
    parameters.drain(offline.charter.manifest.added_values());
    let table = tensor_table::read(&offline.companions().unwrap_or_default(), parameters.len() as u64);
    let table = table.map_err(CommandError::Failed)?;
    let written = model_file::write(&table, &parameters, offline.folder.path(), folder.staging());
    let Written { has_local, has_rest, is_whole } = written.map_err(CommandError::Failed)?;
    files::commit(folder, out, output)?;
    if has_local {
        output.note("note: the file also has this peer's latest local layers and its own buffers, which no privacy budget covers");
    } else if has_rest && offline.charter.manifest.data.is_private() {
        output.note("note: the file also has this site's own buffers. Check those that are computed from its data before you pass it on");
    }
    let (control, digest) = (&offline.state.control, offline.state.digest());
    let object = json!({
        "event": "exported", "out": out.to_string_lossy(), "height": control.height, "digest": digest,
        "tokens": control.counted_tokens, "missing": offline.missing, "whole": is_whole,
    });
    output.result(&object, || {
        format!(
            "wrote {} (height {}, state {}): {WEIGHTS} has {}",
            out.display(),
            control.height,
            digest.short(),
            match is_whole {
                true => "the model's whole state_dict",
                false => "the tensors that are exchanged; load it with strict=False into a model that has the others",
            }
        )
    });
    Ok(())
}
