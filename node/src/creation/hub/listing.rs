//! The files of one commit, from the Hub or from the cache.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::client::{Client, Failure};
use super::name::Name;
use crate::error::CommandError;

/// The most bytes of one answer. A repository's description names up to 100,000 files.
const ANSWER_BYTES: usize = 64 << 20;
/// The most pages of a listing. Each has up to 1,000 files.
const MAX_PAGES: usize = 2000;
const NO_LIST: Failure = Failure::Answer("its answer is not a list of files");

#[derive(Deserialize, Serialize, PartialEq)]
pub(super) struct Listing {
    pub sha: String,
    #[serde(rename = "siblings")]
    pub files: Vec<Entry>,
}

/// A file. The listings of earlier releases have only its path.
#[derive(Default, Deserialize, Serialize, PartialEq)]
pub(super) struct Entry {
    #[serde(rename = "rfilename")]
    pub path: String,
    pub size: Option<u64>,
    /// The hash of its content, which names it in the cache.
    pub etag: Option<String>,
}

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

/// An item of the Hub's `/tree`.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Item {
    File {
        path: String,
        size: u64,
        oid: String,
        lfs: Option<LargeFile>,
    },
    #[serde(other)]
    Folder,
}

#[derive(Deserialize)]
struct LargeFile {
    oid: String,
}

impl Listing {
    /// Asks for a revision's commit, and for its files unless the repository's folder `root` has their list.
    pub(super) async fn ask(
        client: &Client,
        root: &Path,
        name: Name<'_>,
        retries: u32,
    ) -> Result<Listing, Failure> {
        let url = |what, revision: &str| {
            client.url(["api", name.kind(), name.owner, name.repository, what, revision])
        };
        // This answer names files too, but not all of a large repository.
        let Revision { sha } =
            parse(&client.read(&url("revision", name.revision), ANSWER_BYTES, retries).await?.bytes)?;
        if !is_hash(&sha) {
            return Err(NO_LIST);
        }
        if let Some(known) =
            saved(root, &sha).filter(|known| known.files.iter().all(|file| file.etag.is_some()))
        {
            return Ok(known);
        }
        let (mut url, mut files, mut visited) = (url("tree", &sha), Vec::new(), BTreeSet::new());
        url.set_query(Some("recursive=true&expand=false"));
        while visited.len() < MAX_PAGES && visited.insert(url.clone()) {
            let page = client.read(&url, ANSWER_BYTES, client.retries()).await?;
            for item in parse::<Vec<Item>>(&page.bytes)? {
                if let Item::File { path, size, oid, lfs } = item {
                    let etag = Some(lfs.map_or(oid, |large| large.oid)).filter(|etag| is_hash(etag));
                    files.push(Entry { path, size: Some(size), etag });
                }
            }
            let Some(next) = page.next else { return Ok(Listing { sha, files }) };
            url = next;
        }
        Err(Failure::Answer("its list of files does not end within 2,000 pages"))
    }

    /// What the cache knows of a revision. Without a saved list, a model is taken to be what its folder has: if it lacks a file, it
    /// is refused when it is read. A dataset would silently be smaller.
    pub(super) fn cached(root: &Path, name: Name<'_>) -> Option<Listing> {
        let sha = fs::read_to_string(root.join("refs").join(name.revision)).unwrap_or(name.revision.into());
        let sha = Some(sha.trim().to_owned()).filter(|sha| is_hash(sha))?;
        let (saved, folder) = (saved(root, &sha), root.join("snapshots").join(&sha));
        if saved.is_some() || name.is_dataset || !folder.join("config.json").exists() {
            return saved;
        }
        let names =
            fs::read_dir(folder).ok()?.flatten().filter_map(|file| file.file_name().into_string().ok());
        Some(Listing { sha, files: names.map(|path| Entry { path, ..Entry::default() }).collect() })
    }

    /// Remembers the revision's commit and its files, for offline use.
    pub(super) fn save(&self, root: &Path, name: Name<'_>) -> Result<(), CommandError> {
        let known = Listing::cached(root, name);
        if known.as_ref() == Some(self) {
            return Ok(());
        }
        let write = |path: PathBuf, bytes: &[u8]| {
            let written =
                path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, bytes));
            written.map_err(|source| CommandError::File { path, source })
        };
        let written = write(path_of(root, &self.sha), &serde_json::to_vec(self).unwrap_or_default());
        // A cache that has this commit already may be read-only.
        if known.is_some_and(|known| known.sha == self.sha) {
            return Ok(());
        }
        match name.revision == self.sha {
            true => written,
            false => written.and_then(|()| write(root.join("refs").join(name.revision), self.sha.as_bytes())),
        }
    }
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(bytes).map_err(|_| NO_LIST)
}

fn is_hash(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|digit| digit.is_ascii_hexdigit())
}

fn path_of(root: &Path, commit: &str) -> PathBuf {
    root.join("driftless").join(format!("{commit}.json"))
}

fn saved(root: &Path, commit: &str) -> Option<Listing> {
    parse(&fs::read(path_of(root, commit)).ok()?).ok()
}
