//! Errors in reading and writing Hugging Face model folders.

use crate::model::ShapeError;
use serde_json::Value;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Why a folder could not be read or written; every variant names the file.
#[derive(Debug, Error)]
pub enum HuggingFaceError {
    /// There is no such file.
    #[error("{}: no such file", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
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
    /// A file, or the header of a weights file, exceeds the size limit.
    #[error("{}: its {part} has {bytes} bytes, but the limit is {maximum}", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// `content` or `header`.
        part: &'static str,
        /// Its length.
        bytes: u64,
        /// The limit in bytes.
        maximum: u64,
    },
    /// A JSON file is invalid.
    #[error("{}: {reason}", path.display())]
    Config {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The configuration describes a model that this build cannot run.
    #[error("{}: {field} is {found}; supported: {supported}", path.display())]
    Unsupported {
        /// The file.
        path: PathBuf,
        /// The field.
        field: &'static str,
        /// Its value.
        found: String,
        /// The supported values.
        supported: String,
    },
    /// The model's shape is invalid.
    #[error("{}: {error}", path.display())]
    Shape {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        error: ShapeError,
    },
    /// The weights file is truncated or malformed.
    #[error("{}: not a usable safetensors file: {reason}", path.display())]
    Weights {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        reason: String,
    },
    /// A tensor is missing.
    #[error("{}: tensor {name} is missing", path.display())]
    TensorMissing {
        /// The file.
        path: PathBuf,
        /// Its name.
        name: String,
    },
    /// A tensor has another shape than the configuration says.
    #[error("{}: tensor {name} has shape {found:?}, but the configuration needs {expected:?}", path.display())]
    TensorShape {
        /// The file.
        path: PathBuf,
        /// Its name.
        name: String,
        /// The shape that the configuration needs.
        expected: Vec<usize>,
        /// Its shape.
        found: Vec<usize>,
    },
    /// A tensor has an unsupported data type.
    #[error("{}: tensor {name} holds {found}; supported: F32, F16, BF16", path.display())]
    TensorType {
        /// The file.
        path: PathBuf,
        /// Its name.
        name: String,
        /// Its type.
        found: String,
    },
    /// A tensor holds a NaN or an infinity.
    #[error("{}: tensor {name} holds a number that is not finite", path.display())]
    NonFinite {
        /// The file.
        path: PathBuf,
        /// Its name.
        name: String,
    },
    /// The model is not a language model, so it has no Hugging Face format.
    #[error("a {0} model cannot be exported in Hugging Face's format, which is for language models")]
    Kind(&'static str),
    /// The model has no LoRA adapters to export.
    #[error("this model was trained in full, so it has no LoRA adapters")]
    NoAdapters,
    /// The requested sequence length is zero or exceeds the model's context.
    #[error("the context length must be 1 to {longest} for this model, not {context}")]
    Context {
        /// The requested length.
        context: usize,
        /// The model's limit.
        longest: usize,
    },
    /// The parameters to export do not fit the shape.
    #[error("the model needs {expected} parameters, got {got}")]
    ParameterCount {
        /// The shape's number of parameters.
        expected: usize,
        /// Length of the slice.
        got: usize,
    },
}

/// Names the file in an error of the operating system.
pub(super) fn io_error(path: &Path, error: io::Error) -> HuggingFaceError {
    if error.kind() == io::ErrorKind::NotFound {
        HuggingFaceError::Missing { path: path.into() }
    } else {
        HuggingFaceError::Io { path: path.into(), error }
    }
}

/// Reads a JSON file of at most `maximum` bytes.
pub(super) fn read_json(path: &Path, maximum: u64) -> Result<Value, HuggingFaceError> {
    serde_json::from_slice(&read_bytes(path, maximum)?)
        .map_err(|error| HuggingFaceError::Config { path: path.into(), reason: error.to_string() })
}

/// Reads a file of at most `maximum` bytes.
pub(super) fn read_bytes(path: &Path, maximum: u64) -> Result<Vec<u8>, HuggingFaceError> {
    let file = File::open(path).map_err(|error| io_error(path, error))?;
    let mut bytes = Vec::new();
    file.take(maximum + 1).read_to_end(&mut bytes).map_err(|error| io_error(path, error))?;
    let length = bytes.len() as u64;
    if length > maximum {
        return Err(HuggingFaceError::TooLarge {
            path: path.into(),
            part: "content",
            bytes: length,
            maximum,
        });
    }
    Ok(bytes)
}
