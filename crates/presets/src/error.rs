//! The errors of configuring a session.

use std::path::PathBuf;

use driftless_compute::DataError;
use driftless_compute::huggingface::HuggingFaceError;
use driftless_protocol::agreed::manifest::ManifestError;
use driftless_protocol::model::ModelError;
use driftless_protocol::model::layout::LayoutError;

/// Why a session cannot be created with this configuration.
#[derive(Debug, thiserror::Error)]
pub enum TermsError {
    /// No dataset was given.
    #[error("there is nothing to train on; pass a dataset with --data FILE...")]
    NoData,
    /// A text or tokenizer.
    #[error(transparent)]
    Data(#[from] DataError),
    /// The tokenizer is another model's.
    #[error(
        "{}: the tokenizer has {tokens} tokens, but the model's vocabulary has only {vocabulary}; use the \
         model's own tokenizer", path.display()
    )]
    Tokenizer {
        /// The tokenizer.
        path: PathBuf,
        /// The tokenizer's vocabulary size.
        tokens: usize,
        /// The model's vocabulary size.
        vocabulary: usize,
    },
    /// The data are not what the model takes.
    #[error("{0}")]
    Mismatch(#[from] driftless_compute::Mismatch),
    /// The model to start from.
    #[error(transparent)]
    Import(#[from] HuggingFaceError),
    /// A model that does not exist, or is not possible.
    #[error(transparent)]
    Model(#[from] ModelError),
    /// The manifest is not valid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The model's parameters do not fit its layout.
    #[error("the model's parameters do not match its layout: {0}")]
    Layout(#[from] LayoutError),
    /// A file's name cannot be stored in a manifest.
    #[error("{}: the file name is missing or is not valid UTF-8, so it cannot go into a manifest; rename the \
         file", .0.display())]
    FileName(PathBuf),
    /// A given file is not the one that the manifest file names.
    #[error("the manifest file's data section does not list the files given with --data")]
    OtherData,
    /// An option that the method has no use for.
    #[error("{option} {reason}; remove the option")]
    Unused {
        /// The option.
        option: &'static str,
        /// Why it does not apply.
        reason: &'static str,
    },
    /// The operating system gave no randomness.
    #[error("the operating system's random number generator failed: {0}")]
    Randomness(String),
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
}
