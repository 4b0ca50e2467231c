//! The CSV files of a scenario: traces of its peers' availability and bandwidth, and a latency matrix.

mod latencies;
mod medians;
mod peers;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use csv::{ReaderBuilder, StringRecord, Trim};

use super::{Scenario, ScenarioError};

/// The separators that spreadsheets write.
const SEPARATORS: &str = ",;\t";
/// What programs write for a missing measurement, in any letter case.
const MISSING: [&str; 8] = ["", "-", "na", "n/a", "#n/a", "nan", "null", "none"];

impl Scenario {
    /// The traces and the latency matrix that the scenario reads.
    pub(super) fn trace_files(&self) -> Vec<PathBuf> {
        let traces = self.peers.iter().filter_map(|group| group.trace.as_ref());
        traces.chain(&self.network.latency_matrix).map(|path| self.path(path)).collect()
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Other encodings keep their ASCII characters.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |pairs: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = pairs.as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xff, 0xfe, pairs @ ..] => utf16(pairs, u16::from_le_bytes),
        [0xfe, 0xff, pairs @ ..] => utf16(pairs, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned(),
    }
}

/// Whether a cell is like `#DIV/0!`, `#NAME?` or `#N/A`.
fn is_spreadsheet_error(cell: &str) -> bool {
    let is_code =
        cell.ends_with(['!', '?']) && !cell.contains(|sign: char| sign.is_lowercase() || sign == ' ');
    is_code || cell.eq_ignore_ascii_case("#n/a")
}

/// Blanks comments, which a spreadsheet may have quoted, and rows of empty cells. Line numbers stay the same.
fn without_comments(text: &str) -> String {
    let mut kept = String::new();
    for line in text.replace("\r\n", "\n").split(['\n', '\r']) {
        let is_blank = line.chars().all(|character| character == ' ' || SEPARATORS.contains(character));
        let first =
            line.trim_start_matches('"').split(['"', ',', ';', '\t']).next().unwrap_or_default().trim_end();
        let is_comment = first.starts_with('#') && !is_spreadsheet_error(first);
        if !is_blank && !is_comment {
            kept.push_str(line);
        }
        kept.push('\n');
    }
    kept
}

const MOST_ROWS: usize = 1_000_000;
const MOST_COLUMNS: usize = 4096;

/// A CSV file with a header. Lines that start with `#` are comments.
struct Table {
    path: PathBuf,
    header: StringRecord,
    rows: Vec<StringRecord>,
}

impl Table {
    fn read(path: &Path) -> Result<Table, ScenarioError> {
        let wrong = |reason: String| ScenarioError::File { path: path.display().to_string(), reason };
        let failed = |error: csv::Error| wrong(error.to_string());
        let bytes = crate::input::read(path).map_err(|error| wrong(error.to_string()))?;
        let text = without_comments(&decode(&bytes));
        let first = text.trim_start().lines().next().unwrap_or_default();
        let separator = SEPARATORS.chars().find(|separator| first.contains(*separator)).unwrap_or(',');
        let mut reader =
            ReaderBuilder::new().trim(Trim::All).delimiter(separator as u8).from_reader(text.as_bytes());
        let header = reader.headers().map_err(failed)?.clone();
        let rows: Vec<_> = reader.records().take(MOST_ROWS + 1).collect::<Result<_, _>>().map_err(failed)?;
        if rows.len() > MOST_ROWS || header.len() > MOST_COLUMNS {
            return Err(wrong(format!("it has more than {MOST_ROWS} rows or {MOST_COLUMNS} columns")));
        }
        let table = Table { path: path.into(), header, rows };
        let mut names = table.header.iter().enumerate().filter(|(_, name)| !name.is_empty());
        match names.find(|(at, name)| table.column(name) != Some(*at)) {
            Some((_, name)) => Err(table.wrong(format!("the column {name:?} appears twice"))),
            None if table.rows.is_empty() => Err(table.wrong("it has no rows below its header".into())),
            None => Ok(table),
        }
    }

    fn column(&self, name: &str) -> Option<usize> {
        let find =
            |is_same: fn(&str, &str) -> bool| self.header.iter().position(|column| is_same(column, name));
        find(|one, other| one == other).or_else(|| find(str::eq_ignore_ascii_case))
    }

    /// Parses a cell of the row with this index. Returns `None` if it is missing or there is no such column.
    fn cell<T>(
        &self,
        row: usize,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ScenarioError> {
        let is_missing = |text: &str| MISSING.iter().any(|mark| mark.eq_ignore_ascii_case(text));
        let text = self.column(name).map(|column| &self.rows[row][column]).filter(|text| !is_missing(text));
        text.map(parse).transpose().map_err(|reason| self.wrong_cell(row, name, &reason))
    }

    fn wrong_cell(&self, row: usize, column: &str, reason: &str) -> ScenarioError {
        self.wrong(format!("row {} below the header, column {column:?}: {reason}", row + 1))
    }

    fn wrong(&self, reason: String) -> ScenarioError {
        ScenarioError::File { path: self.path.display().to_string(), reason }
    }
}
