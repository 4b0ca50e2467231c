//! The names of models and datasets on the Hub, as far as they can be told from local paths.

use std::path::{Path, PathBuf};

const DATASETS: &str = "hf://datasets/";

/// A repository at a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Name<'a> {
    pub is_dataset: bool,
    pub owner: &'a str,
    pub repository: &'a str,
    /// A branch, a tag or a commit.
    pub revision: &'a str,
    /// A file or folder within a dataset, or empty.
    pub path: &'a str,
}

/// Whether a name stays within its folder when it is used as a path on Linux or macOS.
pub(super) fn is_relative(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.contains('\0'))
}

/// Splits `REVISION[/PATH]`. The Hub's own branches, `refs/convert/NAME` and `refs/pr/NUMBER`, have slashes too.
fn split_revision(text: &str) -> (&str, &str) {
    let slashes = if text.starts_with("refs/convert/") || text.starts_with("refs/pr/") { 2 } else { 0 };
    match text.match_indices('/').nth(slashes).map_or((text, ""), |(at, _)| (&text[..at], &text[at + 1..])) {
        ("~parquet" | "refs%2Fconvert%2Fparquet", path) => ("refs/convert/parquet", path),
        parts => parts,
    }
}

impl<'a> Name<'a> {
    /// `OWNER/NAME` or `OWNER/NAME@REVISION`, unless it looks like a local path.
    pub(crate) fn of_model(from: &'a Path) -> Option<Name<'a>> {
        // A typo inside an existing folder is not sent to the Hub.
        Name::parse(from.to_str()?).filter(|name| name.path.is_empty() && !Path::new(name.owner).exists())
    }

    /// `OWNER/NAME@COMMIT`, as a manifest records it. Any other text gives `None`.
    pub(crate) fn of_pinned(text: &'a str) -> Option<Name<'a>> {
        let is_commit = |revision: &str| revision.bytes().all(|digit| digit.is_ascii_hexdigit());
        Name::parse(text).filter(|name| name.path.is_empty() && is_commit(name.revision))
    }

    /// That text for a model's folder in the cache.
    pub(crate) fn pinned_model(folder: &Path) -> Option<String> {
        let parts: Vec<&str> =
            folder.iter().rev().take(3).map(|part| part.to_str()).collect::<Option<_>>()?;
        let [commit, "snapshots", repository] = parts[..] else { return None };
        let (owner, repository) = repository.strip_prefix("models--")?.split_once("--")?;
        Some(format!("{owner}/{repository}@{commit}")).filter(|text| Name::of_pinned(text).is_some())
    }

    /// The repository's folder in a cache.
    pub(crate) fn folder_in(&self, cache: &Path) -> PathBuf {
        cache.join(format!("{}--{}--{}", self.kind(), self.owner, self.repository))
    }

    /// The same as [`Name::of_model`] unless it ends like a file's name, or `hf://datasets/OWNER/NAME[@REVISION][/PATH]`.
    pub(crate) fn of_dataset(data: &'a Path) -> Option<Name<'a>> {
        let is_file = |name: &Name<'_>| {
            name.repository
                .rsplit_once('.')
                .is_some_and(|(_, end)| end.chars().all(|one| one.is_ascii_alphabetic()))
        };
        let name = match data.to_str()?.strip_prefix(DATASETS) {
            Some(rest) => Name::parse(rest.trim_end_matches('/')),
            None => Name::of_model(data).filter(|name| !is_file(name)),
        };
        name.map(|name| Name { is_dataset: true, ..name })
    }

    fn parse(text: &'a str) -> Option<Name<'a>> {
        let (owner, rest) = text.split_once('/')?;
        let (repository, rest) = rest.split_at(rest.find(['@', '/']).unwrap_or(rest.len()));
        let (revision, path) =
            rest.strip_prefix('@').map_or(("main", rest.trim_start_matches('/')), split_revision);
        let is_word = |part: &str| {
            part.starts_with(|first: char| first.is_ascii_alphanumeric())
                && part.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
        };
        let is_valid =
            [owner, repository].into_iter().chain(revision.split('/')).all(is_word) && is_relative(text);
        is_valid.then_some(Name { is_dataset: false, owner, repository, revision, path })
    }

    /// `models` or `datasets`.
    pub(super) fn kind(&self) -> &'static str {
        if self.is_dataset { "datasets" } else { "models" }
    }

    /// The name of a dataset that gives the same files for good.
    pub(super) fn pinned(&self, commit: &str) -> String {
        format!("{DATASETS}{self}@{commit}/{}", self.path).trim_end_matches('/').into()
    }
}

impl std::fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.owner, self.repository)
    }
}
