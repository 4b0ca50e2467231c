//! Reads the configurations and splits that a Hugging Face dataset card declares in its YAML header.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use serde::Deserialize;

use super::Split;

/// The most bytes, lists or maps in brackets, and aliases of `configs`. The parser's time grows with the square of the brackets'
/// depth, and exponentially with the aliases.
const LIMITS: [usize; 3] = [256 << 10, 1000, 8];

/// What a dataset card says about the files of its folder.
#[derive(Debug, Default)]
pub(super) struct Card {
    /// The names of its default configurations, or else of all.
    pub(super) configs: BTreeSet<String>,
    /// The subfolder with the data, which is empty if the card names none.
    pub(super) data_dir: PathBuf,
    /// Each pattern of its `data_files` with the name of its split, which is empty if it has none.
    data_files: Vec<(String, Pattern)>,
}

/// The part of the header that matters here.
#[derive(Deserialize)]
struct Header {
    configs: Option<Vec<Config>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Config {
    /// Older cards list only names.
    Name(String),
    Described {
        config_name: String,
        default: Option<bool>,
        data_dir: Option<PathBuf>,
        data_files: Option<OneOrMany<DataFiles>>,
    },
}

impl Config {
    fn is_default(&self) -> bool {
        matches!(self, Config::Described { config_name, default, .. } if config_name == "default" || *default == Some(true))
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum DataFiles {
    Path(String),
    OfSplit { split: String, path: OneOrMany<String> },
}

#[derive(Deserialize)]
#[serde(untagged)]
enum OneOrMany<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> OneOrMany<T> {
    fn into_vec(self) -> Vec<T> {
        match self {
            OneOrMany::Many(many) => many,
            OneOrMany::One(one) => vec![one],
        }
    }
}

impl Card {
    /// The header of a README. One that has no header, or no `configs` in it, declares nothing.
    pub(super) fn parse(readme: &str) -> Result<Card, Box<dyn std::error::Error>> {
        let mut card = Card::default();
        let rest = readme.trim_start_matches('\u{feff}').strip_prefix("---").unwrap_or_default();
        let header = rest.lines().take_while(|line| line.trim_end() != "---");
        let mut lines = header.skip_while(|line| !line.starts_with("configs:"));
        let Some(first) = lines.next() else { return Ok(card) };
        let others = lines.take_while(|line| !line.starts_with(char::is_alphanumeric));
        let configs = std::iter::once(first).chain(others).collect::<Vec<_>>().join("\n");
        let is_alias =
            |three: &&[u8]| b" \t\n[{,:?".contains(&three[0]) && three[1] == b'*' && three[2] != b'.';
        let counts = [
            configs.len(),
            configs.matches(['[', '{']).count(),
            configs.as_bytes().windows(3).filter(is_alias).count(),
        ];
        if counts.into_iter().zip(LIMITS).any(|(count, limit)| count > limit) {
            return Err("they have more than 256 KiB, 1,000 brackets or 8 aliases".into());
        }
        let mut configs = serde_norway::from_str::<Header>(&configs)?.configs.unwrap_or_default();
        if configs.iter().any(Config::is_default) {
            configs.retain(Config::is_default);
        }
        for config in configs {
            let (name, data_dir, data_files) = match config {
                Config::Name(name) => (name, None, None),
                Config::Described { config_name, data_dir, data_files, .. } => {
                    (config_name, data_dir, data_files)
                }
            };
            card.data_dir =
                data_dir.unwrap_or_default().components().filter(|part| *part != Component::CurDir).collect();
            card.configs.insert(name);
            for entry in data_files.into_iter().flat_map(OneOrMany::into_vec) {
                let (split, paths) = match entry {
                    DataFiles::Path(path) => (String::new(), vec![path]),
                    DataFiles::OfSplit { split, path } => (split, path.into_vec()),
                };
                for path in paths {
                    card.data_files.push((split.clone(), Pattern::new(path.trim_start_matches("./"))?));
                }
            }
        }
        Ok(card)
    }

    /// Whether it has `data_files`.
    pub(super) fn lists_files(&self) -> bool {
        !self.data_files.is_empty()
    }

    /// The name of the split that lists a file, whose path is relative to `data_dir`. If several do, a training split
    /// comes last, so that held-out data is never trained on.
    pub(super) fn split_of(&self, file: &Path) -> Option<&str> {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        let listing = self.data_files.iter().filter(|(_, pattern)| pattern.matches_path_with(file, options));
        listing
            .map(|(split, _)| split.as_str())
            .min_by_key(|name| Split::called(name) == Some(Split::Training))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_that_would_take_minutes_is_refused_and_other_keys_are_not_parsed() {
        let aliases = format!("\n- &a {{config_name: a}}{}", "\n- *a".repeat(9));
        for configs in ["[".repeat(100_000), aliases, "\n- a".repeat(100_000)] {
            let error = Card::parse(&format!("---\nconfigs: {configs}\n---")).unwrap_err().to_string();
            assert!(error.contains("more than"), "{error}");
            let card = Card::parse(&format!("---\nconfigs:\n- one\ntags: {configs}\n---")).unwrap();
            assert_eq!(card.configs, BTreeSet::from(["one".to_owned()]));
        }
    }
}
