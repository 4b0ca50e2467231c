//! Exports an external model as one safetensors file.

use std::collections::BTreeMap;

use driftless_output::OutputFolder;
use safetensors::tensor::TensorView;
use safetensors::{Dtype, SafeTensors};
use serde_json::json;

use super::Options;
use crate::engine::tensor_table::TensorTable;
use crate::error::CommandError;
use crate::files;
use crate::offline::Offline;
use crate::terminal::output::Output;

const WEIGHTS: &str = "model.safetensors";
/// What this peer's script has stored of the tensors that are not exchanged. Its metadata names the tensor of each tied one.
const REST: &str = "trainer/rest.safetensors";
/// The layers that this peer trains for itself, as of its script's latest checkpoint.
const LOCAL: &str = "trainer/local.safetensors";

pub(super) fn run(offline: &Offline, options: &Options, output: Output) -> Result<(), CommandError> {
    if options.dtype.is_some() || options.adapters.is_some() {
        return Err(CommandError::Usage(
            "--dtype and --adapters apply only to built-in language models".into(),
        ));
    }
    let failed = |error: safetensors::SafeTensorError| {
        CommandError::Failed(format!("cannot write {WEIGHTS}: {error}"))
    };
    let (mut parameters, out) = (offline.parameters()?, &options.out);
    parameters.drain(offline.charter.manifest.added_values());
    let table = TensorTable::read(&offline.companions().unwrap_or_default(), parameters.len() as u64);
    let table = table.map_err(CommandError::Failed)?;
    let mut end = 0;
    let views = table.all().map(|tensor| {
        end += tensor.len();
        let bytes = bytemuck::cast_slice(&parameters[end - tensor.len()..end]);
        Ok((tensor.name.clone(), TensorView::new(Dtype::F32, tensor.shape.clone(), bytes)?))
    });
    let mut views: BTreeMap<_, _> = views.collect::<Result<_, _>>().map_err(failed)?;
    let read = |name: &str| {
        let path = offline.folder.path().join(name);
        let bytes = path.exists().then(|| std::fs::read(&path)).transpose().map_err(files::failed(&path))?;
        Ok::<_, CommandError>(bytes.map(|bytes| (path, bytes)))
    };
    let (local, rest) = (read(LOCAL)?, read(REST)?);
    for (path, bytes) in local.iter().chain(&rest) {
        let invalid = |error| CommandError::Failed(format!("{}: {error}", path.display()));
        for (name, view) in SafeTensors::deserialize(bytes).map_err(invalid)?.tensors() {
            views.entry(name).or_insert(view);
        }
        for (tied, name) in SafeTensors::read_metadata(bytes).map_err(invalid)?.1.metadata().iter().flatten()
        {
            views.extend(views.get(name).cloned().map(|view| (tied.clone(), view)));
        }
    }
    let is_whole = rest.is_some()
        && table.frozen.keys().chain(table.constants.keys()).all(|name| views.contains_key(name));
    let folder = OutputFolder::new(out).map_err(files::failed(out))?;
    safetensors::serialize_to_file(views, None, &folder.staging().join(WEIGHTS)).map_err(failed)?;
    folder.commit(&files::session_inputs(&offline.folder), |_| false).map_err(files::failed(out))?;
    if local.is_some() {
        output.note("note: the file also has this peer's latest local layers and its own buffers, which no privacy budget covers");
    } else if rest.is_some() && offline.charter.manifest.data.is_private() {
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
