//! The CSV files of a scenario: traces of its peers' availability and bandwidth, and a latency matrix.

mod latencies;
mod peers;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use csv::{ReaderBuilder, StringRecord, Trim};

use super::{Scenario, ScenarioError};

impl Scenario {
    /// The traces and the latency matrix that the scenario reads.
    pub(super) fn trace_files(&self) -> Vec<PathBuf> {
        let traces = self.peers.iter().filter_map(|group| group.trace.as_ref());
        traces.chain(&self.network.latency_matrix).map(|path| self.path(path)).collect()
    }
}

/// A CSV file with a header. Lines that start with `#` are comments.
struct Table {
    path: PathBuf,
    header: StringRecord,
    rows: Vec<StringRecord>,
}

impl Table {
    fn read(path: &Path) -> Result<Table, ScenarioError> {
        let failed = |error: csv::Error| ScenarioError::File {
            path: path.display().to_string(),
            reason: error.to_string(),
        };
        let mut reader =
            ReaderBuilder::new().trim(Trim::All).comment(Some(b'#')).from_path(path).map_err(failed)?;
        let header = reader.headers().map_err(failed)?.clone();
        let rows = reader.records().collect::<Result<_, _>>().map_err(failed)?;
        let table = Table { path: path.into(), header, rows };
        let mut names = table.header.iter().enumerate();
        match names.find(|(at, name)| table.column(name) != Some(*at)) {
            Some((_, name)) => Err(table.wrong(format!("the column {name:?} appears twice"))),
            None if table.rows.is_empty() => Err(table.wrong("it has no rows below its header".into())),
            None => Ok(table),
        }
    }

    fn column(&self, name: &str) -> Option<usize> {
        self.header.iter().position(|column| column == name)
    }

    /// Parses a cell of the row with this index. Returns `None` if it is empty or there is no such column.
    fn cell<T>(
        &self,
        row: usize,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ScenarioError> {
        let text = self.column(name).map(|column| &self.rows[row][column]).filter(|text| !text.is_empty());
        text.map(parse).transpose().map_err(|reason| self.wrong_cell(row, name, &reason))
    }

    fn wrong_cell(&self, row: usize, column: &str, reason: &str) -> ScenarioError {
        self.wrong(format!("row {} below the header, column {column:?}: {reason}", row + 1))
    }

    fn wrong(&self, reason: String) -> ScenarioError {
        ScenarioError::File { path: self.path.display().to_string(), reason }
    }
}
