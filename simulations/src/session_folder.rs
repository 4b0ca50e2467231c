//! Reads a real session's folder directly, without the node's store: its manifest, chain and dataset.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_protocol::agreed::archive::{SegmentError, read_segment};
use driftless_protocol::agreed::block::CertifiedBlock;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, ManifestError, SignedManifest};
use driftless_protocol::basics::identity::Hash;

/// The largest chain file that is read; the store begins a new one long before.
const MAX_SEGMENT: u64 = 1 << 30;

/// A session as recorded in its folder.
#[derive(Debug, Clone)]
pub struct SessionFolder {
    /// Where it lies.
    pub path: PathBuf,
    /// Its charter.
    pub charter: Arc<Charter>,
    /// Its certified blocks from height 1 on. Certificates and parent hashes are not checked yet.
    pub chain: Vec<CertifiedBlock>,
}

/// Why a folder cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// No session is there.
    #[error(
        "{} is not a session folder: it has no manifest with a chain. Specify DIR/sessions/ID, a node's \
         DIR with one session, or the folder of `driftless demo --dir`", .0.display()
    )]
    NoSession(PathBuf),
    /// More than one is.
    #[error("{} contains several sessions; specify one of them:{}", path.display(), list(sessions))]
    Several {
        /// The folder.
        path: PathBuf,
        /// What is there.
        sessions: Vec<PathBuf>,
    },
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// Which file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The manifest is damaged.
    #[error("{}: {source}", path.display())]
    Manifest {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        source: ManifestError,
    },
    /// A chain file is damaged.
    #[error("{}: {source}", path.display())]
    Segment {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        source: SegmentError,
    },
    /// The blocks are not all there.
    #[error("{}: {reason}", path.display())]
    Chain {
        /// Which file, or the folder of all.
        path: PathBuf,
        /// What is missing.
        reason: String,
    },
}

fn list(sessions: &[PathBuf]) -> String {
    sessions.iter().map(|path| format!("\n  {}", path.display())).collect()
}

impl SessionFolder {
    /// Reads the session that `path` names: its own folder, a node's with one session, or a demo's, of
    /// which the first peer's is taken.
    ///
    /// # Errors
    /// There is none or more than one, or it is damaged or begins after genesis.
    pub fn read(path: &Path) -> Result<SessionFolder, FolderError> {
        let path = find(path)?;
        let file = path.join("manifest");
        let bytes = read_at_most(&file, Manifest::MAX_SIGNED_BYTES as u64)?;
        let wrong = |source| FolderError::Manifest { path: file.clone(), source };
        let manifest = SignedManifest::from_bytes(&bytes).map_err(wrong)?;
        let charter = Charter::new(manifest.manifest().clone()).map_err(wrong)?;
        let chain = read_chain(&path.join("chain"), charter.session)?;
        Ok(SessionFolder { path, charter: charter.into(), chain })
    }

    /// The paths of the public dataset's files, in the order of the samples.
    #[must_use]
    pub(crate) fn texts(&self) -> Vec<PathBuf> {
        self.charter.texts().iter().map(|file| self.blob(&file.root)).collect()
    }

    /// Where a blob lies.
    #[must_use]
    pub(crate) fn blob(&self, root: &Hash) -> PathBuf {
        self.path.join("blobs").join(root.to_string())
    }
}

fn find(path: &Path) -> Result<PathBuf, FolderError> {
    let is_session = |path: &Path| path.join("manifest").is_file() && path.join("chain").is_dir();
    if is_session(path) {
        return Ok(path.to_owned());
    }
    for node in [path.to_owned(), path.join("peer-0")] {
        let mut sessions = match std::fs::read_dir(node.join("sessions")) {
            Ok(entries) => entries.filter_map(|entry| Some(entry.ok()?.path())).collect::<Vec<_>>(),
            Err(_) => continue,
        };
        sessions.retain(|path| is_session(path));
        sessions.sort_unstable();
        return match sessions.len() {
            0 => Err(FolderError::NoSession(path.to_owned())),
            1 => Ok(sessions.remove(0)),
            _ => Err(FolderError::Several { path: node, sessions }),
        };
    }
    Err(FolderError::NoSession(path.to_owned()))
}

fn read_chain(folder: &Path, session: Hash) -> Result<Vec<CertifiedBlock>, FolderError> {
    let mut chain: Vec<CertifiedBlock> = Vec::new();
    let mut torn: Option<PathBuf> = None;
    for (first, path) in chain_files(folder)? {
        let incomplete = |reason: String| FolderError::Chain { path: path.clone(), reason };
        if let Some(path) = torn {
            let reason = "the chain is damaged: run `driftless verify` to find where".into();
            return Err(FolderError::Chain { path, reason });
        }
        let bytes = read_at_most(&path, MAX_SEGMENT)?;
        let segment = match read_segment(session, &bytes) {
            // A file that was just begun: the walk of a store ends there, too.
            Err(SegmentError::Short) if !chain.is_empty() => break,
            read => read.map_err(|source| FolderError::Segment { path: path.clone(), source })?,
        };
        let next = chain.len() as u64 + 1;
        if first != next || segment.first != next || segment.after_gap {
            return Err(incomplete(format!(
                "the chain begins at height {first} and block {next} is missing, because this peer \
                 started from a snapshot. Use the folder of a peer that has the whole chain"
            )));
        }
        for (block, height) in segment.blocks.iter().zip(next..) {
            if block.block.height != height {
                return Err(incomplete(format!(
                    "found block {} where block {height} was expected",
                    block.block.height
                )));
            }
        }
        chain.extend(segment.blocks);
        torn = segment.torn.map(|_| path);
    }
    Ok(chain)
}

/// The chain's files by the height of their first block.
fn chain_files(folder: &Path) -> Result<Vec<(u64, PathBuf)>, FolderError> {
    let failed = |source| FolderError::File { path: folder.to_owned(), source };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(first) = name.strip_suffix(".blocks").and_then(|digits| digits.parse().ok()) {
            files.push((first, path));
        }
    }
    files.sort_unstable();
    Ok(files)
}

/// The folder is untrusted, and may contain a pipe or a device that never ends.
fn read_at_most(path: &Path, limit: u64) -> Result<Vec<u8>, FolderError> {
    let failed = |source| FolderError::File { path: path.to_owned(), source };
    let about = std::fs::metadata(path).map_err(failed)?;
    if !about.is_file() || about.len() > limit {
        return Err(failed(std::io::Error::other("it is not a regular file, or is too large")));
    }
    std::fs::read(path).map_err(failed)
}
