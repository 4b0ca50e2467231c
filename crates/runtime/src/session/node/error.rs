//! The error type of a node.

use std::path::PathBuf;

use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::ManifestError;
use driftless_protocol::model::layout::LayoutError;

use crate::engine::EngineSetupError;
use crate::session::driver::DriverError;
use crate::store::StoreError;
use driftless_network::blobs::BindError;
use driftless_network::control::ControlError;

/// Why a node operation failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data folder: locked, damaged, full, not there.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Blobs could not be written.
    #[error(transparent)]
    Blobs(#[from] driftless_network::blobs::StoreError),
    /// The control plane: a port in use, a bad address.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The data plane: a port in use.
    #[error(transparent)]
    Data(#[from] BindError),
    /// The differential privacy settings.
    #[error(transparent)]
    Privacy(#[from] crate::privacy::PrivacyError),
    /// The manifest is not valid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The dataset, the tokenizer or the model.
    #[error(transparent)]
    Engine(#[from] EngineSetupError),
    /// The engine's tensors are not the session's.
    #[error("the engine's tensors do not match the session's model: {0}")]
    Layout(#[from] LayoutError),
    /// The session ended with an error.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// A part of this program panicked.
    #[error("internal error; please report it as a bug: {0}")]
    Crashed(String),
    /// The genesis state is not the manifest's.
    #[error(
        "the genesis state has digest {}, but the manifest expects {}: this build computes different \
         initial parameters than the creator's. Use the same release as the creator",
        found.short(),
        expected.short()
    )]
    Genesis {
        /// The manifest's digest.
        expected: Hash,
        /// The digest here.
        found: Hash,
    },
    /// A folder's snapshot is of a block that the session's voters did not sign.
    #[error(
        "the snapshot at height {height} in this folder is not certified: it is forged or belongs to \
         another session. Join again with an empty folder (--dir)"
    )]
    Uncertified {
        /// The snapshot's height.
        height: u64,
    },
    /// An imported model's pages do not fit the manifest.
    #[error("the imported model does not match the manifest: {0}")]
    Imported(String),
    /// The parent session's pages do not match the manifest.
    #[error("the parent session's state does not match the manifest: {0}")]
    Inherited(String),
    /// A file is not the one that the manifest names.
    #[error("{}: its BLAKE3 hash is {found}, but the session trains on {name} with hash {expected}", path.display())]
    WrongFile {
        /// The file.
        path: PathBuf,
        /// Its name in the manifest.
        name: String,
        /// The hash in the manifest.
        expected: Hash,
        /// The hash of the file.
        found: Hash,
    },
    /// Another number of files than the manifest lists.
    #[error("the session trains on {expected} files, but {found} were given with --data")]
    FileCount {
        /// The manifest's number.
        expected: usize,
        /// How many were given.
        found: usize,
    },
    /// A table that does not fit the session's columns.
    #[error(transparent)]
    Table(#[from] driftless_datasets::TableError),
    /// A private data file has been moved or deleted.
    #[error(
        "{}: no such file. If it has moved, give its new path with `driftless join INVITATION --data PATH`", .0.display()
    )]
    Moved(std::path::PathBuf),
    /// A session with private data needs files of its own.
    #[error(
        "this session's data is private, so each site brings its own; pass your files with --data, or join with --follow"
    )]
    PrivateData,
    /// A data file of the session is not in the folder.
    #[error("{name} ({}) is missing from this folder; join again to download it", root.short())]
    MissingData {
        /// Its name.
        name: String,
        /// Its hash.
        root: Hash,
    },
    /// No peer in the invitation answers.
    #[error("the session does not answer at the invitation's addresses:\n{0}")]
    Unreachable(String),
    /// Peers answer, but a download failed.
    #[error("cannot fetch {what}: {reason}")]
    Fetch {
        /// What was being fetched.
        what: String,
        /// Why it failed.
        reason: String,
    },
    /// Peers answer through a relay, but none can be reached for a download.
    #[error(
        "cannot fetch {what}: the session answers, but no connection for files can be made to a peer that \
         has it. If this persists, {}",
        crate::session::wait::LET_IN
    )]
    OutOfReach {
        /// What was being fetched.
        what: String,
    },
    /// The session is not closed, so invitations cannot be restricted or revoked.
    #[error(
        "invitations can be restricted or revoked only in a session that was created by Driftless 0.2 or later \
         under rules 7, or that is closed (--private, a sole voter or named voters)"
    )]
    NotClosed,
    /// This peer may not invite or revoke.
    #[error("only the session's creator and members invited with `invite --role invite` can do this")]
    NotInviting,
    /// Only the creator may grant the invite role.
    #[error(
        "only the session's creator can grant the invite role; this peer can invite with the roles follow, \
         contribute and vote"
    )]
    NotCreator,
    /// An invitation names committee keys that the manifest does not.
    #[error(
        "the voters listed in the invitation are not the session's, so the invitation is forged or damaged; \
         ask for a new one"
    )]
    Committee,
    /// The session does not take a training script, or a group of them.
    #[error("{0}")]
    Script(String),
    /// Data files were given for a session whose trainer has the dataset.
    #[error(
        "--data does not apply: a training script reads this session's dataset (see `driftless.join` in Python)"
    )]
    ExternalData,
}

impl From<driftless_compute::DataError> for NodeError {
    fn from(error: driftless_compute::DataError) -> NodeError {
        NodeError::Engine(error.into())
    }
}
