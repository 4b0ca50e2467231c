//! Why a command failed, and its exit code.

use std::process::ExitCode;

use super::local_socket::AskError;
use super::settings::ConfigError;
use crate::founding::succession::SuccessionError;
use crate::founding::terms::TermsError;
use crate::session::node::NodeError;
use crate::store::StoreError;
use crate::store::offline::OfflineError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// It was used wrongly: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// Settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The data folder.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A session's state.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// A running node.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// A founding.
    #[error(transparent)]
    Terms(#[from] TermsError),
    /// A founding on a session.
    #[error(transparent)]
    Succession(#[from] SuccessionError),
    /// An invitation.
    #[error(transparent)]
    Invitation(#[from] driftless_protocol::agreed::invitation::InvitationError),
    /// The engine.
    #[error(transparent)]
    Engine(#[from] driftless_compute::EngineError),
    /// Texts.
    #[error(transparent)]
    Data(#[from] driftless_compute::DataError),
    /// A table.
    #[error(transparent)]
    Table(#[from] driftless_tables::TableError),
    /// A Hugging Face folder.
    #[error(transparent)]
    HuggingFace(#[from] driftless_compute::huggingface::HuggingFaceError),
    /// A benchmark of the data plane.
    #[error(transparent)]
    Bench(#[from] crate::blobs::bench::BenchError),
    /// A file.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// Anything else, in words.
    #[error("{0}")]
    Failed(String),
}

impl CommandError {
    /// 1 failed, 2 wrong use.
    pub(crate) fn code(&self) -> ExitCode {
        match self {
            CommandError::Usage(_)
            | CommandError::Config(ConfigError::Address { .. } | ConfigError::NotYet(_))
            | CommandError::Terms(
                TermsError::Model(_) | TermsError::Manifest(_) | TermsError::Unused { .. },
            )
            | CommandError::Succession(
                SuccessionError::OtherModel(_)
                | SuccessionError::OtherData(_)
                | SuccessionError::OtherTokenizer(_)
                | SuccessionError::TooSoon { .. }
                | SuccessionError::Manifest(_),
            ) => ExitCode::from(2),
            _ => ExitCode::FAILURE,
        }
    }
}
