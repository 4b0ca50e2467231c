//! Selects the files of a download from the Hugging Face Hub as `datasets.load_dataset` does.
//!
//! The choice is made among the repository's files before the download, and again among those in the cache. Both agree, because
//! every rule gives the same result when files that it did not choose are absent.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::card::Card;
use super::files::{Files, Split, TRAINING_SPLITS, is_description, refuse_several};
use crate::error::TableError;

const IGNORED: [&str; 6] = [
    "README.md",
    "config.json",
    "dataset_info.json",
    "dataset_infos.json",
    "dataset_dict.json",
    "dummy_data.zip",
];
/// Extensions, each with its format. Of two that are equally common, the later one wins.
const FORMATS: [(&str, &str); 8] = [
    ("ndjson", "JSON"),
    ("tsv", "CSV"),
    ("txt", "text"),
    ("csv", "CSV"),
    ("json", "JSON"),
    ("jsonl", "JSON"),
    ("arrow", "Arrow"),
    ("parquet", "Parquet"),
];

/// Gives the name of the split that a relative path belongs to.
type Rule = fn(&Path) -> Option<&str>;
/// Without `data_files`, the first of these that fits any file decides for all.
const RULES: [Rule; 3] = [split_of_shard, split_of_folder, split_of_name];

/// Whether a folder is within a dataset's snapshot in the Hub's cache.
pub(super) fn is_download(path: &Path) -> bool {
    path.ancestors().any(|folder| {
        folder.ends_with("snapshots")
            && folder.parent().is_some_and(|root| name(root).starts_with("datasets--"))
    })
}

pub(super) fn select(folder: &Path, card: &Card, all: Vec<PathBuf>) -> Result<Files, TableError> {
    let is_data = |file: &&Path| {
        !IGNORED.contains(&name(file)) && !folders(file).any(|folder| folder.starts_with("__"))
    };
    let files: Vec<&Path> =
        all.iter().filter_map(|file| file.strip_prefix(folder).ok()).filter(is_data).collect();
    let rule = RULES.into_iter().find(|rule| files.iter().any(|file| rule(file).is_some()));
    let mut named = Vec::new();
    for file in files {
        let split = if card.lists_files() {
            card.split_of(file)
        } else {
            rule.map_or(Some("train"), |rule| rule(file))
        };
        named.extend(split.map(|split| (file, split)));
    }
    let training = training_splits(&named.iter().map(|(_, split)| *split).collect());
    refuse_several(folder, TRAINING_SPLITS, &training)?;
    let format = usual_format(
        &named
            .iter()
            .filter(|(_, split)| training.contains(*split))
            .map(|(file, _)| *file)
            .collect::<Vec<_>>(),
    );
    // An archive is refused when it is read, which is better than losing its content.
    let fits = |file: &Path| match format {
        Some(format) => extensions(file).any(|end| end == "zip" || FORMATS.contains(&(end, format))),
        None => !is_description(file),
    };
    let purpose = |split: &str| match training.contains(split) {
        true => Some(Split::Training),
        false => Split::called(split).filter(|split| *split == Split::Validation),
    };
    let fitting = named.into_iter().filter(|(file, _)| fits(file));
    let read: Vec<_> =
        fitting.filter_map(|(file, split)| Some((folder.join(file), purpose(split)?))).collect();
    let taken: BTreeSet<&PathBuf> = read.iter().map(|(file, _)| file).collect();
    let skipped = all.into_iter().filter(|file| !taken.contains(file)).collect();
    Ok(Files { read, skipped })
}

/// `train`, or else the names such as `train_sft`, or else those that do not say what they are for.
fn training_splits(names: &BTreeSet<&str>) -> BTreeSet<String> {
    let rank = |name: &str| match Split::called(name) {
        _ if name == "train" => Some(0),
        Some(Split::Training) => Some(1),
        Some(_) => None,
        None => Some(2),
    };
    let best = names.iter().filter_map(|name| rank(name)).min();
    names.iter().filter(|name| best.is_some() && rank(name) == best).map(|name| (*name).to_owned()).collect()
}

/// The format of the most common extension. Files such as `metadata.csv` do not count.
fn usual_format(files: &[&Path]) -> Option<&'static str> {
    let counted = files.iter().filter(|file| !name(file).starts_with("metadata."));
    let count =
        |wanted: &str| counted.clone().flat_map(|file| extensions(file)).filter(|end| *end == wanted).count();
    FORMATS
        .into_iter()
        .max_by_key(|(end, _)| count(end))
        .filter(|(end, _)| count(end) > 0)
        .map(|(_, format)| format)
}

/// The names that `push_to_hub` writes, such as `data/SPLIT-00000-of-00002.parquet`.
fn split_of_shard(file: &Path) -> Option<&str> {
    let (start, end) = name(file).rsplit_once("-of-")?;
    let ((split, number), (count, rest)) = (start.rsplit_once('-')?, end.split_at_checked(5)?);
    let is_number = |digits: &str| digits.len() == 5 && digits.bytes().all(|byte| byte.is_ascii_digit());
    (folders(file).eq(["data"]) && is_number(number) && is_number(count) && rest.contains('.'))
        .then_some(split)
}

fn split_of_folder(file: &Path) -> Option<&str> {
    split_among(folders(file).flat_map(|folder| folder.split(is_separator)))
}

fn split_of_name(file: &Path) -> Option<&str> {
    split_among(name(file).rsplit(is_separator).skip(1))
}

/// `datasets` would put a file into each split that it names. Here held-out data is never trained on.
fn split_among<'a>(words: impl Iterator<Item = &'a str>) -> Option<&'static str> {
    let named: Vec<Split> = words.filter_map(Split::of_word).collect();
    let splits = [(Split::Validation, "validation"), (Split::Test, "test"), (Split::Training, "train")];
    splits.into_iter().find(|(split, _)| named.contains(split)).map(|(_, name)| name)
}

fn is_separator(character: char) -> bool {
    matches!(character, '-' | '.' | '_' | ' ' | '0'..='9')
}

fn name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn extensions(file: &Path) -> impl Iterator<Item = &str> {
    name(file).split('.').skip(1)
}

fn folders(file: &Path) -> impl Iterator<Item = &str> {
    file.parent().into_iter().flatten().filter_map(|folder| folder.to_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `./test long hub-layouts` checks that `datasets` gives the expected files too.
    #[test]
    fn the_files_are_those_of_datasets_before_and_after_the_download() {
        let layouts: Vec<serde_json::Value> =
            serde_json::from_str(include_str!("../tests/data/hub-layouts.json")).unwrap();
        for layout in layouts {
            let cache = tempfile::tempdir().unwrap();
            let folder = cache.path().join("datasets--o--d/snapshots/c0ffee");
            let text = |key: &str| layout[key].as_str().unwrap_or_default();
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("README.md"), format!("---\nconfigs: [{}]\n---", text("configs")))
                .unwrap();
            let paths =
                |key: &str| text(key).split_whitespace().map(|name| folder.join(name)).collect::<Vec<_>>();
            let [training, validation] = ["train", "validation"].map(paths);
            for others in [paths("others"), Vec::new()] {
                let all = [&training[..], &validation, &others, &[folder.join("README.md")]].concat();
                let read = Files::among(&folder, all).unwrap().read;
                let of =
                    |wanted| read.iter().filter(move |(_, split)| *split == wanted).map(|(file, _)| file);
                assert!(
                    of(Split::Training).eq(&training) && of(Split::Validation).eq(&validation),
                    "{layout}: {read:?}"
                );
            }
        }
    }
}
