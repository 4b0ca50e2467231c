//! Errors in text datasets, tokenizers and tables.

use super::TableError;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Why a dataset could not be opened. Every variant names the file.
#[derive(Debug, Error)]
pub enum DataError {
    /// No text was given at all.
    #[error("no text file was given")]
    NoTexts,
    /// There is no such file.
    #[error("{}: no such file", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The path is a folder or a device.
    #[error("{}: not a file", path.display())]
    NotAFile {
        /// The path.
        path: PathBuf,
    },
    /// The file has no bytes.
    #[error("{}: the file is empty", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The text does not hold one window for training and one for validation.
    #[error("{}: too short: its {part} has {tokens} tokens, but {needed} are needed; provide more text, or create \
         the session with a shorter context", path.display())]
    TooShort {
        /// The file.
        path: PathBuf,
        /// `text`, `training part` or `validation part (the last tenth)`.
        part: &'static str,
        /// The number of tokens in that part.
        tokens: u64,
        /// Tokens needed.
        needed: u64,
    },
    /// The operating system refused to read or write.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// A text that needs a tokenizer is not UTF-8.
    #[error("{}: not UTF-8 text: byte {offset} is invalid", path.display())]
    NotUtf8 {
        /// The file.
        path: PathBuf,
        /// Index of the first invalid byte.
        offset: u64,
    },
    /// The tokenizer file exceeds the size limit.
    #[error("{}: the tokenizer has {bytes} bytes, but the limit is {maximum}", path.display())]
    TokenizerTooLarge {
        /// The file.
        path: PathBuf,
        /// Its length.
        bytes: u64,
        /// The limit in bytes.
        maximum: u64,
    },
    /// The tokenizer file cannot be parsed.
    #[error("{}: not a usable tokenizer: {reason}", path.display())]
    Tokenizer {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        reason: String,
    },
    /// The context is zero or beyond its maximum.
    #[error("a context length of {0} is out of range")]
    Context(usize),
    /// A reader outside this crate rejected the data.
    #[error("{0}")]
    Other(Box<dyn std::error::Error + Send + Sync>),
    /// No table was given at all.
    #[error("no table file was given")]
    NoTables,
    /// The file is not a valid table, or does not match the other files.
    #[error("{}: {error}", path.display())]
    Table {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        error: TableError,
    },
}

impl DataError {
    /// Adds the file's name to a table error.
    pub(super) fn table(path: &Path, error: TableError) -> DataError {
        DataError::Table { path: path.into(), error }
    }
}
