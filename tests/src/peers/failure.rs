//! The error type of the test tools.

use std::io;

/// An invariant violation, or an error that prevented the check.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// An invariant was violated.
    #[error("{0}")]
    Broken(String),
    /// The run itself could not be set up.
    #[error("{0}")]
    Setup(String),
    /// A system call failed.
    #[error("{what}: {source}")]
    System {
        /// The operation.
        what: String,
        /// The underlying error.
        source: io::Error,
    },
}

impl Failure {
    /// An invariant violation with this message.
    pub fn broken<T>(text: impl Into<String>) -> Result<T, Failure> {
        Err(Failure::Broken(text.into()))
    }

    /// Anything of the product's own code that fails before the session runs.
    pub fn setup(error: impl std::fmt::Display) -> Failure {
        Failure::Setup(error.to_string())
    }

    /// A system error during `what`.
    pub fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> Failure {
        let what = what.into();
        move |source| Failure::System { what, source }
    }
}
