//! Selects the files of a dataset's folder by the split names that Hugging Face uses.

use std::path::{Path, PathBuf};

use crate::error::TableError;

/// The extensions of files with records.
pub(super) const JSON: [&str; 3] = ["json", "jsonl", "ndjson"];
pub(super) const DELIMITED: [&str; 3] = ["csv", "tsv", "tab"];
const BINARY: [&str; 3] = ["parquet", "arrow", "feather"];
/// The files in which `datasets` describes a dataset.
const METADATA: [&str; 4] = ["dataset_info.json", "dataset_infos.json", "dataset_dict.json", "state.json"];

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// It is trained on.
    Training,
    /// It gives the validation loss.
    Validation,
    /// It is not read.
    Test,
}

impl Split {
    /// The split that a path names, if any. A plain text must be named by nothing else, so that a book with "train" in
    /// its title is no split.
    #[must_use]
    pub fn named_by(path: &Path) -> Option<Split> {
        let has_records = has_records(path);
        let text = path.to_string_lossy().to_lowercase();
        let parts =
            text.rsplit(|one: char| if has_records { !one.is_alphabetic() } else { "./\\".contains(one) });
        parts.map(|part| part.split("-0").next().unwrap_or(part)).find_map(|word| match word {
            "train" | "training" => Some(Split::Training),
            "validation" | "valid" | "val" | "dev" => Some(Split::Validation),
            "test" | "testing" | "eval" | "evaluation" => Some(Split::Test),
            _ => None,
        })
    }
}

/// The files of a dataset, sorted by name.
#[derive(Debug, Default)]
pub struct Files {
    /// The training and validation files.
    pub read: Vec<(PathBuf, Split)>,
    /// The test files, and those that are not data.
    pub skipped: Vec<PathBuf>,
}

impl Files {
    /// The file itself, or the files of a folder that are not hidden.
    ///
    /// # Errors
    /// Fails if a folder cannot be read or has nothing to train on.
    pub fn of(path: &Path) -> Result<Files, TableError> {
        if !path.is_dir() {
            return Ok(Files { read: vec![(path.to_owned(), Split::Training)], skipped: Vec::new() });
        }
        let all = list(path)?;
        let named = |file: &Path| Split::named_by(file.strip_prefix(path).unwrap_or(file));
        let has_training =
            all.iter().any(|file| !is_description(file) && named(file) == Some(Split::Training));
        // In a folder of prose, a README is a document like the others.
        let is_dataset = has_training || all.iter().any(|file| has_records(file) || is_card(file));
        let mut files = Files::default();
        for file in all {
            match named(&file).or((!has_training).then_some(Split::Training)) {
                _ if !is_dataset => files.read.push((file, Split::Training)),
                Some(split) if split != Split::Test && !is_description(&file) => {
                    files.read.push((file, split))
                }
                _ => files.skipped.push(file),
            }
        }
        match files.read.iter().any(|(_, split)| *split == Split::Training) {
            true => Ok(files),
            false => {
                Err(TableError::file(path, "the folder has no training split; name the files to use instead"))
            }
        }
    }
}

fn list(folder: &Path) -> Result<Vec<PathBuf>, TableError> {
    let failed = |error| TableError::io(folder, error);
    let (mut files, mut left) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = left.pop() {
        for entry in std::fs::read_dir(&folder).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            match name(&path).starts_with('.') {
                true => {}
                false if path.is_dir() => left.push(path),
                false => files.push(path),
            }
        }
    }
    files.sort();
    if files.is_empty() { Err(TableError::file(folder, "the folder contains no files")) } else { Ok(files) }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

/// A file's extension in lower case, ignoring that of its compression.
pub(super) fn extension(path: &Path) -> String {
    let name = name(path);
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    name.rsplit_once('.').map_or("", |(_, extension)| extension).to_owned()
}

fn has_records(path: &Path) -> bool {
    [JSON, DELIMITED, BINARY].as_flattened().contains(&&*extension(path))
}

/// Whether it is a dataset card, which is a README that begins with metadata.
fn is_card(path: &Path) -> bool {
    name(path) == "readme.md" && crate::content::starts_of(path).is_ok_and(|start| start.starts_with(b"---"))
}

/// Whether a file of a dataset's folder is about the data, or is a cached result of processing it.
fn is_description(path: &Path) -> bool {
    let name = name(path);
    let stem = name.split('.').next().unwrap_or_default();
    ["readme", "license", "licence", "citation"].contains(&stem)
        || METADATA.contains(&name.as_str())
        || name.ends_with(".py")
        || (name.starts_with("cache-") && name.ends_with(".arrow"))
}
