//! Errors in tables. Each names the file, and where possible the line, the column and a remedy.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::{ManifestError, Schema};

use crate::content::MAX_VALUES;

/// Why a table cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// No file was given.
    #[error("no table was given")]
    NoFiles,
    /// The file could not be read.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        error: std::io::Error,
    },
    /// The file is not a usable table.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// The table has more columns than a schema can describe.
    #[error("{}: the table has {found} columns, but the limit is {maximum}", path.display())]
    TooWide {
        /// The file.
        path: PathBuf,
        /// The number of columns.
        found: usize,
        /// The limit.
        maximum: usize,
    },
    /// A row is invalid.
    #[error("{place}: {error}")]
    Cell {
        /// The file and line.
        place: Place,
        /// The problem.
        #[source]
        error: Box<CellError>,
    },
    /// The table's values cannot be meant as the schema reads them.
    #[error("{0}")]
    Mismatch(String),
    /// The inferred schema is invalid.
    #[error(transparent)]
    Schema(#[from] ManifestError),
}

/// A place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file.
    pub path: PathBuf,
    /// The line, or a workbook's row, counted from 1.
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
    /// The row has a different number of cells than the others.
    #[error("the row has {found} cells, but the others have {expected}")]
    Cells {
        /// The number of cells in this row.
        found: usize,
        /// The number of cells in the other rows.
        expected: usize,
    },
    /// A row in the middle of the table holds only one text.
    #[error("the line holds only {0:?}, in the middle of the table: delete that line")]
    Alone(String),
    /// A cell of a numeric column is not a number.
    #[error("{column} is {text:?}, which is not a number: {}", remedy(column, text))]
    Number {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
    },
    /// A column has both numbers and words.
    #[error(
        "{column} is {text:?}, which is not a number: {}. If the column holds codes, name it with --categorical; to leave it out, \
         name it with --ignore",
        remedy(column, text)
    )]
    Mixed {
        /// The column.
        column: String,
        /// The first word.
        text: String,
    },
    /// A cell of a date column is not a date.
    #[error("{column} is {text:?}, which is not a date: write dates as 2024-02-01")]
    Date {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
    },
    /// A number is ambiguous.
    #[error("{column} is {text:?}, which could mean {} or {}: use one number format in the whole column", readings.0, readings.1)]
    TwoNumbers {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
        /// Its two readings.
        readings: (String, String),
    },
    /// A date is ambiguous.
    #[error("{column} is {text:?}: is the day or the month first? Write dates as 2024-02-01")]
    TwoDates {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
    },
    /// A cell contains control characters.
    #[error("{column} is {text:?}: save the table without colours and other control characters")]
    Control {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
    },
    /// A value is not one of the column's categories.
    #[error(
        "{column} is {text:?}, but must be one of {known}; --map COLUMN:OWN=VALUE gives a value another name"
    )]
    Word {
        /// The column.
        column: String,
        /// The cell's text.
        text: String,
        /// The known categories.
        known: String,
    },
    /// A value is missing.
    #[error(
        "{column} is missing: --missing fill replaces missing values by the column's mean, and --missing \
             drop skips their rows"
    )]
    Gap {
        /// The column.
        column: String,
    },
    /// The label is missing.
    #[error("the label {column} is missing: fill it in, or skip such rows with --missing drop")]
    NoLabel {
        /// The column.
        column: String,
    },
}

fn remedy(column: &str, text: &str) -> String {
    let mapping = shlex::try_quote(&format!("{column}:{text}=")).unwrap_or_default().into_owned();
    format!("--map {mapping} reads it as missing, and with a number after the = as that number")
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

/// A number with its noun, such as "1 row" or "2 rows".
pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Calls a library that reads this `format`. Such libraries panic on some damaged files, which becomes an error too.
pub(crate) fn guarded<T, E: std::fmt::Display>(
    path: &Path,
    format: &str,
    call: impl FnOnce() -> Result<T, E>,
) -> Result<T, TableError> {
    let reason = match driftless_output::caught(call) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "its reader failed".into(),
    };
    Err(TableError::file(path, format!("this {format} file is damaged or unsupported: {reason}")))
}
