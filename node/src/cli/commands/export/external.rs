//! Exports the trained tensors of an external model as one safetensors file.

use driftless_output::OutputFolder;
use safetensors::Dtype;
use safetensors::tensor::TensorView;
use serde_json::json;

use super::Options;
use crate::engine::tensor_table::TensorTable;
use crate::error::CommandError;
use crate::files;
use crate::offline::Offline;
use crate::terminal::output::Output;

const WEIGHTS: &str = "model.safetensors";

pub(super) fn run(offline: &Offline, options: &Options, output: Output) -> Result<(), CommandError> {
    if options.dtype.is_some() || options.adapters.is_some() {
        return Err(CommandError::Usage(
            "--dtype and --adapters apply only to built-in language models".into(),
        ));
    }
    let failed = |error: safetensors::SafeTensorError| {
        CommandError::Failed(format!("cannot write {WEIGHTS}: {error}"))
    };
    let (parameters, out) = (offline.parameters()?, &options.out);
    let table = TensorTable::read(&offline.companions().unwrap_or_default(), parameters.len() as u64);
    let table = table.map_err(CommandError::Failed)?;
    let mut end = 0;
    let views = table.tensors.iter().map(|tensor| {
        end += tensor.len();
        let bytes = bytemuck::cast_slice(&parameters[end - tensor.len()..end]);
        Ok((&tensor.name, TensorView::new(Dtype::F32, tensor.shape.clone(), bytes)?))
    });
    let views: Vec<_> = views.collect::<Result<_, _>>().map_err(failed)?;
    let folder = OutputFolder::new(out).map_err(files::failed(out))?;
    safetensors::serialize_to_file(views, None, &folder.staging().join(WEIGHTS)).map_err(failed)?;
    folder.commit(&files::session_inputs(&offline.folder), |_| false).map_err(files::failed(out))?;
    let (control, digest) = (&offline.state.control, offline.state.digest());
    let object = json!({
        "event": "exported", "out": out.to_string_lossy(), "height": control.height, "digest": digest,
        "tokens": control.counted_tokens, "missing": offline.missing,
    });
    output.result(&object, || {
        format!(
            "wrote {} (height {}, state {}): {WEIGHTS} has the trained tensors, without frozen ones and buffers",
            out.display(),
            control.height,
            digest.short()
        )
    });
    Ok(())
}
