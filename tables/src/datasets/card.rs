//! Reads the configurations and splits that a Hugging Face dataset card declares in its YAML header. Only YAML's block
//! style is understood, which is what the Hub writes.

use std::collections::BTreeSet;
use std::path::Path;

use super::Split;

/// What a dataset card says about the files of its folder.
#[derive(Debug, Default)]
pub(super) struct Card {
    /// The names of its configurations.
    pub(super) configs: BTreeSet<String>,
    data_files: Vec<DataFiles>,
}

/// An entry of `data_files`.
#[derive(Debug, Default)]
struct DataFiles {
    /// It is empty if the entry names no split.
    split: String,
    patterns: Vec<String>,
}

impl Card {
    /// The header of a README. One without a header declares nothing.
    pub(super) fn parse(readme: &str) -> Card {
        let mut card = Card::default();
        let Some(rest) = readme.trim_start_matches('\u{feff}').strip_prefix("---") else { return card };
        // The last key at the top level, and the last at any level.
        let (mut section, mut key) = ("", "");
        for line in rest.lines().take_while(|line| line.trim_end() != "---") {
            let line = line.split(" #").next().unwrap_or(line);
            if line.trim().is_empty() || line.starts_with('#') {
                continue;
            }
            let item = line.trim_start().strip_prefix("- ");
            let mut value = item.unwrap_or(line).trim();
            if let Some((name, after)) = value.split_once(':') {
                (key, value) = (name, after);
                if !line.starts_with([' ', '-']) {
                    section = key;
                }
                let begins_entry = key == "data_files" || (item.is_some() && matches!(key, "split" | "path"));
                if section == "configs" && begins_entry {
                    card.data_files.push(DataFiles::default());
                }
            }
            let values = value.split(',').map(|value| value.trim_matches([' ', '"', '\'', '[', ']']));
            let values = values.filter(|value| !value.is_empty()).map(str::to_owned);
            match (section, key, card.data_files.last_mut()) {
                (_, "configs" | "config_name", _) => card.configs.extend(values),
                ("configs", "split", Some(entry)) => entry.split = values.collect(),
                ("configs", "path" | "data_files", Some(entry)) => entry.patterns.extend(values),
                _ => {}
            }
        }
        card
    }

    /// Whether it has `data_files`.
    pub(super) fn lists_files(&self) -> bool {
        !self.data_files.is_empty()
    }

    /// The name of the split that lists a file, whose path is relative to the folder. If several do, a training split
    /// comes last, so that held-out data is never trained on.
    pub(super) fn split_of(&self, file: &Path) -> Option<&str> {
        let file = file.to_string_lossy();
        let lists = |entry: &&DataFiles| entry.patterns.iter().any(|pattern| is_match(pattern, &file));
        let splits = self.data_files.iter().filter(lists).map(|entry| entry.split.as_str());
        splits.min_by_key(|name| Split::called(name) == Some(Split::Training))
    }
}

/// Whether a path matches a glob pattern. `?` and character classes are treated like `*`.
fn is_match(pattern: &str, path: &str) -> bool {
    let pattern = pattern.trim_start_matches("./");
    if !pattern.contains("**") && pattern.matches('/').count() != path.matches('/').count() {
        return false;
    }
    let pattern = pattern.replace("**/", "*");
    let literals: Vec<&str> =
        pattern.split(['*', '?', '[']).map(|piece| piece.rsplit(']').next().unwrap_or(piece)).collect();
    let [first, middle @ .., last] = &literals[..] else { return pattern == path };
    let Some(mut rest) = path.strip_prefix(*first) else { return false };
    for literal in middle {
        let Some((_, after)) = rest.split_once(*literal) else { return false };
        rest = after;
    }
    rest.ends_with(*last)
}
