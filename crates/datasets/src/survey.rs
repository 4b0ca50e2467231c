//! Collects statistics of each column in one pass over all rows, for schema inference.

use std::collections::BTreeMap;

use crate::cell::{Cell, truth};
use crate::error::{CellError, TableError};
use crate::marks::Mark;
use crate::sheet::Sheet;
use crate::spelling;

/// The most distinct words or numbers that are kept per column.
const KEPT: usize = 1024;
/// A column with a longer text than this is free text, not a category.
const MAX_WORD_BYTES: usize = 4096;

/// One column.
#[derive(Debug, Default)]
pub(crate) struct Column {
    /// The number of rows with a value.
    pub filled: u64,
    /// The first line with a missing value.
    pub first_missing: Option<u64>,
    /// The first line with `None` or `-`, which are missing values unless the column has words.
    pub first_placeholder: Option<u64>,
    /// Which of those two occur.
    pub placeholders: Vec<String>,
    /// Whether a missing value is written as `?`.
    pub has_question_marks: bool,
    pub has_fractions: bool,
    /// Words that begin with a letter, and those of them that contain a digit.
    pub wordy: u64,
    pub code_like: u64,
    pub numbers: Moments,
    pub dates: Moments,
    /// Cells that are true or false.
    pub truths: u64,
    /// Different numbers, ascending, unless they are many.
    pub few: Option<Vec<f32>>,
    /// The count of each word, unless there are too many.
    pub words: Option<BTreeMap<String, u64>>,
    /// Cells that are neither number nor date, and the first of them.
    pub others: u64,
    pub odd: Option<(u64, String)>,
    /// Whether each number is one more than the one before.
    pub counts: bool,
    last: Option<f32>,
}

/// Sums over some numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moments {
    pub count: u64,
    pub least: f32,
    pub most: f32,
    /// The first number, which is subtracted from all others for numerical stability.
    origin: f64,
    sum: f64,
    squares: f64,
}

impl Moments {
    pub(crate) fn add(&mut self, value: f32) {
        if self.count == 0 {
            (self.origin, self.least, self.most) = (f64::from(value), value, value);
        }
        self.count += 1;
        (self.least, self.most) = (self.least.min(value), self.most.max(value));
        let away = f64::from(value) - self.origin;
        self.sum += away;
        self.squares += away * away;
    }

    pub(crate) fn mean(&self) -> f64 {
        self.origin + self.sum / self.count.max(1) as f64
    }

    pub(crate) fn deviation(&self) -> f64 {
        let count = self.count.max(1) as f64;
        ((self.squares - self.sum * self.sum / count) / count).max(0.0).sqrt()
    }
}

impl Column {
    fn new() -> Column {
        Column { few: Some(Vec::new()), words: Some(BTreeMap::new()), counts: true, ..Column::default() }
    }

    fn see(&mut self, line: u64, cell: &Cell<'_>, mark: Mark, name: &str) -> Result<(), CellError> {
        if cell.is_missing() {
            self.first_missing.get_or_insert(line);
            self.has_question_marks |= *cell != Cell::Empty;
            return Ok(());
        }
        if cell.is_blank() {
            self.first_placeholder.get_or_insert(line);
            if !self.placeholders.contains(&cell.to_text()) {
                self.placeholders.push(cell.to_text());
            }
            return Ok(());
        }
        self.filled += 1;
        if let Some(number) = mark.number(cell, name)? {
            if let Cell::Text(text) = cell
                && truth(text).is_some()
            {
                self.truths += 1;
                self.note(text);
            }
            self.numbers.add(number);
            self.has_fractions |= number.fract() != 0.0;
            self.counts &= self.last.is_none_or(|last| number - last == 1.0);
            self.last = Some(number);
            if let Some(few) = &mut self.few
                && let Err(at) = few.binary_search_by(|known| known.total_cmp(&number))
            {
                few.insert(at, number);
                self.few = self.few.take().filter(|few| few.len() <= KEPT);
            }
            return Ok(());
        }
        if let Some(days) = mark.date(cell, name)? {
            self.dates.add(days);
            return Ok(());
        }
        let text = cell.to_text();
        if text.chars().any(|one| one.is_control() && !one.is_whitespace()) {
            return Err(CellError::Control { column: name.to_owned(), text });
        }
        self.others += 1;
        if text.starts_with(char::is_alphabetic) {
            self.wordy += 1;
            self.code_like += u64::from(text.contains(|one: char| one.is_ascii_digit()));
        }
        self.note(&text);
        self.odd.get_or_insert((line, text));
        Ok(())
    }

    fn note(&mut self, text: &str) {
        if text.len() > MAX_WORD_BYTES {
            self.words = None;
        }
        let Some(words) = &mut self.words else { return };
        match words.get_mut(text) {
            Some(count) => *count += 1,
            None => drop(words.insert(text.to_owned(), 1)),
        }
        self.words = self.words.take().filter(|words| words.len() <= KEPT);
    }

    /// The column's words, each in its most frequent spelling.
    pub(crate) fn spellings(&self) -> Vec<String> {
        let mut spellings: BTreeMap<String, (u64, &String)> = BTreeMap::new();
        for (word, count) in self.words.iter().flatten() {
            let entry = spellings.entry(spelling::key(word)).or_insert((0, word));
            if *count > entry.0 {
                *entry = (*count, word);
            }
        }
        spellings.into_values().map(|(_, word)| spelling::in_one_line(word)).collect()
    }
}

/// The columns of some sheets, which are those of the first. Those that are `skipped` are left empty.
pub(crate) fn survey(sheets: &[Sheet], skipped: &[usize]) -> Result<(u64, Vec<Column>), TableError> {
    let Some(first) = sheets.first() else { return Err(TableError::NoFiles) };
    let mut columns: Vec<Column> = first.names().iter().map(|_| Column::new()).collect();
    let mut rows = 0;
    let wanted: Vec<usize> = (0..columns.len()).filter(|at| !skipped.contains(at)).collect();
    for sheet in sheets {
        let positions = crate::matching::same_columns(first, sheet)?;
        let marks = Mark::all(sheet)?;
        sheet.rows::<TableError>(&mut |line, cells| {
            rows += 1;
            for (at, position) in wanted.iter().map(|at| (*at, positions[*at])) {
                let seen = columns[at].see(line, &cells[position], marks[position], &first.names()[at]);
                seen.map_err(|error| TableError::cell(sheet.path(), line, error))?;
            }
            Ok(())
        })?;
    }
    Ok((rows, columns))
}
