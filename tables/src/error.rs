//! What can be wrong with a table: file, line and column, and what helps.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::{ManifestError, Schema};

use crate::content::MAX_VALUES;

/// Why a table cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// No file was given.
    #[error("no table was given")]
    NoFiles,
    /// The system refused to read it.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Its reason.
        #[source]
        error: std::io::Error,
    },
    /// The file is no table.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why, and what helps.
        reason: String,
    },
    /// It has more columns than can be described.
    #[error("{}: {found} columns, at most {maximum} can be described", path.display())]
    TooWide {
        /// The file.
        path: PathBuf,
        /// Its columns.
        found: usize,
        /// The most.
        maximum: usize,
    },
    /// Something stands in a row that does not belong there.
    #[error("{place}: {error}")]
    Cell {
        /// Where.
        place: Place,
        /// What.
        #[source]
        error: Box<CellError>,
    },
    /// The schema that follows from it is none.
    #[error(transparent)]
    Schema(#[from] ManifestError),
}

/// A place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file.
    pub path: PathBuf,
    /// The line, from 1; of a workbook the row.
    pub line: u64,
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, line {}", self.path.display(), self.line)
    }
}

/// What is wrong in a row.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CellError {
    /// It has another number of cells than the others.
    #[error("{found} cells, the others have {expected}")]
    Cells {
        /// Its cells.
        found: usize,
        /// Theirs.
        expected: usize,
    },
    /// A lone text between the rows.
    #[error("{0:?} stands alone between the rows: delete that line")]
    Alone(String),
    /// No number where the others have one.
    #[error("{column} is {text:?}, which is no number{hint}", hint = if text.starts_with(['<', '>']) {
        ": write the number that it should count as"
    } else {
        ""
    })]
    Number {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
    },
    /// No date.
    #[error("{column} is {text:?}, which is no date; 2024-02-01 is one")]
    Date {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
    },
    /// A number that can be read in two ways.
    #[error("{column} is {text:?}, which may be {} or {}: write one of them everywhere", readings.0, readings.1)]
    TwoNumbers {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
        /// What it may be.
        readings: (String, String),
    },
    /// A date that can be read in two ways.
    #[error("{column} is {text:?}: is the day or the month first? Write dates as 2024-02-01")]
    TwoDates {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
    },
    /// A text with what is no character to be read.
    #[error("{column} is {text:?}: save the table without colours and other control characters")]
    Control {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
    },
    /// A word that is not in the list.
    #[error("{column} is {text:?}, and here it is one of {known}")]
    Word {
        /// The column.
        column: String,
        /// What stands there.
        text: String,
        /// The list.
        known: String,
    },
    /// Nothing stands there.
    #[error(
        "{column} is empty: --gaps fill takes the column's middle for it, --gaps drop leaves such rows out"
    )]
    Gap {
        /// The column.
        column: String,
    },
    /// The label is missing.
    #[error(
        "{column}, which is to be learned, is empty: fill it in, or leave such rows out with --gaps drop"
    )]
    NoLabel {
        /// The column.
        column: String,
    },
}

impl TableError {
    pub(crate) fn io(path: &Path, error: std::io::Error) -> TableError {
        match error.kind() {
            std::io::ErrorKind::NotFound => TableError::file(path, "no such file"),
            _ => TableError::Io { path: path.to_owned(), error },
        }
    }

    pub(crate) fn file(path: &Path, reason: impl Into<String>) -> TableError {
        TableError::File { path: path.to_owned(), reason: reason.into() }
    }

    pub(crate) fn too_large(path: &Path) -> TableError {
        let reason = format!("more than {MAX_VALUES} values: use fewer rows or columns");
        TableError::file(path, reason)
    }

    pub(crate) fn too_wide(path: &Path, found: usize) -> TableError {
        TableError::TooWide { path: path.to_owned(), found, maximum: Schema::MAX_COLUMNS }
    }

    pub(crate) fn cell(path: &Path, line: u64, error: CellError) -> TableError {
        TableError::Cell { place: Place { path: path.to_owned(), line }, error: error.into() }
    }
}

/// The first names of a list, for a message.
pub(crate) fn some(names: &[String]) -> String {
    const SHOWN: usize = 8;
    let rest = names.len().saturating_sub(SHOWN);
    let shown = names[..names.len().min(SHOWN)].join(", ");
    if rest == 0 { shown } else { format!("{shown} and {rest} more") }
}
