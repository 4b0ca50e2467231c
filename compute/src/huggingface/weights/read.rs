//! Memory-maps and parses the safetensors files of a model folder.

use super::{INDEX, WEIGHTS};
use crate::huggingface::error::{HuggingFaceError, io_error, read_json};
use memmap2::Mmap;
use safetensors::tensor::{SafeTensors, TensorView};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The size limit of a weights file's header, and of an index.
const MAX_HEADER: u64 = 4 << 20;
const MAX_INDEX: u64 = 4 << 20;
/// The most files that an index may name.
const MAX_FILES: usize = 1 << 10;

/// Weights files, mapped into memory.
pub(in crate::huggingface) struct WeightFiles {
    /// The path to report in errors that concern no single file.
    pub path: PathBuf,
    files: Vec<(PathBuf, Mmap)>,
}

/// A range of bytes in one of the files.
pub(in crate::huggingface) struct Place {
    file: usize,
    bytes: Range<usize>,
}

/// Their tensors.
pub(in crate::huggingface) struct Weights<'a>(Vec<(&'a Path, SafeTensors<'a>)>);

impl WeightFiles {
    /// `model.safetensors`, or all files of `model.safetensors.index.json`.
    pub(in crate::huggingface) fn open(directory: &Path) -> Result<WeightFiles, HuggingFaceError> {
        let (single, index) = (directory.join(WEIGHTS), directory.join(INDEX));
        let (path, names) = if single.exists() || !index.exists() {
            (single, [WEIGHTS.into()].into())
        } else {
            (index.clone(), listed_weights(&index)?)
        };
        let files = names.into_iter().map(|name| {
            let path = directory.join(name);
            let map = map(&path)?;
            Ok((path, map))
        });
        Ok(WeightFiles { files: files.collect::<Result<_, _>>()?, path })
    }

    /// One file.
    pub(in crate::huggingface) fn of_file(path: &Path) -> Result<WeightFiles, HuggingFaceError> {
        Ok(WeightFiles { path: path.into(), files: vec![(path.into(), map(path)?)] })
    }

    /// Where `bytes`, which a parsed tensor of these files holds, lie.
    pub(in crate::huggingface) fn place_of(&self, bytes: &[u8]) -> Place {
        let holds = |map: &Mmap| map.as_ptr_range().contains(&bytes.as_ptr());
        let file =
            self.files.iter().position(|(_, map)| holds(map)).expect("a tensor lies in one of the files");
        let start = bytes.as_ptr().addr() - self.files[file].1.as_ptr().addr();
        Place { file, bytes: start..start + bytes.len() }
    }

    pub(in crate::huggingface) fn bytes(&self, place: &Place) -> &[u8] {
        &self.files[place.file].1[place.bytes.clone()]
    }

    pub(in crate::huggingface) fn path_of(&self, place: &Place) -> &Path {
        &self.files[place.file].0
    }

    /// Lets the system drop the pages that were read so far from this process's memory.
    pub(in crate::huggingface) fn release(&self) {
        #[cfg(unix)]
        for (_, map) in &self.files {
            // SAFETY: the mapping is shared and read-only, so a dropped page comes back with the same bytes. A failure
            // only leaves the pages where they are.
            let _ = unsafe { map.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
        }
    }

    /// Reads the headers.
    pub(in crate::huggingface) fn parse(&self) -> Result<Weights<'_>, HuggingFaceError> {
        let files = self.files.iter().map(|(path, map)| Ok((path.as_path(), parse(path, map)?)));
        Ok(Weights(files.collect::<Result<_, _>>()?))
    }
}

impl<'a> Weights<'a> {
    /// All tensors, by their names.
    pub(in crate::huggingface) fn all(&self) -> impl Iterator<Item = (String, TensorView<'a>)> {
        self.0.iter().flat_map(|(_, tensors)| tensors.tensors())
    }

    /// The tensor of this name, and its file.
    pub(in crate::huggingface) fn tensor(&self, name: &str) -> Option<(&'a Path, TensorView<'a>)> {
        self.0.iter().find_map(|(path, tensors)| Some((*path, tensors.tensor(name).ok()?)))
    }
}

/// The files that an index lists, all of which must be in its own folder.
///
/// # Errors
/// Fails if the index is invalid.
pub fn listed_weights(index: &Path) -> Result<BTreeSet<String>, HuggingFaceError> {
    let refused = |reason: String| HuggingFaceError::Config { path: index.into(), reason };
    let value = read_json(index, MAX_INDEX)?;
    let map = value.get("weight_map").and_then(Value::as_object);
    let map = map.ok_or_else(|| refused("it has no weight_map".into()))?;
    let mut names = BTreeSet::new();
    for name in map.values() {
        let name = name.as_str().filter(|name| {
            let plain = !name.contains(['/', '\\', ':', '\0']) && !name.starts_with('.');
            plain && name.ends_with(".safetensors")
        });
        let name = name.ok_or_else(|| {
            refused("it lists a file that is not a safetensors file in the same folder".into())
        })?;
        if !names.contains(name) {
            names.insert(name.to_owned());
        }
    }
    if (1..=MAX_FILES).contains(&names.len()) {
        Ok(names)
    } else {
        Err(refused(format!("it lists {} files, but must list 1 to {MAX_FILES}", names.len())))
    }
}

fn map(path: &Path) -> Result<Mmap, HuggingFaceError> {
    let file = File::open(path).map_err(|error| io_error(path, error))?;
    // SAFETY: the map is only read as bytes, for which any bit pattern is valid. Like every mapping of a user's file,
    // it relies on the file not being truncated meanwhile. That would end the process with a signal, not expose other
    // memory.
    unsafe { Mmap::map(&file) }.map_err(|error| io_error(path, error))
}

fn parse<'a>(path: &Path, bytes: &'a [u8]) -> Result<SafeTensors<'a>, HuggingFaceError> {
    let refused = |reason: String| HuggingFaceError::Weights { path: path.into(), reason };
    let header = bytes.first_chunk().map(|length| u64::from_le_bytes(*length));
    let header = header.ok_or_else(|| refused("it is shorter than 8 bytes".into()))?;
    if header > MAX_HEADER {
        let (path, part) = (path.into(), "header");
        return Err(HuggingFaceError::TooLarge { path, part, bytes: header, maximum: MAX_HEADER });
    }
    SafeTensors::deserialize(bytes).map_err(|error| refused(error.to_string()))
}
