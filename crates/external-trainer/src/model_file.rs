//! Reads a script's initial model from a safetensors file, and writes a certified one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use safetensors::tensor::TensorView;
use safetensors::{Dtype, SafeTensorError, SafeTensors};

use crate::{NamedTensor, TensorTable};

pub const WEIGHTS: &str = "model.safetensors";
/// What this peer's script has stored of the tensors that are not exchanged. Its metadata names the tensor of each tied one.
const REST: &str = "trainer/rest.safetensors";
/// The layers that this peer trains for itself, as of its script's latest checkpoint.
const LOCAL: &str = "trainer/local.safetensors";

/// What a written file has besides the exchanged tensors.
#[derive(Debug, Clone, Copy)]
pub struct Written {
    pub has_local: bool,
    pub has_rest: bool,
    /// Whether it is the model's whole `state_dict`.
    pub is_whole: bool,
}

/// The tensors of a safetensors file and their values, ascending by name, with the statistics last. The metadata may name those, and
/// list frozen tensors and constants.
pub fn parse(bytes: &[u8]) -> Result<(TensorTable, Vec<f32>), String> {
    let invalid = |error: &dyn std::fmt::Display| format!("it is not a valid safetensors file: {error}");
    let (_, header) = SafeTensors::read_metadata(bytes).map_err(|error| invalid(&error))?;
    let metadata = |key: &str, default| {
        header.metadata().as_ref().and_then(|all| all.get(key)).map_or(default, String::as_str)
    };
    let fingerprints = |key| serde_json::from_str(metadata(key, "{}")).map_err(|error| invalid(&error));
    let mut table = TensorTable {
        frozen: fingerprints("frozen")?,
        constants: fingerprints("constants")?,
        ..TensorTable::default()
    };
    let statistics: BTreeSet<String> =
        serde_json::from_str(metadata("statistics", "[]")).map_err(|error| invalid(&error))?;
    let mut views = SafeTensors::deserialize(bytes).map_err(|error| invalid(&error))?.tensors();
    views.sort_by_cached_key(|(name, _)| (statistics.contains(name), name.clone()));
    let mut values = Vec::with_capacity(bytes.len() / 4);
    for (name, view) in views {
        if view.dtype() != Dtype::F32 {
            return Err(format!("tensor {name} is {:?}, but trained parameters must be F32", view.dtype()));
        }
        let start = values.len();
        values.extend(view.data().as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)));
        if !values[start..].iter().all(|value| value.is_finite()) {
            return Err(format!("tensor {name} has values that are not finite"));
        }
        let list = if statistics.contains(&name) { &mut table.statistics } else { &mut table.tensors };
        list.push(NamedTensor { name, shape: view.shape().to_vec() });
    }
    Ok((table, values))
}

/// Writes [`WEIGHTS`] into the folder `out`: the `parameters`, and the tensors that a script has stored in the `session`'s folder.
pub fn write(table: &TensorTable, parameters: &[f32], session: &Path, out: &Path) -> Result<Written, String> {
    let failed = |error: SafeTensorError| format!("cannot write {WEIGHTS}: {error}");
    let mut end = 0;
    let views = table.all().map(|tensor| {
        end += tensor.values();
        let bytes = bytemuck::cast_slice(&parameters[end - tensor.values()..end]);
        Ok((tensor.name.clone(), TensorView::new(Dtype::F32, tensor.shape.clone(), bytes)?))
    });
    let mut views: BTreeMap<_, _> = views.collect::<Result<_, _>>().map_err(failed)?;
    let read = |name: &str| {
        let path = session.join(name);
        let bytes = path.exists().then(|| std::fs::read(&path)).transpose();
        let bytes = bytes.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok::<_, String>(bytes.map(|bytes| (path, bytes)))
    };
    let (local, rest) = (read(LOCAL)?, read(REST)?);
    for (path, bytes) in local.iter().chain(&rest) {
        let invalid = |error: SafeTensorError| format!("{}: {error}", path.display());
        for (name, view) in SafeTensors::deserialize(bytes).map_err(invalid)?.tensors() {
            // The statistics that a site withholds are in the session too, without its part.
            if path.ends_with(LOCAL) || !views.contains_key(&name) {
                views.insert(name, view);
            }
        }
        for (tied, name) in SafeTensors::read_metadata(bytes).map_err(invalid)?.1.metadata().iter().flatten()
        {
            views.extend(views.get(name).cloned().map(|view| (tied.clone(), view)));
        }
    }
    let is_whole = rest.is_some()
        && table.frozen.keys().chain(table.constants.keys()).all(|name| views.contains_key(name));
    safetensors::serialize_to_file(views, None, &out.join(WEIGHTS)).map_err(failed)?;
    Ok(Written { has_local: local.is_some(), has_rest: rest.is_some(), is_whole })
}
