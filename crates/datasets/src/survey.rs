//! Reads a table once for schema inference. Each column keeps its statistics, and its cells in eight bytes each.

use std::collections::{BTreeMap, HashMap};

use crate::cell::{Cell, truth};
use crate::encode::group_of;
use crate::error::{CellError, TableError};
use crate::marks::Mark;
use crate::missing_codes::MissingCodes;
use crate::moments::Moments;
use crate::sheet::Sheet;
use crate::spelling;

/// The most distinct words or numbers that a label's classes are chosen from.
const KEPT: usize = 1024;
/// The most distinct texts that are remembered per column. Those that first occur later are taken to be rare.
pub(crate) const MAX_TEXTS: usize = 1 << 16;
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
    pub missing_codes: MissingCodes,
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
    /// Those of them that are limits, such as `> 89`.
    pub limits: u64,
    /// Whether each number is one more than the one before.
    pub counts: bool,
    last: Option<f32>,
    /// The first invalid cell, with its row. It matters only if the column's type is inferred.
    pub error: Option<(u64, TableError)>,
    pub cells: Vec<Stored>,
    pub texts: Vec<Text>,
    /// The indices of the texts of the file that is being read. Another file may mean something else by them.
    indices: HashMap<String, u32>,
}

/// A cell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    /// Its number, date or limit, or else NaN.
    pub value: f32,
    /// The index of its text, one of the constants, or else a hash of its text.
    pub text: u32,
}

impl Stored {
    pub(crate) const MISSING: u32 = u32::MAX;
    /// The value is a number that says everything about the cell.
    pub(crate) const NUMBER: u32 = u32::MAX - 1;
}

/// A cell's text that is more than a plain number.
#[derive(Debug)]
pub(crate) struct Text {
    pub written: String,
    pub mark: Mark,
    pub meaning: Meaning,
    rows: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Meaning {
    Placeholder,
    Number(f32),
    Date(f32),
    Limit(f32),
    Word,
}

fn meaning(cell: &Cell<'_>, mark: Mark, name: &str) -> Result<Meaning, CellError> {
    if cell.is_blank() {
        return Ok(Meaning::Placeholder);
    }
    if let Some(number) = mark.number(cell, name)? {
        return Ok(Meaning::Number(number));
    }
    if let Some(days) = mark.date(cell, name)? {
        return Ok(Meaning::Date(days));
    }
    let text = cell.to_text();
    if text.chars().any(|one| one.is_control() && !one.is_whitespace()) {
        return Err(CellError::Control { column: name.to_owned(), text });
    }
    Ok(mark.limit(cell).map_or(Meaning::Word, Meaning::Limit))
}

impl Column {
    fn new() -> Column {
        Column { few: Some(Vec::new()), counts: true, ..Column::default() }
    }

    /// Forgets everything but the cells, of a column whose type is not to be inferred.
    pub(crate) fn forget_statistics(&mut self) {
        let (cells, texts) = (std::mem::take(&mut self.cells), std::mem::take(&mut self.texts));
        *self = Column { cells, texts, words: Some(BTreeMap::new()), ..Column::new() };
    }

    /// Takes the next cell. An invalid one is kept as a word.
    fn see(&mut self, line: u64, cell: &Cell<'_>, mark: Mark, name: &str) -> Result<(), CellError> {
        if let Some(value) = mark.plain_number(cell) {
            self.cells.push(Stored { value, text: Stored::NUMBER });
            self.filled += 1;
            self.add_number(value);
            return Ok(());
        }
        if cell.is_missing() {
            self.cells.push(Stored { value: f32::NAN, text: Stored::MISSING });
            self.first_missing.get_or_insert(line);
            self.has_question_marks |= *cell != Cell::Empty;
            return Ok(());
        }
        let owned;
        let written = match cell {
            Cell::Text(text) => *text,
            other => {
                owned = other.to_text();
                &owned
            }
        };
        let (text, found) = match self.indices.get(written) {
            Some(index) => (*index, Ok(self.texts[*index as usize].meaning)),
            None => self.remember(cell, written, mark, name),
        };
        self.texts.get_mut(text as usize).into_iter().for_each(|text| text.rows += 1);
        let value = self.count(line, written, *found.as_ref().unwrap_or(&Meaning::Word));
        self.cells.push(Stored { value, text });
        found.map(drop)
    }

    fn remember(
        &mut self,
        cell: &Cell<'_>,
        written: &str,
        mark: Mark,
        name: &str,
    ) -> (u32, Result<Meaning, CellError>) {
        let (index, found) = (self.texts.len() as u32, meaning(cell, mark, name));
        if self.texts.len() >= MAX_TEXTS || written.len() > MAX_WORD_BYTES {
            let hash = group_of(cell, mark).unwrap_or(0) as u32;
            return (hash >> 2 | 1 << 31, found);
        }
        self.indices.insert(written.to_owned(), index);
        self.texts.push(Text {
            written: written.to_owned(),
            mark,
            meaning: *found.as_ref().unwrap_or(&Meaning::Word),
            rows: 0,
        });
        (index, found)
    }

    /// Adds a cell to the statistics, and returns its value.
    fn count(&mut self, line: u64, text: &str, meaning: Meaning) -> f32 {
        self.filled += u64::from(meaning != Meaning::Placeholder);
        match meaning {
            Meaning::Placeholder => {
                self.first_placeholder.get_or_insert(line);
            }
            Meaning::Number(number) => {
                self.truths += u64::from(truth(text).is_some());
                self.add_number(number);
            }
            Meaning::Date(days) => self.dates.add(days),
            Meaning::Limit(_) | Meaning::Word => {
                (self.others, self.limits) =
                    (self.others + 1, self.limits + u64::from(meaning != Meaning::Word));
                if text.starts_with(char::is_alphabetic) {
                    self.wordy += 1;
                    self.code_like += u64::from(text.bytes().any(|one| one.is_ascii_digit()));
                }
                self.odd.get_or_insert_with(|| (line, text.to_owned()));
            }
        }
        if let Meaning::Number(value) | Meaning::Date(value) | Meaning::Limit(value) = meaning {
            value
        } else {
            f32::NAN
        }
    }

    fn add_number(&mut self, number: f32) {
        self.numbers.add(number);
        self.missing_codes.add(number);
        self.has_fractions = self.has_fractions || number.fract() != 0.0;
        self.counts &= self.last.is_none_or(|last| number - last == 1.0);
        self.last = Some(number);
        if let Some(few) = &mut self.few
            && let Err(at) = few.binary_search_by(|known| known.total_cmp(&number))
        {
            few.insert(at, number);
            self.few = self.few.take().filter(|few| few.len() <= KEPT);
        }
    }

    /// Lists the placeholders and the words, once all rows are here.
    fn finish(&mut self) {
        let (mut words, mut rows) = (BTreeMap::new(), 0);
        for text in &self.texts {
            let is_word =
                matches!(text.meaning, Meaning::Word | Meaning::Limit(_)) || truth(&text.written).is_some();
            if text.meaning == Meaning::Placeholder && !self.placeholders.contains(&text.written) {
                self.placeholders.push(text.written.clone());
            } else if is_word && words.len() <= KEPT {
                *words.entry(text.written.clone()).or_default() += text.rows;
                rows += text.rows;
            }
        }
        self.words = (words.len() <= KEPT && rows == self.others + self.truths).then_some(words);
    }

    /// Counts the limits as numbers. The column must have no other words.
    pub(crate) fn accept_limits(&mut self) {
        for Text { meaning, rows, .. } in &self.texts {
            let Meaning::Limit(limit) = meaning else { continue };
            (0..*rows).for_each(|_| self.numbers.add(*limit));
        }
        (self.others, self.odd, self.words, self.filled) =
            (0, None, Some(BTreeMap::new()), self.numbers.count);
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

/// The number of rows and the columns of some sheets, which are those of the first.
pub(crate) fn survey(sheets: &[Sheet]) -> Result<(u64, Vec<Column>), TableError> {
    let Some(first) = sheets.first() else { return Err(TableError::NoFiles) };
    let mut columns: Vec<Column> = first.names().iter().map(|_| Column::new()).collect();
    let mut rows = 0;
    for sheet in sheets {
        let positions = crate::matching::same_columns(first, sheet)?;
        let marks = Mark::all(sheet)?;
        sheet.rows::<TableError>(&mut |line, cells| {
            rows += 1;
            for ((column, position), name) in columns.iter_mut().zip(&positions).zip(first.names()) {
                if let Err(error) = column.see(line, &cells[*position], marks[*position], name) {
                    column.error.get_or_insert_with(|| (rows, TableError::cell(sheet.path(), line, error)));
                }
            }
            let is_too_large = rows * (columns.len() as u64 - 1) > crate::content::MAX_VALUES;
            if is_too_large { Err(TableError::too_large(sheet.path())) } else { Ok(()) }
        })?;
        columns.iter_mut().for_each(|column| column.indices = HashMap::new());
    }
    columns.iter_mut().for_each(Column::finish);
    Ok((rows, columns))
}
