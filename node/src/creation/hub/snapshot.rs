//! One commit of a repository in the cache, which has the layout of `huggingface_hub`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use reqwest::StatusCode;

use super::client::{Client, Failure};
use super::listing::{Entry, Listing};
use super::name::{Name, is_relative};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;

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
        let root = name.folder_in(cache);
        let known = Listing::cached(&root, name);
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
        let listing = match (
            Listing::ask(hub, &root, name, if known.is_some() { 0 } else { hub.retries() }).await,
            known,
        ) {
            (Ok(listing), _) => listing,
            (Err(failure), Some(known)) => {
                output.note(&format!(
                    "note: using the cached copy of {name}, because its check failed: {failure}"
                ));
                known
            }
            (Err(failure), None) if hub.is_for_joiner() => {
                return Err(CommandError::Failed(format!("{name}: {failure}")));
            }
            (Err(Failure::Status(status, _)), None) if is_denied(status) => {
                return Err(CommandError::Failed(format!(
                    "{name}: there is no such folder, and the Hugging Face Hub answered {status}. Check the name and \
                     the revision; for a private or gated repository, accept its terms, and run `hf auth login` or set HF_TOKEN"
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
        self.listing.files.iter().map(|file| file.path.as_str()).filter(|file| is_relative(file))
    }

    /// The listed bytes of these files.
    pub(super) fn size_of(&self, files: &[&str]) -> u64 {
        let listed = self.listing.files.iter().filter(|file| files.contains(&&*file.path));
        listed.filter_map(|file| file.size).fold(0, u64::saturating_add)
    }

    /// Downloads those of these files that the cache lacks, if the disk has room for all. An interrupted download continues.
    pub(super) async fn fetch(&self, files: &[&str]) -> Result<(), CommandError> {
        let (name, missing) = (self.name, self.missing(files)?);
        let Some(first) = missing.first() else { return Ok(()) };
        let client = self.client.ok_or_else(|| {
            CommandError::Failed(format!(
                "{} of {name} is not in the cache, and HF_HUB_OFFLINE is set",
                first.path
            ))
        })?;
        self.check_room(&missing)?;
        for file in missing {
            self.download(client, file).await.map_err(|failure| {
                let remedy = match failure {
                    Failure::Status(status, _) if is_denied(status) => {
                        ". If it is gated, accept its terms, and run `hf auth login` or set HF_TOKEN"
                    }
                    _ if client.is_for_joiner() => "",
                    _ => ". The same command continues the download",
                };
                CommandError::Failed(format!("cannot download {} of {name}: {failure}{remedy}", file.path))
            })?;
        }
        Ok(())
    }

    /// Whether a file has data or weights, as opposed to settings.
    fn is_bulk(&self, file: &Entry) -> bool {
        if self.name.is_dataset { !file.path.ends_with("README.md") } else { super::is_weights(&file.path) }
    }

    /// Those of these files that the snapshot's folder lacks. Settings that it has may have been edited on purpose.
    fn missing(&self, files: &[&str]) -> Result<Vec<&Entry>, CommandError> {
        let entries: BTreeMap<&str, &Entry> =
            self.listing.files.iter().map(|file| (&*file.path, file)).collect();
        let mut missing = Vec::new();
        for name in files {
            let failed = |reason: &str| CommandError::Failed(format!("{name} of {}: {reason}", self.name));
            let (file, path) = (
                *entries.get(name).ok_or_else(|| failed("there is no such file"))?,
                self.folder().join(name),
            );
            if cfg!(windows) && name.contains([':', '\\']) {
                return Err(failed(
                    "Windows cannot store this name; download the files yourself, and rename it",
                ));
            }
            match (file_size(&path), file.size) {
                (None, _) => missing.push(file),
                (Some(found), Some(listed)) if found != listed && self.is_bulk(file) => {
                    let reason = Failure::Size { found, listed };
                    return Err(failed(&format!("{reason}; delete {} to download it again", path.display())));
                }
                _ => {}
            }
        }
        Ok(missing)
    }

    /// States the size of a download, and refuses it if the disk is too small.
    fn check_room(&self, files: &[&Entry]) -> Result<(), CommandError> {
        let left = |file: &&Entry| {
            let stored = self.blob(file).iter().find_map(|path| file_size(path));
            file.size.unwrap_or_default().saturating_sub(stored.unwrap_or_default())
        };
        let (name, root, total) =
            (self.name, self.root.display(), files.iter().map(left).fold(0, u64::saturating_add));
        let free =
            self.root.ancestors().find_map(|folder| driftless_platform::machine::free_disk(folder).ok());
        if let Some(free) = free.filter(|free| *free < total) {
            let part = if name.is_dataset {
                format!(", or name a part as hf://datasets/{name}/PATH")
            } else {
                String::new()
            };
            return Err(CommandError::Failed(format!(
                "{name} needs {} in {root}, but {} are free; set HF_HUB_CACHE to a folder on a larger disk{part}",
                bytes(total),
                bytes(free)
            )));
        }
        if total > 0 && files.iter().any(|file| self.is_bulk(file)) {
            self.output.note(&format!("downloading {} of {name} to {root}", bytes(total)));
        }
        Ok(())
    }

    /// Where a file's content is kept for all commits, and where it is while it is incomplete.
    fn blob(&self, file: &Entry) -> [PathBuf; 2] {
        let of_commit = || blake3::hash(format!("{}/{}", self.commit(), file.path).as_bytes()).to_string();
        let key = file.etag.clone().unwrap_or_else(of_commit);
        // Python does not take our lock, so an incomplete file is not shared with it.
        ["", ".driftless.incomplete"].map(|ending| self.root.join("blobs").join(format!("{key}{ending}")))
    }

    async fn download(&self, client: &Client, file: &Entry) -> Result<(), Failure> {
        let Name { is_dataset, owner, repository, .. } = self.name;
        let (path, [blob, partial]) = (self.folder().join(&file.path), self.blob(file));
        [&path, &blob].into_iter().filter_map(|file| file.parent()).try_for_each(fs::create_dir_all)?;
        // Another process may be downloading the same file.
        let lock = File::create(self.root.join("driftless.lock"))?;
        while let Err(error) = lock.try_lock() {
            match error {
                fs::TryLockError::WouldBlock => {
                    tokio::time::sleep(std::time::Duration::from_millis(200)).await
                }
                fs::TryLockError::Error(error) => return Err(error.into()),
            }
        }
        if path.exists() {
            return Ok(());
        }
        if file.size.is_none() || file_size(&blob) != file.size {
            if self.is_bulk(file) {
                self.output.note(&format!("downloading {}", file.path));
            }
            let start = is_dataset.then_some("datasets").into_iter().chain([
                owner,
                repository,
                "resolve",
                self.commit(),
            ]);
            let mut into = File::options().write(true).create(true).truncate(false).open(&partial)?;
            client.download(&client.url(start.chain(file.path.split('/'))), &mut into).await?;
            let found = into.metadata()?.len();
            if let Some(listed) = file.size.filter(|listed| *listed != found) {
                // It may be a proxy's error page, which must not become the start of the file.
                into.set_len(0)?;
                return Err(Failure::Size { found, listed });
            }
            into.sync_all()?;
            drop(into);
            fs::rename(partial, &blob)?;
        }
        Ok(link(&blob, &path, 2 + file.path.matches('/').count())?)
    }

    /// Remembers the revision's commit and its files, for offline use.
    pub(super) fn keep(&self) -> Result<(), CommandError> {
        self.listing.save(&self.root, self.name)
    }
}

fn file_size(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.len())
}

fn is_denied(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
}

/// Gives a blob its name in a snapshot. `depth` counts the folders from the repository's down to that name.
#[cfg_attr(windows, expect(unused_variables, reason = "symbolic links need a privilege there"))]
fn link(blob: &Path, path: &Path, depth: usize) -> std::io::Result<()> {
    // A link may be left whose blob was deleted.
    let _ = fs::remove_file(path);
    #[cfg(unix)]
    {
        let target = Path::new(&"../".repeat(depth)).join("blobs").join(blob.file_name().unwrap_or_default());
        if std::os::unix::fs::symlink(target, path).is_ok() {
            return Ok(());
        }
    }
    fs::hard_link(blob, path).or_else(|_| fs::rename(blob, path))
}
