//! Selects the files of a dataset's folder by its dataset card, or else by the split names that Hugging Face uses.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use super::card::Card;
use super::hub_layout;
use crate::error::{TableError, some};

/// The extensions of files with records.
pub(super) const JSON: [&str; 3] = ["json", "jsonl", "ndjson"];
pub(super) const DELIMITED: [&str; 3] = ["csv", "tsv", "tab"];
const BINARY: [&str; 3] = ["parquet", "arrow", "feather"];
/// The files in which `datasets` describes a dataset.
const METADATA: [&str; 4] = ["dataset_info.json", "dataset_infos.json", "dataset_dict.json", "state.json"];

pub(super) const TRAINING_SPLITS: &str = "splits that could be trained on";

/// How much of a README is read.
const README_BYTES: u64 = 10 << 20;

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
    pub(crate) fn named_by(path: &Path) -> Option<Split> {
        let text = path.to_string_lossy().to_lowercase();
        if has_records(path) {
            return Split::called(&text);
        }
        text.rsplit(['.', '/', '\\']).find_map(|part| Split::of_word(part.split("-0").next().unwrap_or(part)))
    }

    /// The last split among the words of a name, such as `train_sft`.
    pub(super) fn called(name: &str) -> Option<Split> {
        name.to_lowercase().rsplit(|one: char| !one.is_alphabetic()).find_map(Split::of_word)
    }

    pub(super) fn of_word(word: &str) -> Option<Split> {
        match word {
            "train" | "training" => Some(Split::Training),
            "validation" | "valid" | "val" | "dev" => Some(Split::Validation),
            "test" | "testing" | "eval" | "evaluation" => Some(Split::Test),
            _ => None,
        }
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
    /// Fails if a folder cannot be read, has nothing to train on, or has a card that leaves a choice of what to train on.
    pub fn of(path: &Path) -> Result<Files, TableError> {
        if !path.is_dir() {
            return Ok(Files { read: vec![(path.to_owned(), Split::Training)], skipped: Vec::new() });
        }
        Files::among(path, list(path)?)
    }

    /// As [`Files::of`] for a folder that has `all` these files. Only its README has to exist.
    ///
    /// # Errors
    /// As [`Files::of`].
    pub fn among(path: &Path, all: Vec<PathBuf>) -> Result<Files, TableError> {
        let card = card_of(path, &all)?;
        let data = path.join(&card.data_dir);
        let (inside, outside) = all.into_iter().partition(|file| file.starts_with(&data));
        let select = if hub_layout::is_download(path) { hub_layout::select } else { Files::of_own_folder };
        let mut files = select(data.components().as_path(), &card, inside)?;
        files.skipped.extend(outside);
        files.skipped.sort();
        match files.read.iter().any(|(_, split)| *split == Split::Training) {
            true => Ok(files),
            false => {
                Err(TableError::file(path, "the folder has no training split; name the files to use instead"))
            }
        }
    }

    /// Unlike a download from the Hub, a user's folder may mix formats, and have texts with any name.
    fn of_own_folder(path: &Path, card: &Card, all: Vec<PathBuf>) -> Result<Files, TableError> {
        let relative = |file: &Path| file.strip_prefix(path).unwrap_or(file).to_owned();
        let declared = |file: &Path| card.split_of(&relative(file));
        let follows_card = all.iter().any(|file| declared(file).is_some());
        let named = |file: &Path| match declared(file) {
            // What the card does not list is not read.
            None if follows_card => Some(Split::Test),
            None | Some("") => Split::named_by(&relative(file)),
            Some(name) => Split::called(name),
        };
        let has_training =
            all.iter().any(|file| !is_description(file) && named(file) == Some(Split::Training));
        if card.lists_files() && !follows_card && !has_training {
            let reason = "none of the data_files of its README.md were found; name the files to use instead";
            return Err(TableError::file(path, reason));
        }
        // In a folder of prose, a README is a document like the others.
        let is_dataset =
            follows_card || has_training || all.iter().any(|file| has_records(file) || is_card(file));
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
        let training = files.read.iter().filter(|(_, split)| *split == Split::Training);
        let splits: BTreeSet<String> =
            training.filter_map(|(file, _)| declared(file)).map(str::to_owned).collect();
        refuse_several(path, TRAINING_SPLITS, &splits).map(|()| files)
    }
}

/// The card among `all` the files of a folder. Of several configurations, one must be the default.
fn card_of(folder: &Path, all: &[PathBuf]) -> Result<Card, TableError> {
    let readme = all.iter().find(|file| file.parent() == Some(folder) && name(file) == "readme.md");
    let Some(readme) = readme else { return Ok(Card::default()) };
    let mut bytes = Vec::new();
    let read = std::fs::File::open(readme).and_then(|file| file.take(README_BYTES).read_to_end(&mut bytes));
    read.map_err(|error| TableError::io(readme, error))?;
    let card = Card::parse(&String::from_utf8_lossy(&bytes)).map_err(|error| {
        TableError::file(
            readme,
            format!("cannot read its `configs` ({error}); name the files to use instead"),
        )
    })?;
    refuse_several(folder, "configurations", &card.configs)?;
    Ok(card)
}

pub(super) fn refuse_several(folder: &Path, what: &str, names: &BTreeSet<String>) -> Result<(), TableError> {
    if names.len() <= 1 {
        return Ok(());
    }
    let names: Vec<String> = names.iter().cloned().collect();
    let reason = format!(
        "it has several {what} ({}); name the subfolder or the files of the one to use",
        some(&names)
    );
    Err(TableError::file(folder, reason))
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
pub(super) fn is_description(path: &Path) -> bool {
    let name = name(path);
    let stem = name.split('.').next().unwrap_or_default();
    ["readme", "license", "licence", "citation"].contains(&stem)
        || METADATA.contains(&name.as_str())
        || ["py", "png", "jpg", "jpeg", "gif", "webp"].contains(&&*extension(path))
        || (name.starts_with("cache-") && name.ends_with(".arrow"))
}
