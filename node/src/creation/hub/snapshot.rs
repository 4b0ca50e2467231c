//! One commit of a repository in the cache, which has the layout of `huggingface_hub`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use reqwest::StatusCode;
use serde::{Deserialize, Serialize};

use super::client::{Client, Failure, RETRIES};
use super::name::{Name, is_relative};
use crate::error::CommandError;
use crate::terminal::output::Output;

/// The most bytes of a repository's description, which lists up to 100,000 files.
const LISTING_BYTES: usize = 64 << 20;

/// What the Hub says about a revision.
#[derive(Deserialize, Serialize)]
struct Listing {
    sha: String,
    siblings: Vec<Sibling>,
}

#[derive(Deserialize, Serialize)]
struct Sibling {
    rfilename: String,
}

pub(super) struct Snapshot<'a> {
    name: Name<'a>,
    /// `None` in offline mode.
    client: Option<&'a Client>,
    /// The repository's folder.
    root: PathBuf,
    listing: Listing,
    output: Output,
}

impl<'a> Snapshot<'a> {
    /// The commit that the Hub has for a name, or else the one in the cache.
    pub(super) async fn find(
        name: Name<'a>,
        cache: &Path,
        client: Option<&'a Client>,
        output: Output,
    ) -> Result<Snapshot<'a>, CommandError> {
        let root = cache.join(format!("{}--{}--{}", name.kind(), name.owner, name.repository));
        let known = cached(&root, name);
        let Some(hub) = client else {
            let reason =
                format!("{name} is not a folder and not in {}, and HF_HUB_OFFLINE is set", cache.display());
            return Ok(Snapshot {
                name,
                client,
                root,
                listing: known.ok_or(CommandError::Failed(reason))?,
                output,
            });
        };
        let listing = match (ask(hub, name, if known.is_some() { 0 } else { RETRIES }).await, known) {
            (Ok(listing), _) => listing,
            (Err(failure), Some(known)) => {
                output.note(&format!(
                    "note: using the cached copy of {name}, because its check failed: {failure}"
                ));
                known
            }
            (Err(Failure::Status(status, _)), None) if is_denied(status) => {
                return Err(CommandError::Failed(format!(
                    "{name}: there is no such folder, and the Hugging Face Hub answered {status}. Check the name and \
                     the revision; for a private or gated repository, accept its terms and set HF_TOKEN"
                )));
            }
            (Err(failure), None) => {
                let reason = "there is no such folder, and the Hugging Face Hub cannot be reached";
                return Err(CommandError::Failed(format!("{name}: {reason}: {failure}")));
            }
        };
        Ok(Snapshot { name, client, root, listing, output })
    }

    pub(super) fn commit(&self) -> &str {
        &self.listing.sha
    }

    /// The folder of the files that have been downloaded.
    pub(super) fn folder(&self) -> PathBuf {
        self.root.join("snapshots").join(self.commit())
    }

    /// The paths of all its files.
    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        self.listing.siblings.iter().map(|file| file.rfilename.as_str()).filter(|file| is_relative(file))
    }

    /// Downloads a file unless the cache has it. An interrupted download continues.
    pub(super) async fn fetch(&self, file: &str) -> Result<(), CommandError> {
        let name = self.name;
        match self.client {
            _ if self.folder().join(file).exists() => Ok(()),
            None => Err(CommandError::Failed(format!(
                "{file} of {name} is not in the cache, and HF_HUB_OFFLINE is set"
            ))),
            Some(client) => self.download(client, file).await.map_err(|failure| {
                let remedy = match failure {
                    Failure::Status(status, _) if is_denied(status) => {
                        "If it is gated, accept its terms and set HF_TOKEN"
                    }
                    _ => "The same command continues the download",
                };
                CommandError::Failed(format!("cannot download {file} of {name}: {failure}. {remedy}"))
            }),
        }
    }

    async fn download(&self, client: &Client, file: &str) -> Result<(), Failure> {
        let Name { is_dataset, owner, repository, .. } = self.name;
        let (path, key) =
            (self.folder().join(file), blake3::hash(format!("{}/{file}", self.commit()).as_bytes()));
        let partial = self.root.join("blobs").join(format!("{key}.incomplete"));
        [&path, &partial].into_iter().filter_map(|file| file.parent()).try_for_each(fs::create_dir_all)?;
        // Another process may be downloading the same file.
        let lock = File::create(self.root.join("driftless.lock"))?;
        lock.lock()?;
        if path.exists() {
            return Ok(());
        }
        if is_dataset || super::is_weights(file) {
            self.output.note(&format!("downloading {file} of {} to {}", self.name, self.root.display()));
        }
        let start =
            is_dataset.then_some("datasets").into_iter().chain([owner, repository, "resolve", self.commit()]);
        let mut into = File::options().write(true).create(true).truncate(false).open(&partial)?;
        client.download(&client.url(start.chain(file.split('/'))), &mut into).await?;
        into.sync_all()?;
        drop(into);
        Ok(fs::rename(partial, path)?)
    }

    /// Remembers the revision's commit and its files, for offline use.
    pub(super) fn keep(&self) -> Result<(), CommandError> {
        if cached(&self.root, self.name).is_some_and(|known| known.sha == self.listing.sha) {
            return Ok(());
        }
        let write = |path: PathBuf, bytes: &[u8]| {
            let written =
                path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, bytes));
            written.map_err(|source| CommandError::File { path, source })
        };
        write(
            listing_path(&self.root, self.commit()),
            &serde_json::to_vec(&self.listing).unwrap_or_default(),
        )?;
        match self.name.revision == self.commit() {
            true => Ok(()),
            false => write(self.root.join("refs").join(self.name.revision), self.commit().as_bytes()),
        }
    }
}

fn is_denied(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
}

fn is_commit(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|digit| digit.is_ascii_hexdigit())
}

async fn ask(client: &Client, name: Name<'_>, retries: u32) -> Result<Listing, Failure> {
    let url = client.url(["api", name.kind(), name.owner, name.repository, "revision", name.revision]);
    let listing = serde_json::from_slice::<Listing>(&client.read(&url, LISTING_BYTES, retries).await?).ok();
    listing
        .filter(|listing| is_commit(&listing.sha))
        .ok_or(Failure::Answer("its answer is not a list of files"))
}

fn listing_path(root: &Path, commit: &str) -> PathBuf {
    root.join("driftless").join(format!("{commit}.json"))
}

/// What the cache knows of a revision. Python saves no list of files. A model that lacks some is refused when it is read, but a
/// dataset would silently be smaller.
fn cached(root: &Path, name: Name<'_>) -> Option<Listing> {
    let sha = fs::read_to_string(root.join("refs").join(name.revision)).unwrap_or(name.revision.into());
    let sha = Some(sha.trim().to_owned()).filter(|sha| is_commit(sha))?;
    let saved = fs::read(listing_path(root, &sha)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let folder = root.join("snapshots").join(&sha);
    if saved.is_some() || name.is_dataset || !folder.join("config.json").exists() {
        return saved;
    }
    let names = fs::read_dir(folder).ok()?.flatten().filter_map(|file| file.file_name().into_string().ok());
    Some(Listing { sha, siblings: names.map(|rfilename| Sibling { rfilename }).collect() })
}
