//! Counts the distinct values of the columns that may hold categories or identifiers, in a second pass over the rows.

use std::collections::{BTreeMap, HashMap};

use crate::disclosure::MIN_RECORDS;
use crate::encode::group_of;
use crate::error::TableError;
use crate::marks::Mark;
use crate::matching::same_columns;
use crate::sheet::Sheet;

/// The most distinct values that are counted per column. Values that first occur later are taken to be rare.
const KEPT: usize = 1 << 16;
/// The longest value that a schema can list.
const MAX_BYTES: usize = 255;

/// The values of one column.
#[derive(Debug, Default)]
pub(super) struct Codes {
    /// By the key of their spellings.
    values: HashMap<String, Code>,
    /// The rows that have a value.
    pub rows: u64,
}

#[derive(Debug, Default)]
pub(super) struct Code {
    pub rows: u64,
    spellings: BTreeMap<String, u64>,
    /// Up to `MIN_RECORDS` of the groups that have it, each as its hash, or as the row's number if there is none.
    groups: Vec<u64>,
}

impl Code {
    /// The most frequent spelling.
    pub(super) fn name(&self) -> &str {
        self.spellings.iter().rev().max_by_key(|(_, rows)| **rows).map_or("", |(name, _)| name)
    }

    pub(super) fn is_rare(&self) -> bool {
        self.groups.len() < MIN_RECORDS
    }
}

impl Codes {
    fn add(&mut self, (key, spelling): (String, String), group: u64) {
        self.rows += 1;
        let fits = spelling.len() <= MAX_BYTES && !spelling.contains(char::is_control);
        if !fits || (self.values.len() >= KEPT && !self.values.contains_key(&key)) {
            return;
        }
        let code = self.values.entry(key).or_default();
        code.rows += 1;
        *code.spellings.entry(spelling).or_default() += 1;
        if code.is_rare() && !code.groups.contains(&group) {
            code.groups.push(group);
        }
    }

    pub(super) fn distinct(&self) -> usize {
        self.values.len()
    }

    pub(super) fn has_duplicates(&self) -> bool {
        self.values.values().any(|code| code.rows > 1)
    }

    pub(super) fn are_numbers(&self) -> bool {
        self.values.keys().all(|key| crate::number::plain(key).is_some())
    }

    /// Whether values have several rows each, as the subjects of repeated measurements do.
    pub(super) fn repeat(&self) -> bool {
        10 * self.values.values().map(|code| code.rows).sum::<u64>() >= 12 * self.distinct().max(1) as u64
    }

    /// The values: numbers in ascending order, then words in alphabetical order.
    pub(super) fn sorted(&self) -> Vec<&Code> {
        let number = |key: &str| crate::number::plain(key).unwrap_or(f32::INFINITY);
        let mut sorted: Vec<(f32, &String, &Code)> =
            self.values.iter().map(|(key, code)| (number(key), key, code)).collect();
        sorted.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(other.1)));
        sorted.into_iter().map(|(.., code)| code).collect()
    }
}

/// Counts the values of `columns`, each given with whether `None` and `-` are values in it.
pub(super) fn count(
    sheets: &[Sheet],
    columns: &[(usize, bool)],
    group: Option<usize>,
) -> Result<Vec<Codes>, TableError> {
    let mut all: Vec<Codes> = columns.iter().map(|_| Codes::default()).collect();
    let mut row = 0;
    for sheet in sheets.iter().filter(|_| !columns.is_empty()) {
        let (positions, marks) = (same_columns(&sheets[0], sheet)?, Mark::all(sheet)?);
        sheet.rows::<TableError>(&mut |_, cells| {
            row += 1;
            // The rows without a group may all be of one subject.
            let group =
                group.map_or(row, |at| group_of(&cells[positions[at]], marks[positions[at]]).unwrap_or(0));
            for (codes, (at, has_words)) in all.iter_mut().zip(columns) {
                let (cell, mark) = (&cells[positions[*at]], marks[positions[*at]]);
                if !(cell.is_missing() || (cell.is_blank() && !has_words)) {
                    codes.add(mark.code(cell), group);
                }
            }
            Ok(())
        })?;
    }
    Ok(all)
}
