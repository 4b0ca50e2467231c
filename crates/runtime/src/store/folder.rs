//! The layout of a peer's data folder.
//!
//! ```text
//! DIR/identity              32-byte seed, mode 0600
//! DIR/lock                  holds the pid of the process that uses the folder
//! DIR/node.sock             local socket; if its path is too long, DIR/socket names another
//! DIR/config.toml
//! DIR/network.toml
//! DIR/limits.toml           what `driftless set` has set
//! DIR/usage.json            this month's traffic and today's disk writes
//! DIR/dashboard.json        the dashboard's port and token
//! DIR/logs/
//! DIR/port                  the default listen port
//! DIR/tiles.json            the autotuned tile sizes of this machine's GPUs
//! DIR/gpu-in-use.json       there while a GPU is used; a crash renames it to gpu-crash.json
//! DIR/sessions/<16 hex>/    manifest chain/ pages/ blobs/ checkpoints/ db/ log/
//! ```

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use driftless_platform::path_of;
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::{Manifest, SignedManifest};
use driftless_protocol::basics::identity::Signer;
use rand::TryRng;
use rand::rngs::SysRng;

use super::disk::{Disk, make_folder, make_private, sync_above};
use super::error::StoreError;
use super::lock::FolderLock;
use super::plain;

/// Longest path that a Unix socket is bound to here; the kernel's own limit is 107 bytes.
const SOCKET_PATH: usize = 100;
/// The file in a session's folder that lists its private data, one path per line.
const PRIVATE_DATA: &str = "private-data";

/// A peer's data folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// The folder at `path`, made if it is not there.
    pub fn create(path: impl Into<PathBuf>) -> Result<Folder, StoreError> {
        let path = path.into();
        if !path.is_dir() {
            make_folder(&path)?;
            make_private(&path, 0o700)?;
        }
        Ok(Folder { path })
    }

    /// The folder at `path`, which must be there.
    pub fn open(path: impl Into<PathBuf>) -> Result<Folder, StoreError> {
        let path = path.into();
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => Ok(Folder { path }),
            Ok(_) => Err(StoreError::io(&path, io::ErrorKind::NotADirectory.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(StoreError::NoFolder { path }),
            Err(error) => Err(StoreError::io(&path, error)),
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes the folder for this process; fails with the other one's pid if it is taken.
    pub fn lock(&self) -> Result<FolderLock, StoreError> {
        FolderLock::take(&self.path)
    }

    /// The peer's identity, if it has one yet.
    pub fn identity(&self) -> Result<Option<Signer>, StoreError> {
        let path = self.path.join("identity");
        let failed = |error| StoreError::io(&path, error);
        let file = match plain::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(failed)?,
        };
        let length = file.metadata().map_err(failed)?.len();
        let mut seed = Vec::new();
        file.take(33).read_to_end(&mut seed).map_err(failed)?;
        match <[u8; 32]>::try_from(seed) {
            Ok(seed) => Ok(Some(Signer::from_seed(seed))),
            Err(_) => Err(StoreError::Identity { file: path, found: length }),
        }
    }

    /// The peer's identity, generated from the operating system's randomness on first use.
    ///
    /// Call it under the folder's lock.
    pub fn identity_or_new(&self) -> Result<Signer, StoreError> {
        if let Some(signer) = self.identity()? {
            return Ok(signer);
        }
        let path = self.path.join("identity");
        let mut seed = [0; 32];
        SysRng.try_fill_bytes(&mut seed).map_err(|error| StoreError::io(&path, io::Error::other(error)))?;
        Disk::default().replace(&path, &[&seed])?;
        Ok(Signer::from_seed(seed))
    }

    /// The folder's default listen port, chosen at the node's first start.
    pub fn port(&self) -> Result<Option<u16>, StoreError> {
        let path = self.path.join("port");
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::io(&path, error)),
            Ok(text) => match text.trim().parse() {
                Ok(port) => Ok(Some(port)),
                Err(_) => Err(StoreError::corrupt(
                    &path,
                    format!(
                        "{:?} is not a port number; delete the file to have a new port chosen",
                        text.trim()
                    ),
                )),
            },
        }
    }

    /// Keeps the port for the next start.
    pub fn keep_port(&self, port: u16) -> Result<(), StoreError> {
        Disk::default().replace(&self.path.join("port"), &[format!("{port}\n").as_bytes()])
    }

    /// Atomically writes a small file into the data folder.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        Disk::default().replace(&self.path.join(name), &[bytes])
    }

    /// The folder of a session, whether it is there or not.
    pub fn session(&self, session: Hash) -> SessionFolder {
        SessionFolder { path: self.path.join("sessions").join(prefix_of(session)) }
    }

    /// All sessions of this folder, by name. A session whose manifest was never written is not listed.
    pub fn sessions(&self) -> Result<Vec<SessionFolder>, StoreError> {
        let folder = self.path.join("sessions");
        let failed = |error| StoreError::io(&folder, error);
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            result => result.map_err(failed)?,
        };
        let mut sessions = Vec::new();
        for entry in entries {
            let session = SessionFolder { path: entry.map_err(failed)?.path() };
            if session.prefix().is_some() && session.exists() {
                sessions.push(session);
            }
        }
        sessions.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(sessions)
    }

    /// The path for a new local socket. If the usual path is too long, a random name in the temporary folder
    /// is used and written to `DIR/socket`.
    pub fn new_socket(&self) -> Result<PathBuf, StoreError> {
        let natural = self.path.join("node.sock");
        if cfg!(unix) && natural.as_os_str().len() > SOCKET_PATH {
            return self.new_socket_elsewhere();
        }
        Disk::default().remove(&self.path.join("socket"))?;
        Ok(natural)
    }

    /// Chooses a new path for the socket in the temporary folder, and writes it to `DIR/socket`.
    pub fn new_socket_elsewhere(&self) -> Result<PathBuf, StoreError> {
        let pointer = self.path.join("socket");
        let mut word = [0; 8];
        SysRng
            .try_fill_bytes(&mut word)
            .map_err(|error| StoreError::io(&pointer, io::Error::other(error)))?;
        let name = format!("driftless-{}.sock", data_encoding::HEXLOWER.encode(&word));
        let mut path = std::env::temp_dir().join(&name);
        if path.is_relative() || path.as_os_str().len() > SOCKET_PATH {
            path = Path::new("/tmp").join(&name);
        }
        Disk::default().replace(&pointer, &[path.as_os_str().as_encoded_bytes()])?;
        Ok(path)
    }

    /// Where a running node of this folder listens.
    pub fn socket(&self) -> PathBuf {
        match fs::read(self.path.join("socket")) {
            Ok(bytes) if !bytes.is_empty() => path_of(&bytes),
            _ => self.path.join("node.sock"),
        }
    }
}

/// The folder of one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionFolder {
    path: PathBuf,
}

impl SessionFolder {
    /// The session folder at `path`.
    pub fn at(path: impl Into<PathBuf>) -> SessionFolder {
        SessionFolder { path: path.into() }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a session was created or joined here.
    pub fn exists(&self) -> bool {
        self.manifest_path().is_file()
    }

    /// The 16 hex digits that the folder is named by.
    pub fn prefix(&self) -> Option<&str> {
        let name = self.path.file_name()?.to_str()?;
        let is_hex = name.len() == 16 && name.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        is_hex.then_some(name)
    }

    /// The data folder that it lies in. A copy may lie elsewhere.
    pub fn data_folder(&self) -> Option<Folder> {
        let path = self.path.parent().filter(|sessions| sessions.ends_with("sessions"))?.parent()?;
        Some(Folder { path: path.into() })
    }

    /// Whether a node works on its data folder.
    pub(crate) fn is_in_use(&self) -> bool {
        let lock = self.data_folder().and_then(|data| plain::open(&data.path.join("lock")).ok());
        lock.is_some_and(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
    }

    /// The folder of another session of the same data folder, whether it is there or not.
    pub fn beside(&self, session: Hash) -> SessionFolder {
        SessionFolder { path: self.path.with_file_name(prefix_of(session)) }
    }

    /// The session's manifest, its bounds and signature checked.
    pub fn manifest(&self) -> Result<SignedManifest, StoreError> {
        let path = self.manifest_path();
        let file = match plain::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(StoreError::NoSession { folder: self.path.clone() });
            }
            result => result.map_err(|error| StoreError::io(&path, error))?,
        };
        let mut bytes = Vec::new();
        // Read one byte more than allowed, to detect a file that is too long.
        let most = Manifest::MAX_SIGNED_BYTES as u64 + 1;
        file.take(most).read_to_end(&mut bytes).map_err(|error| StoreError::io(&path, error))?;
        let manifest = SignedManifest::from_bytes(&bytes)
            .map_err(|source| StoreError::Manifest { file: path.clone(), source })?;
        let named = prefix_of(manifest.id());
        match self.prefix() {
            Some(prefix) if prefix != named => Err(StoreError::corrupt(
                &path,
                format!("it is the manifest of session {named}, but is in the folder of session {prefix}"),
            )),
            _ => Ok(manifest),
        }
    }

    /// The manifest's file.
    pub fn manifest_path(&self) -> PathBuf {
        self.path.join("manifest")
    }

    /// Certified blocks.
    pub fn chain(&self) -> PathBuf {
        self.path.join("chain")
    }

    /// Pages of snapshots, and the records that list them.
    pub fn pages(&self) -> PathBuf {
        self.path.join("pages")
    }

    /// Contributions and data.
    pub fn blobs(&self) -> PathBuf {
        self.path.join("blobs")
    }

    /// Local training state.
    pub(crate) fn checkpoints(&self) -> PathBuf {
        self.path.join("checkpoints")
    }

    /// The database of votes and signatures, and the record of what is durable.
    pub(crate) fn db(&self) -> PathBuf {
        self.path.join("db")
    }

    /// The files of the database itself.
    pub(super) fn sled(&self) -> PathBuf {
        self.db().join("sled")
    }

    /// Logs.
    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// Atomically writes a small file into the session's folder.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        Disk::default().replace(&self.path.join(name), &[bytes])
    }

    /// Adds a blob. That is safe while a node runs.
    pub fn put_blob(&self, bytes: &[u8]) -> Result<(), StoreError> {
        Disk::default().replace(&self.blobs().join(Hash::of(bytes).to_string()), &[bytes])
    }

    /// Like [`SessionFolder::put`], for content that depends on the new file's own identity.
    pub(crate) fn put_with(
        &self,
        name: &str,
        content: impl FnOnce(&fs::File) -> io::Result<Vec<u8>>,
    ) -> Result<(), StoreError> {
        let path = self.path.join(name);
        Disk::default().replace_by(&path, |file| {
            let bytes = content(file.file());
            file.put(&bytes.map_err(|error| StoreError::io(&path, error))?)
        })
    }

    /// The paths of this site's private training data.
    pub fn private_data(&self) -> io::Result<Vec<PathBuf>> {
        let list = fs::read(self.path.join(PRIVATE_DATA))?;
        let lines = list.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        Ok(lines.map(path_of).collect())
    }

    /// Whether this peer follows a private session without data of its own, which an empty list records.
    pub fn has_no_data(&self) -> bool {
        self.private_data().is_ok_and(|paths| paths.is_empty())
    }

    /// Stores those paths durably, with the names of the files that lie in this folder. The paths are made absolute, since
    /// `run` may be started in another folder.
    pub fn keep_private_data(&self, paths: &[PathBuf]) -> Result<(), StoreError> {
        let mut lines = Vec::new();
        for path in paths {
            let failed = |error| StoreError::io(path, error);
            let line = std::path::absolute(path).map_err(failed)?.into_os_string().into_encoded_bytes();
            if line.contains(&b'\n') {
                return Err(failed(io::Error::other(
                    "the path contains a line break; rename the file or its folder",
                )));
            }
            lines.push(line);
            if let Some(parent) = path.parent().filter(|parent| parent.starts_with(&self.path)) {
                Disk::default().sync_folder(parent)?;
            }
        }
        self.put(PRIVATE_DATA, &lines.join(&b'\n'))
    }

    /// Creates the subfolders, and syncs them and their parents.
    ///
    /// A killed process may have left directory entries that were never synced. The next process relies on
    /// them, so they must survive a power cut.
    pub(super) fn make(&self, disk: &Disk) -> Result<(), StoreError> {
        let folders = [self.chain(), self.pages(), self.blobs(), self.checkpoints(), self.db(), self.log()];
        let new = !self.chain().is_dir();
        folders.iter().try_for_each(|folder| make_folder(folder))?;
        if new {
            // The data folder may be readable by other users.
            make_private(&self.path, 0o700)?;
        }
        folders.iter().try_for_each(|folder| disk.sync_folder(folder))?;
        // The session, `sessions`, the data folder, and what the data folder lies in.
        self.path.ancestors().take(4).try_for_each(|folder| sync_above(disk, folder))
    }
}

/// The name of a session's folder.
fn prefix_of(session: Hash) -> String {
    data_encoding::HEXLOWER.encode(&session.0[..8])
}
