//! Reads CSV and similar delimited text, and detects its separator.

use std::io::Read;
use std::path::{Path, PathBuf};

use csv::{ReaderBuilder, StringRecord, Terminator};

use crate::cell::Cell;
use crate::content::Text;
use crate::error::TableError;
use crate::limits::{Budget, Limited, MAX_ROW_BYTES, MAX_ROW_CELLS};
use crate::reading::Dialect;
use crate::sheet::{Each, Stop};

/// The supported separators. The comma and the space are tried last, because they also occur within cells.
const SEPARATORS: [u8; 5] = *b"\t;|, ";
/// The number of bytes from which the separator is detected.
const SAMPLE: u64 = 1 << 18;

/// A text with separators.
#[derive(Debug)]
pub(crate) struct Delimited {
    path: PathBuf,
    text: Text,
    separator: u8,
    dialect: Dialect,
}

impl Delimited {
    pub(crate) fn open(path: &Path, text: Text, dialect: Dialect) -> Result<Delimited, TableError> {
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
        Ok(Delimited { path: path.to_owned(), text, separator, dialect })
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
            let cells: Vec<Cell<'_>> =
                fields(&record, self.separator).map(|field| Cell::written(field, self.dialect)).collect();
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

/// A record's fields. A run of spaces is one separator.
fn fields(record: &StringRecord, separator: u8) -> impl Iterator<Item = &str> {
    record.iter().filter(move |field| separator != b' ' || !field.trim().is_empty())
}

fn records(separator: u8, sample: &[u8]) -> Vec<StringRecord> {
    let records = builder(separator).from_reader(sample).into_records().map_while(Result::ok);
    records.filter(|record| record.iter().any(|cell| !cell.trim().is_empty())).collect()
}

/// The median number of cells in a line, and the share of the lines that have it.
fn usual_width(separator: u8, records: &[StringRecord]) -> (usize, f64) {
    let mut counts: Vec<usize> = records.iter().map(|record| fields(record, separator).count()).collect();
    counts.sort_unstable();
    let usual = counts.get(counts.len() / 2).copied().unwrap_or(0);
    (usual, counts.iter().filter(|count| **count == usual).count() as f64 / counts.len().max(1) as f64)
}

/// The share of the cells that are numbers.
fn numeric_share(separator: u8, records: &[StringRecord]) -> f64 {
    let cells = || records.iter().flat_map(|record| fields(record, separator));
    cells().filter(|cell| Cell::Text(cell.trim()).is_value()).count() as f64 / cells().count().max(1) as f64
}

/// Whether this separator splits nearly all lines into the same number of cells, and more than one.
fn separates(separator: u8, sample: &[u8]) -> bool {
    let records = records(separator, sample);
    let (width, alike) = usual_width(separator, &records);
    match separator {
        // Uneven lines are then reported by their line numbers.
        b',' => width > 1,
        b' ' => width > 1 && alike >= 0.8 && numeric_share(separator, &records) >= 0.25,
        _ => width > 1 && alike >= 0.8,
    }
}

/// Whether the start of a text is a table, and not prose: it has lines of one width, with numbers or with very short cells.
pub(crate) fn is_tabular(sample: &[u8]) -> bool {
    let Some(separator) = SEPARATORS.into_iter().find(|one| separates(*one, sample)) else { return false };
    let records = records(separator, sample);
    let cells = || records.iter().flat_map(|record| fields(record, separator));
    let words =
        cells().map(|cell| cell.split_whitespace().count()).sum::<usize>() as f64 / cells().count() as f64;
    let is_even = records.len() >= 5 && usual_width(separator, &records).1 >= 0.9;
    is_even && (words <= 1.5 || (words <= 3.0 && numeric_share(separator, &records) >= 0.25))
}
