//! A table file of any supported format: its column names, and a stream of its rows.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Schema;

use crate::cell::{Cell, Kept};
use crate::columnar::Columnar;
use crate::content::{Content, MAX_VALUES};
use crate::delimited::Delimited;
use crate::error::{CellError, TableError, count};
use crate::header::{self, Layout};
use crate::marks::Mark;
use crate::reading::{Dialect, Reading};
use crate::repeating_forms::RepeatingForms;
use crate::sparse::Sparse;
use crate::spelling;
use crate::workbook::Workbook;

/// A callback that receives a row's line number and cells.
pub type TakeRow<'t, E> = dyn FnMut(u64, &[Cell<'_>]) -> Result<(), E> + 't;
/// A row callback that can stop early.
pub(crate) type Each<'e> = dyn FnMut(u64, &[Cell<'_>]) -> Result<(), Stop> + 'e;

/// Why no further row is read.
#[derive(Debug)]
pub(crate) enum Stop {
    Enough,
    Error(TableError),
}

impl From<TableError> for Stop {
    fn from(error: TableError) -> Stop {
        Stop::Error(error)
    }
}

impl From<Stop> for TableError {
    fn from(stop: Stop) -> TableError {
        match stop {
            Stop::Error(error) => error,
            // Callers that stop early never convert this to an error.
            Stop::Enough => TableError::NoFiles,
        }
    }
}

#[derive(Debug)]
enum Source {
    Delimited(Delimited),
    Sparse(Sparse),
    Workbook(Workbook),
    Columnar(Columnar, Dialect),
}

impl Source {
    fn each(&self, with: &mut Each<'_>) -> Result<(), TableError> {
        let done = match self {
            Source::Delimited(source) => source.each(with),
            Source::Sparse(source) => source.each(with),
            Source::Workbook(source) => source.each(with),
            Source::Columnar(source, dialect) => source.each(*dialect, with),
        };
        match done {
            Ok(()) | Err(Stop::Enough) => Ok(()),
            Err(Stop::Error(error)) => Err(error),
        }
    }
}

/// One file's table.
#[derive(Debug)]
pub struct Sheet {
    path: PathBuf,
    source: Source,
    layout: Layout,
    /// The names of the columns, after renaming.
    names: Vec<String>,
    /// By column, the replacement of each mapped value, by the key of its spellings.
    mapped: BTreeMap<usize, HashMap<String, String>>,
    pub(crate) dialect: Dialect,
    pub(crate) is_exact: bool,
}

impl Sheet {
    /// Opens a table: CSV with any separator and encoding, LIBSVM, a workbook or Parquet. Text formats may be
    /// compressed.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not a table.
    pub fn open(path: &Path, reading: &Reading) -> Result<Sheet, TableError> {
        let dialect = reading.dialect;
        let source = match Content::of(path, reading)? {
            Content::Parquet => Source::Columnar(Columnar::open(path)?, dialect),
            Content::Workbook => Source::Workbook(Workbook::open(path, reading)?),
            Content::Text(text) => match Sparse::open(path, text)? {
                Some(sparse) => Source::Sparse(sparse),
                None => Source::Delimited(Delimited::open(path, text, dialect)?),
            },
        };
        if reading.sheet.is_some() && !matches!(source, Source::Workbook(_)) {
            return Err(TableError::file(
                path,
                "it is not a workbook, so it has no sheets; leave out --sheet",
            ));
        }
        let layout = match &source {
            Source::Columnar(source, _) => Layout::named(source.table_names(dialect)),
            Source::Sparse(source) => Layout::unnamed(source.features + 1),
            Source::Delimited(_) | Source::Workbook(_) => {
                let mut sample = header::Sample::default();
                source.each(&mut |line, cells| sample.add(line, cells))?;
                sample
                    .layout(dialect)
                    .ok_or_else(|| TableError::file(path, "not a table: no row has more than one cell"))?
            }
        };
        let mut sheet = Sheet {
            path: path.to_owned(),
            source,
            names: layout.names.clone(),
            layout,
            mapped: BTreeMap::new(),
            dialect,
            is_exact: reading.is_exact,
        };
        sheet.names = crate::matching::renamed(&sheet, reading)?;
        for [column, own, value] in reading.mapped_values() {
            let at = crate::matching::named(&sheet, column, "--map")?;
            sheet.mapped.entry(at).or_default().insert(Mark::PLAIN.code(&Cell::Text(own)).0, value.into());
        }
        // Its last column is the label.
        let found =
            sheet.names().len().checked_sub(1).ok_or_else(|| TableError::file(path, "it has no columns"))?;
        if found > Schema::MAX_COLUMNS {
            return Err(TableError::too_wide(path, found));
        }
        let values = sheet.most_rows().saturating_mul(found as u64);
        match sheet.is_plain() && values > MAX_VALUES {
            true => Err(TableError::too_large(path)),
            false => Ok(sheet),
        }
    }

    /// The file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The names of its columns; where it has no header `x1`, `x2` and so on.
    #[must_use]
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Whether the file names its columns.
    #[must_use]
    pub(crate) fn has_header(&self) -> bool {
        self.layout.has_header
    }

    /// An upper bound on the number of rows.
    pub(crate) fn most_rows(&self) -> u64 {
        match &self.source {
            Source::Delimited(source) => source.most_rows(),
            Source::Sparse(source) => source.most_rows(),
            Source::Workbook(source) => source.most_rows(),
            Source::Columnar(source, _) => source.most_rows(),
        }
    }

    /// Whether numbers cannot contain decimal commas or thousands separators.
    pub(crate) fn is_plain(&self) -> bool {
        match &self.source {
            Source::Delimited(source) => source.is_plain(),
            Source::Sparse(_) | Source::Columnar(..) => true,
            Source::Workbook(_) => false,
        }
    }

    /// Whether trailing columns of zeros may be absent.
    pub(crate) fn is_sparse(&self) -> bool {
        matches!(self.source, Source::Sparse(_))
    }

    /// Why a column may have no values.
    pub(crate) fn why_empty(&self) -> &'static str {
        match self.source {
            Source::Workbook(_) => "it is empty, or holds formulas without saved results",
            Source::Columnar(..) => "it is empty, or holds lists, times of day or binary values",
            Source::Delimited(_) | Source::Sparse(_) => "it is empty",
        }
    }

    /// What is not read, apart from the last line.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = String> {
        let sheet = if let Source::Workbook(book) = &self.source { book.note.clone() } else { None };
        let titles = self.layout.titles;
        sheet
            .into_iter()
            .chain((titles > 0).then(|| format!("skipped {} above the table", count(titles as u64, "line"))))
    }

    /// Passes each row to `with`: its line number, and one cell per column.
    ///
    /// # Errors
    /// Fails if `with` fails, the file cannot be read, or a row has the wrong number of cells.
    pub fn rows<E: From<TableError>>(&self, with: &mut TakeRow<'_, E>) -> Result<(), E> {
        let mut failed = None;
        self.scan(&mut |line, cells| {
            with(line, cells).map_err(|error| {
                failed = Some(error);
                Stop::Enough
            })
        })?;
        failed.map_or(Ok(()), Err)
    }

    /// Whether a row repeats the header, as in concatenated files.
    fn are_names(&self, cells: &[Cell<'_>]) -> bool {
        let is_name = |(cell, name): (&Cell<'_>, &String)| matches!(cell, Cell::Text(text) if text == name);
        self.layout.has_header && cells.iter().zip(&self.layout.names).all(is_name)
    }

    /// Like [`Sheet::rows`], but `with` can stop early. Returns the last line if it was skipped as a note or a total.
    pub(crate) fn scan(&self, with: &mut Each<'_>) -> Result<Option<u64>, TableError> {
        let Some(mut forms) = RepeatingForms::of(self) else { return self.scan_mapped(with) };
        self.scan_mapped(&mut |line, cells| with(line, &forms.complete(cells)))
    }

    fn scan_mapped(&self, with: &mut Each<'_>) -> Result<Option<u64>, TableError> {
        if self.mapped.is_empty() {
            return self.scan_as_written(with);
        }
        self.scan_as_written(&mut |line, cells| {
            let mut cells = cells.to_vec();
            for (at, values) in &self.mapped {
                if let Some(value) = values.get(&Mark::PLAIN.code(&cells[*at]).0) {
                    cells[*at] = Cell::written(value, self.dialect);
                }
            }
            with(line, &cells)
        })
    }

    fn scan_as_written(&self, with: &mut Each<'_>) -> Result<Option<u64>, TableError> {
        let width = self.layout.names.len();
        let wrong = |line, error| Err(Stop::Error(TableError::cell(&self.path, line, error)));
        // A note or a total below the table is not a row, but only the following rows show whether this is the end.
        let mut last: Option<(u64, Vec<Kept>)> = None;
        self.source.each(&mut |line, cells| {
            let filled = cells.iter().rposition(|cell| !cell.is_blank()).map_or(0, |last| last + 1);
            if line <= self.layout.above || filled == 0 || self.are_names(cells) {
                return Ok(());
            }
            if let Some((line, kept)) = last.take() {
                let cells: Vec<Cell<'_>> = kept.iter().map(Kept::cell).collect();
                if is_note(&cells, width) {
                    return wrong(line, CellError::Alone(cells[0].to_text()));
                }
                with(line, &cells)?;
            }
            if filled > width || (cells.len() < width && !is_note(cells, width)) {
                return wrong(line, CellError::Cells { found: cells.len(), expected: width });
            }
            let cells = &cells[..width.min(cells.len())];
            if is_note(cells, width) || is_total(cells) {
                last = Some((line, cells.iter().map(Kept::new).collect()));
                return Ok(());
            }
            with(line, cells)
        })?;
        Ok(last.map(|(line, _)| line))
    }
}

/// A lone text in a table of several columns.
fn is_note(cells: &[Cell<'_>], width: usize) -> bool {
    let [first, others @ ..] = cells else { return false };
    width > 2 && others.iter().all(|cell| *cell == Cell::Empty) && !first.is_blank() && !first.is_value()
}

/// Whether a row starts like a spreadsheet's total.
fn is_total(cells: &[Cell<'_>]) -> bool {
    const NAMES: [&str; 10] =
        ["total", "totals", "grand total", "sum", "subtotal", "average", "mean", "summe", "gesamt", "somme"];
    match cells.iter().find(|cell| **cell != Cell::Empty) {
        Some(Cell::Text(text)) if text.len() < 16 && text.starts_with(char::is_alphabetic) => {
            NAMES.contains(&spelling::key(text).trim_end_matches(':'))
        }
        _ => false,
    }
}
