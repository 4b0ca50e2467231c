//! Counts the distinct values of the columns that may hold categories or identifiers.

use std::collections::HashMap;

use crate::cell::Cell;
use crate::disclosure::Records;
use crate::survey::{Column, MAX_TEXTS, Meaning, Stored};

/// The longest value that a schema can list.
const MAX_BYTES: usize = 255;

/// The values of one column.
#[derive(Debug, Default)]
pub(super) struct Codes {
    values: Vec<Code>,
    /// The rows that have a value.
    pub rows: u64,
}

#[derive(Debug, Default)]
pub(super) struct Code {
    pub rows: u64,
    /// What its spellings share.
    key: String,
    /// The most frequent spelling.
    name: String,
    records: Records,
}

impl Code {
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn is_rare(&self) -> bool {
        !self.records.are_enough()
    }
}

impl Codes {
    pub(super) fn distinct(&self) -> usize {
        self.values.len()
    }

    pub(super) fn has_duplicates(&self) -> bool {
        self.values.iter().any(|code| code.rows > 1)
    }

    pub(super) fn are_numbers(&self) -> bool {
        self.values.iter().all(|code| crate::number::plain(&code.key).is_some())
    }

    /// Whether values have several rows each, as the subjects of repeated measurements do.
    pub(super) fn repeat(&self) -> bool {
        10 * self.values.iter().map(|code| code.rows).sum::<u64>() >= 12 * self.distinct().max(1) as u64
    }

    /// The values: numbers in ascending order, then words in alphabetical order.
    pub(super) fn sorted(&self) -> Vec<&Code> {
        let number = |key: &str| crate::number::plain(key).unwrap_or(f32::INFINITY);
        let mut sorted: Vec<(f32, &String, &Code)> =
            self.values.iter().map(|code| (number(&code.key), &code.key, code)).collect();
        sorted.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(other.1)));
        sorted.into_iter().map(|(.., code)| code).collect()
    }
}

/// What tells two cells of a column apart, before their spellings are compared.
fn identity(cell: Stored) -> u64 {
    if cell.text == Stored::NUMBER { 1 << 32 | u64::from(cell.value.to_bits()) } else { cell.text.into() }
}

/// The key and the spelling of a cell, unless it is one of the column's late texts.
fn code(column: &Column, cell: Stored) -> Option<(String, String)> {
    match column.texts.get(cell.text as usize) {
        Some(text) => Some(text.mark.code(&Cell::Text(&text.written))),
        None => (cell.text == Stored::NUMBER).then(|| (cell.value.to_string(), cell.value.to_string())),
    }
}

fn is_missing(column: &Column, cell: Stored, has_words: bool) -> bool {
    let is_placeholder =
        column.texts.get(cell.text as usize).is_some_and(|text| text.meaning == Meaning::Placeholder);
    cell.text == Stored::MISSING || is_placeholder && !has_words
}

/// Numbers the records, and returns that of each row. The rows without a `group` may all be of one subject.
pub(super) fn records(group: Option<&Column>, rows: u64) -> Vec<u32> {
    let Some(column) = group else { return (0..rows as u32).collect() };
    let (mut by_identity, mut by_key) = (HashMap::new(), HashMap::new());
    let record = |(cell, row): (&Stored, u32)| {
        let cell =
            if is_missing(column, *cell, false) { Stored { text: Stored::MISSING, ..*cell } } else { *cell };
        let first = || code(column, cell).map_or(row, |(key, _)| *by_key.entry(key).or_insert(row));
        *by_identity.entry(identity(cell)).or_insert_with(first)
    };
    column.cells.iter().zip(0..).map(record).collect()
}

/// Counts the values of a column, given the record of each row. With `has_words`, `None` and `-` are values too.
pub(super) fn count(column: &Column, has_words: bool, records: &[u32]) -> Codes {
    // Each spelling with the index of its code and its rows.
    let mut spellings: HashMap<u64, Option<(usize, String, u64)>> = HashMap::new();
    let (mut codes, mut by_key) = (Codes::default(), HashMap::new());
    for (cell, record) in
        column.cells.iter().zip(records).filter(|(cell, _)| !is_missing(column, **cell, has_words))
    {
        codes.rows += 1;
        if spellings.len() >= MAX_TEXTS && !spellings.contains_key(&identity(*cell)) {
            continue;
        }
        let spelling = spellings.entry(identity(*cell)).or_insert_with(|| {
            let fits =
                |(_, name): &(String, String)| name.len() <= MAX_BYTES && !name.contains(char::is_control);
            let (key, name) = code(column, *cell).filter(fits)?;
            let index = *by_key.entry(key.clone()).or_insert(codes.values.len());
            codes.values.extend((index == codes.values.len()).then(|| Code { key, ..Code::default() }));
            Some((index, name, 0))
        });
        let Some((index, _, rows)) = spelling else { continue };
        let code = &mut codes.values[*index];
        (*rows, code.rows) = (*rows + 1, code.rows + 1);
        code.records.add(*record);
    }
    let mut spellings: Vec<_> = spellings.into_values().flatten().collect();
    spellings.sort_unstable_by(|one, other| one.2.cmp(&other.2).then(other.1.cmp(&one.1)));
    spellings.into_iter().for_each(|(index, name, _)| codes.values[index].name = name);
    codes
}
