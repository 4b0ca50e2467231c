//! Writes the safetensors files of a model folder.

use super::{INDEX, WEIGHTS, is_of_weights};
use crate::huggingface::error::{HuggingFaceError, io_error};
use crate::huggingface::export::Precision;
use crate::huggingface::file::{put, remove};
use crate::huggingface::names_of;
use crate::model::Tensor;
use safetensors::tensor::{Dtype, SafeTensorError, View, serialize_to_file};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::HashMap;
use std::path::Path;
use std::{fs, io};

/// A tensor of the flat buffer, converted to little-endian bytes when its turn comes.
struct Values<'a> {
    shape: &'a [usize],
    values: &'a [f32],
    precision: Precision,
}

impl View for Values<'_> {
    fn dtype(&self) -> Dtype {
        match self.precision {
            Precision::F32 => Dtype::F32,
            Precision::Bf16 => Dtype::BF16,
        }
    }

    fn shape(&self) -> &[usize] {
        self.shape
    }

    fn data(&self) -> Cow<'_, [u8]> {
        Cow::Owned(match self.precision {
            Precision::F32 => self.values.iter().flat_map(|value| value.to_le_bytes()).collect(),
            Precision::Bf16 => self.values.iter().flat_map(|value| bf16(*value).to_le_bytes()).collect(),
        })
    }

    fn data_len(&self) -> usize {
        self.precision.bytes() * self.values.len()
    }
}

/// Converts a finite number to bfloat16, rounding to nearest even.
fn bf16(value: f32) -> u16 {
    let bits = value.to_bits();
    ((bits + 0x7fff + (bits >> 16 & 1)) >> 16) as u16
}

/// Writes one file, or several and then their index. Afterwards it removes stale weights of an earlier export.
pub(in crate::huggingface) fn write(
    directory: &Path,
    tensors: &[Tensor],
    parameters: &[f32],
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
        put(&directory.join(name), |path| write_file(path, tensors, parameters, precision))?;
        places.extend(tensors.iter().map(|tensor| {
            let [tensor, _] = names_of(&tensor.name);
            (tensor, Value::from(name.as_str()))
        }));
    }
    if parts.len() > 1 {
        let index = json!({ "metadata": { "total_size": bytes * parameters.len() }, "weight_map": places });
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

/// One file of some tensors.
pub(in crate::huggingface) fn write_file(
    path: &Path,
    tensors: &[Tensor],
    parameters: &[f32],
    precision: Precision,
) -> io::Result<()> {
    write_named(path, tensors, parameters, precision, "")
}

/// The same with names that begin with `prefix`.
pub(in crate::huggingface) fn write_named(
    path: &Path,
    tensors: &[Tensor],
    parameters: &[f32],
    precision: Precision,
    prefix: &str,
) -> io::Result<()> {
    let views = tensors.iter().map(|tensor| {
        let values = Values { shape: &tensor.shape, values: &parameters[tensor.range()], precision };
        let [name, _] = names_of(&tensor.name);
        (format!("{prefix}{name}"), values)
    });
    let metadata = HashMap::from([("format".to_owned(), "pt".to_owned())]);
    serialize_to_file(views, Some(metadata), path).map_err(|error| match error {
        SafeTensorError::IoError(error) => error,
        other => io::Error::other(other.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::bf16;

    #[test]
    fn halves_are_rounded_to_the_nearest_and_to_even() {
        let numbers =
            [(1.0, 0x3f80), (-2.0, 0xc000), (0.1, 0x3dcd), (257.0 / 256.0, 0x3f80), (259.0 / 256.0, 0x3f82)];
        for (value, bits) in numbers {
            assert_eq!(bf16(value), bits, "{value}");
        }
    }
}
