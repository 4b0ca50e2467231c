//! Reads CSV and similar delimited text, and detects its separator.

use std::io::Read;
use std::path::{Path, PathBuf};

use csv::{ReaderBuilder, StringRecord, Terminator};

use crate::cell::Cell;
use crate::content::Text;
use crate::error::TableError;
use crate::limits::{Budget, Limited, MAX_ROW_BYTES, MAX_ROW_CELLS};
use crate::sheet::{Each, Stop};

/// The supported separators. The comma is tried last, because it also occurs in numbers.
const SEPARATORS: [u8; 4] = *b"\t;|,";
/// The number of bytes from which the separator is detected.
const SAMPLE: u64 = 1 << 18;

/// A text with separators.
#[derive(Debug)]
pub(crate) struct Delimited {
    path: PathBuf,
    text: Text,
    separator: u8,
}

impl Delimited {
    pub(crate) fn open(path: &Path, text: Text) -> Result<Delimited, TableError> {
        let mut sample = Vec::new();
        text.open(path)?
            .take(SAMPLE)
            .read_to_end(&mut sample)
            .map_err(|error| TableError::io(path, error))?;
        if sample.len() as u64 == SAMPLE {
            let whole = sample.iter().rposition(|byte| *byte == b'\n').map_or(sample.len(), |at| at + 1);
            sample.truncate(whole);
        }
        let Some(separator) = SEPARATORS.into_iter().find(|one| separates(*one, &sample)) else {
            return Err(TableError::file(
                path,
                "not a table: its lines have no columns separated by commas, semicolons or tabs",
            ));
        };
        Ok(Delimited { path: path.to_owned(), text, separator })
    }

    /// Whether no number in it can have a comma.
    pub(crate) fn is_plain(&self) -> bool {
        self.separator == b',' && !self.text.quotes
    }

    pub(crate) fn most_rows(&self) -> u64 {
        self.text.lines
    }

    pub(crate) fn each(&self, with: &mut Each<'_>) -> Result<(), Stop> {
        let budget = Budget::record(MAX_ROW_BYTES);
        let mut reader = builder(self.separator).from_reader(Limited(self.text.open(&self.path)?, &budget));
        let mut record = StringRecord::new();
        loop {
            let more = reader.read_record(&mut record).map_err(|error| match error.into_kind() {
                csv::ErrorKind::Io(error) => TableError::io(&self.path, error),
                other => TableError::file(&self.path, format!("{other:?}")),
            })?;
            if !more {
                return Ok(());
            }
            budget.renew();
            if record.len() > MAX_ROW_CELLS {
                return Err(TableError::too_wide(&self.path, record.len() - 1).into());
            }
            // The reader is positioned after the record, whose cells may span several lines.
            let inside = record.as_slice().bytes().filter(|byte| *byte == b'\n').count() as u64;
            let line = reader.position().line() - 1 - inside;
            let cells: Vec<Cell<'_>> = record.iter().map(Cell::written).collect();
            with(line, &cells)?;
        }
    }
}

fn builder(separator: u8) -> ReaderBuilder {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(separator).terminator(Terminator::Any(b'\n'));
    builder.has_headers(false).flexible(true).buffer_capacity(1 << 18);
    builder
}

/// Whether this separator splits nearly all lines into the same number of cells, and more than one.
fn separates(separator: u8, sample: &[u8]) -> bool {
    let mut counts: Vec<usize> = builder(separator)
        .from_reader(sample)
        .records()
        .map_while(Result::ok)
        .filter(|record| record.iter().any(|cell| !cell.trim().is_empty()))
        .map(|record| record.len())
        .collect();
    counts.sort_unstable();
    let usual = counts.get(counts.len() / 2).copied().unwrap_or(0);
    let alike = counts.iter().filter(|count| **count == usual).count();
    // The comma is accepted even with uneven lines, which are then reported by line number.
    usual > 1 && (10 * alike >= 8 * counts.len() || separator == b',')
}
