//! Writes the safetensors files of a model folder.

use super::{INDEX, WEIGHTS, is_of_weights};
use crate::huggingface::error::{HuggingFaceError, io_error};
use crate::huggingface::export::Precision;
use crate::huggingface::file::{put, remove};
use crate::huggingface::names_of;
use crate::model::Tensor;
use half::bf16;
use safetensors::tensor::{Dtype, SafeTensorError, View, serialize_to_file};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

/// Gives a tensor's range of the flat buffer.
pub(in crate::huggingface) type Source<'a> = dyn Fn(Range<usize>) -> Cow<'a, [f32]> + 'a;

/// A tensor of the flat buffer, which is read and converted to little-endian bytes when its turn comes.
struct Values<'a, 'v> {
    tensor: &'a Tensor,
    read: &'a Source<'v>,
    precision: Precision,
}

impl View for Values<'_, '_> {
    fn dtype(&self) -> Dtype {
        match self.precision {
            Precision::F32 => Dtype::F32,
            Precision::Bf16 => Dtype::BF16,
        }
    }

    fn shape(&self) -> &[usize] {
        &self.tensor.shape
    }

    fn data(&self) -> Cow<'_, [u8]> {
        let values = (self.read)(self.tensor.range());
        Cow::Owned(match self.precision {
            Precision::F32 => values.iter().flat_map(|value| value.to_le_bytes()).collect(),
            Precision::Bf16 => values.iter().flat_map(|value| bf16::from_f32(*value).to_le_bytes()).collect(),
        })
    }

    fn data_len(&self) -> usize {
        self.precision.bytes() * self.tensor.len()
    }
}

/// Writes one file, or several and then their index. Afterwards it removes stale weights of an earlier export.
pub(in crate::huggingface) fn write(
    directory: &Path,
    tensors: &[Tensor],
    read: &Source<'_>,
    precision: Precision,
    largest: u64,
) -> Result<(), HuggingFaceError> {
    let bytes = precision.bytes();
    let parts = parts(tensors, bytes, largest);
    let name = |index: usize| match parts.len() {
        1 => WEIGHTS.to_owned(),
        count => format!("model-{:05}-of-{count:05}.safetensors", index + 1),
    };
    let mut written: Vec<String> = (0..parts.len()).map(name).collect();
    let mut places = Map::new();
    for (tensors, name) in parts.iter().zip(&written) {
        put(&directory.join(name), |path| write_file(path, tensors, read, precision, ""))?;
        places.extend(tensors.iter().map(|tensor| {
            let [tensor, _] = names_of(&tensor.name);
            (tensor, Value::from(name.as_str()))
        }));
    }
    if parts.len() > 1 {
        let total = bytes * tensors.iter().map(Tensor::len).sum::<usize>();
        let index = json!({ "metadata": { "total_size": total }, "weight_map": places });
        put(&directory.join(INDEX), |path| fs::write(path, format!("{index:#}\n")))?;
        written.push(INDEX.to_owned());
    }
    for entry in fs::read_dir(directory).map_err(|error| io_error(directory, error))? {
        let entry = entry.map_err(|error| io_error(directory, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_of_weights(&name) && !written.contains(&name) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

/// Groups adjacent tensors into files of at most `largest` bytes, with at least one tensor in each.
fn parts(tensors: &[Tensor], each: usize, largest: u64) -> Vec<&[Tensor]> {
    let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (index, tensor) in tensors.iter().enumerate() {
        let more = (each * tensor.len()) as u64;
        if index > start && bytes + more > largest {
            parts.push(&tensors[start..index]);
            (start, bytes) = (index, 0);
        }
        bytes += more;
    }
    parts.push(&tensors[start..]);
    parts
}

/// One file of some tensors, whose names begin with `prefix`.
pub(in crate::huggingface) fn write_file(
    path: &Path,
    tensors: &[Tensor],
    read: &Source<'_>,
    precision: Precision,
    prefix: &str,
) -> io::Result<()> {
    let views = tensors.iter().map(|tensor| {
        let values = Values { tensor, read, precision };
        let [name, _] = names_of(&tensor.name);
        (format!("{prefix}{name}"), values)
    });
    write_views(path, views)
}

/// One file of named tensors. Each is asked for its bytes only when its turn comes.
pub(in crate::huggingface) fn write_views(
    path: &Path,
    views: impl Iterator<Item = (String, impl View)>,
) -> io::Result<()> {
    let metadata = HashMap::from([("format".to_owned(), "pt".to_owned())]);
    serialize_to_file(views, Some(metadata), path).map_err(|error| match error {
        SafeTensorError::IoError(error) => error,
        other => io::Error::other(other.to_string()),
    })
}
