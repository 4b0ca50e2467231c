//! The error type of commands, and its mapping to exit codes.

use std::process::ExitCode;

use crate::creation::config::TermsError;
use crate::creation::successor::SuccessionError;
use crate::daemon::local_socket::AskError;
use crate::daemon::settings::ConfigError;
use driftless_runtime::offline::OfflineError;
use driftless_runtime::privacy::PrivacyError;
use driftless_runtime::session::node::NodeError;
use driftless_runtime::store::StoreError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    /// Invalid usage: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// Invalid settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An error of the node.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// An error in the data folder.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A session's stored state cannot be read.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// A request to a running node failed.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// A session cannot be created.
    #[error(transparent)]
    Terms(#[from] TermsError),
    /// A session cannot be created from another session.
    #[error(transparent)]
    Succession(#[from] SuccessionError),
    /// An invalid invitation.
    #[error(transparent)]
    Invitation(#[from] driftless_protocol::agreed::invitation::InvitationError),
    /// An error of the training engine.
    #[error(transparent)]
    Engine(#[from] driftless_compute::EngineError),
    /// An invalid dataset.
    #[error(transparent)]
    Data(#[from] driftless_compute::DataError),
    /// An invalid table.
    #[error(transparent)]
    Table(#[from] driftless_datasets::TableError),
    /// An invalid Hugging Face folder.
    #[error(transparent)]
    HuggingFace(#[from] driftless_compute::huggingface::HuggingFaceError),
    /// The data plane benchmark failed.
    #[error(transparent)]
    Bench(#[from] driftless_network::blobs::bench::BenchError),
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Any other failure, with its message.
    #[error("{0}")]
    Failed(String),
}

impl CommandError {
    /// A failure that the command has explained already. It has no message, and only sets the exit code.
    pub(crate) fn reported() -> CommandError {
        CommandError::Failed(String::new())
    }

    /// The exit code: 2 for invalid usage, otherwise 1.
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

/// Privacy flags that cannot be honored are a usage error.
pub(crate) fn no_privacy(error: PrivacyError) -> CommandError {
    match error {
        PrivacyError::Field { .. }
        | PrivacyError::Begun(_)
        | PrivacyError::Method
        | PrivacyError::Unit(_) => CommandError::Usage(error.to_string()),
        _ => CommandError::Failed(error.to_string()),
    }
}
