//! The store's errors and warnings.

use std::io;
use std::path::{Path, PathBuf};

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{Height, Slot};
use driftless_protocol::agreed::manifest::ManifestError;
use driftless_protocol::basics::identity::PeerKey;

use driftless_network::blobs::StoreError as BlobError;

/// An error in reading or writing the data folder.
///
/// Partly written data is never mistaken for complete. After `Full` and `Io`, the same record may be
/// persisted again.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process works on this folder.
    #[error("{} is in use by process {}; stop that process, or use another --dir", folder.display(), pid.map_or("(unknown)".into(), |pid| pid.to_string()))]
    Locked {
        /// The data folder.
        folder: PathBuf,
        /// Who holds it, if its lock file says so.
        pid: Option<u32>,
    },
    /// The identity file is not a 32-byte seed.
    #[error("{}: an identity has 32 bytes, but this file has {found}; restore it from a backup, or delete it to \
         generate a new key", file.display())]
    Identity {
        /// The identity file.
        file: PathBuf,
        /// Its length in bytes.
        found: u64,
    },
    /// There is no such session here.
    #[error("there is no session in {}", folder.display())]
    NoSession {
        /// Where it would be.
        folder: PathBuf,
    },
    /// The session is here already.
    #[error("a session already exists in {}", folder.display())]
    SessionExists {
        /// Where it is.
        folder: PathBuf,
    },
    /// The manifest's file does not hold a valid manifest.
    #[error("{}: {source}", file.display())]
    Manifest {
        /// The manifest's file.
        file: PathBuf,
        /// The underlying error.
        source: ManifestError,
    },
    /// The manifest and the charter belong to different sessions.
    #[error("the manifest belongs to session {found}, but the charter belongs to session {expected}")]
    WrongCharter {
        /// The charter's session.
        expected: Hash,
        /// The manifest's session.
        found: Hash,
    },
    /// A file belongs to another session than the folder it lies in.
    #[error("{}: belongs to session {found}, not {expected}", file.display())]
    OtherSession {
        /// The file.
        file: PathBuf,
        /// The session that was opened.
        expected: Hash,
        /// The session that the file names.
        found: Hash,
    },
    /// Bytes on disk are not what was written.
    #[error("{}: damaged at byte {offset}{}: {reason}", file.display(), at_height(*height))]
    Corrupt {
        /// The damaged file.
        file: PathBuf,
        /// Where the damaged record begins.
        offset: u64,
        /// The height that it belongs to, where it belongs to one.
        height: Option<Height>,
        /// What is wrong.
        reason: String,
    },
    /// A blob or page does not hash to its name.
    #[error("{}: damaged; its hash is {found} instead of {root}", file.display())]
    CorruptBlob {
        /// The damaged file.
        file: PathBuf,
        /// Its name.
        root: Hash,
        /// What its bytes hash to.
        found: Hash,
    },
    /// No data folder is here.
    #[error("there is no data folder at {}; check the value of --dir", path.display())]
    NoFolder {
        /// Where it was looked for.
        path: PathBuf,
    },
    /// A blob or page is not here.
    #[error("{root} is not in {}", folder.display())]
    NotFound {
        /// What was asked for.
        root: Hash,
        /// Where it was looked for.
        folder: PathBuf,
    },
    /// The database of votes and signatures is damaged or lost records.
    #[error(
        "{}: {reason}. This database records what the peer has signed, and without it the peer could sign \
         conflicting messages. Create a new identity or, if this peer never voted, delete this folder and \
         start again",
        folder.display()
    )]
    Journal {
        /// The database's folder.
        folder: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// No snapshot is usable and the chain does not reach back to the genesis state.
    #[error(
        "{}: no snapshot can be read ({reason}), and the state cannot be rebuilt from the stored chain; \
         delete this session's folder and join again with a new identity",
        folder.display()
    )]
    NoState {
        /// The session's folder.
        folder: PathBuf,
        /// What was found instead.
        reason: String,
    },
    /// A block that is not the next one.
    #[error("cannot store block {found}: the next block must be {expected}")]
    NotNext {
        /// The next height.
        expected: Height,
        /// The block's height.
        found: Height,
    },
    /// A block that contradicts the chain on disk.
    #[error("block {height} conflicts with the chain in {}", folder.display())]
    Fork {
        /// Its height.
        height: Height,
        /// The chain's folder.
        folder: PathBuf,
    },
    /// This key signed something else for the same slot.
    #[error("{by} has already signed a different contribution for slot {slot:?}")]
    AlreadySigned {
        /// Whose signature it is.
        by: PeerKey,
        /// The slot.
        slot: Slot,
    },
    /// Bytes were to be stored under a name that is not their hash.
    #[error("cannot store a blob as {expected}: its hash is {found}")]
    WrongRoot {
        /// The name given.
        expected: Hash,
        /// The hash of the bytes.
        found: Hash,
    },
    /// A page changed in memory since its hash was taken.
    #[error(
        "a page of the model state was corrupted in memory: its hash is now {found} instead of {expected}"
    )]
    WrongPage {
        /// Its name.
        expected: Hash,
        /// What its bytes hash to.
        found: Hash,
    },
    /// The disk, or the user's quota on it, is full.
    #[error("no space left to write {}", path.display())]
    Full {
        /// What was being written.
        path: PathBuf,
    },
    /// Any other failure of the file system.
    #[error("{}: {source}", path.display())]
    Io {
        /// What was being read or written.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A snapshot is intact, but only a later release can read it.
    #[error("{}: {reason}", file.display())]
    NeedsUpdate {
        /// The snapshot's file.
        file: PathBuf,
        /// The extension and the version that it needs.
        reason: String,
    },
}

impl StoreError {
    /// Whether freeing space on the disk is all it takes.
    pub fn is_full(&self) -> bool {
        matches!(self, StoreError::Full { .. })
    }

    /// Whether something on disk is damaged.
    #[cfg(test)]
    pub(crate) fn is_corrupt(&self) -> bool {
        use StoreError::{Corrupt, CorruptBlob, Journal, Manifest, NoState, OtherSession};
        matches!(
            self,
            Corrupt { .. }
                | CorruptBlob { .. }
                | Journal { .. }
                | Manifest { .. }
                | NoState { .. }
                | OtherSession { .. }
        )
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> StoreError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                StoreError::Full { path: path.to_owned() }
            }
            _ => StoreError::Io { path: path.to_owned(), source },
        }
    }

    pub(super) fn corrupt(file: &Path, reason: impl Into<String>) -> StoreError {
        StoreError::Corrupt { file: file.to_owned(), offset: 0, height: None, reason: reason.into() }
    }
}

impl From<BlobError> for StoreError {
    fn from(error: BlobError) -> StoreError {
        match error {
            BlobError::NotFound { root, folder } => StoreError::NotFound { root, folder },
            BlobError::Corrupt { root, path, found } => StoreError::CorruptBlob { file: path, root, found },
            BlobError::Full { path } => StoreError::Full { path },
            BlobError::Io { path, source } => StoreError::Io { path, source },
        }
    }
}

/// A problem that the store recovered from when it was opened.
#[derive(Debug, thiserror::Error)]
pub enum Warning {
    /// The tail of the chain was being written when the process died; it will be fetched again.
    #[error("{}: removed an incomplete record at byte {offset} (height {height})", file.display())]
    TornTail {
        /// The segment file.
        file: PathBuf,
        /// Where it was cut.
        offset: u64,
        /// The height that was being written.
        height: Height,
    },
    /// A snapshot cannot be used; an older state is taken instead.
    #[error("snapshot {height} cannot be used: {error}")]
    Snapshot {
        /// Its height.
        height: Height,
        /// What is wrong with it.
        error: Box<StoreError>,
    },
    /// A checkpoint cannot be used; an older one is taken, or none.
    #[error("a checkpoint cannot be used: {0}")]
    Checkpoint(Box<StoreError>),
    /// The database of votes and signatures was deleted while the chain stayed.
    #[error("{}: the record of what this peer has signed was deleted", folder.display())]
    JournalGone {
        /// The database's folder.
        folder: PathBuf,
    },
}

fn at_height(height: Option<Height>) -> String {
    height.map_or(String::new(), |height| format!(" (height {height})"))
}
