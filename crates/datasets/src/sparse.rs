//! LIBSVM: lines of `label index:value ...`, zeros left out; `#` starts a comment. Indices begin with 1, or with 0 as
//! scikit-learn writes them.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Schema;

use crate::cell::Cell;
use crate::content::Text;
use crate::error::{CellError, TableError};
use crate::limits::{self, MAX_ROW_BYTES};
use crate::sheet::{Each, Stop};

/// The number of lines that are inspected to detect the format.
const SAMPLE: usize = 20;

/// Takes a line: its number, its label and its entries.
type TakeLine<'t> = dyn FnMut(u64, &str, &[(usize, f64)]) -> Result<(), Stop> + 't;

/// A sparse text; its cells are the features in order and, last, the label.
#[derive(Debug)]
pub(crate) struct Sparse {
    path: PathBuf,
    text: Text,
    /// The lowest index.
    first: usize,
    pub(crate) features: usize,
}

/// `index:value`.
fn entry(word: &str) -> Option<(usize, f64)> {
    let (index, value) = word.split_once(':')?;
    Some((index.parse().ok()?, value.parse().ok().filter(|value: &f64| value.is_finite())?))
}

/// The part of a line before its comment, unless that is empty.
fn content(line: &str) -> Option<&str> {
    Some(line.split('#').next().unwrap_or_default().trim()).filter(|line| !line.is_empty())
}

/// Whether these lines are of this form.
pub(crate) fn is_sparse(lines: &[String]) -> bool {
    let lines = lines.iter().filter_map(|line| content(line));
    let mut entries = 0;
    for line in lines {
        let mut words = line.split_ascii_whitespace();
        let labelled = words.next().is_some_and(|label| label.parse::<f64>().is_ok());
        if !labelled || !words.all(|word| entry(word).map(|_| entries += 1).is_some()) {
            return false;
        }
    }
    entries > 0
}

impl Sparse {
    /// The text, if it is of this form.
    pub(crate) fn open(path: &Path, text: Text) -> Result<Option<Sparse>, TableError> {
        let lines = limits::lines(text.open(path)?, MAX_ROW_BYTES).take(SAMPLE);
        let lines: Vec<String> =
            lines.collect::<Result<_, _>>().map_err(|error| TableError::io(path, error))?;
        if !is_sparse(&lines) {
            return Ok(None);
        }
        let mut sparse = Sparse { path: path.to_owned(), text, first: 1, features: 0 };
        let (mut lowest, mut highest) = (1, 0_usize);
        sparse.lines(&mut |_, _, entries| {
            lowest = entries.first().map_or(lowest, |(index, _)| lowest.min(*index));
            highest = entries.last().map_or(highest, |(index, _)| highest.max(*index));
            Ok(())
        })?;
        (sparse.first, sparse.features) = (lowest, highest.saturating_add(1) - lowest);
        match sparse.features {
            1..=Schema::MAX_COLUMNS => Ok(Some(sparse)),
            found => Err(TableError::too_wide(path, found)),
        }
    }

    pub(crate) fn most_rows(&self) -> u64 {
        self.text.lines
    }

    pub(crate) fn each(&self, with: &mut Each<'_>) -> Result<(), Stop> {
        let mut row = vec![0.0; self.features];
        self.lines(&mut |line, label, entries| {
            row.fill(0.0);
            entries.iter().for_each(|(index, value)| row[index - self.first] = *value);
            let cells = row
                .iter()
                .map(|value| Cell::Number(*value))
                .chain([Cell::written(label, crate::reading::Dialect::Rules5)]);
            with(line, &cells.collect::<Vec<_>>())
        })
    }

    fn lines(&self, with: &mut TakeLine<'_>) -> Result<(), Stop> {
        let mut entries = Vec::new();
        for (line, number) in limits::lines(self.text.open(&self.path)?, MAX_ROW_BYTES).zip(1..) {
            let line = line.map_err(|error| TableError::io(&self.path, error))?;
            let Some(line) = content(&line) else { continue };
            let mut words = line.split_ascii_whitespace();
            let label = words.next().unwrap_or_default();
            entries.clear();
            for word in words {
                let wrong = || CellError::Number { column: "an entry".into(), text: word.to_owned() };
                let found = entry(word)
                    .filter(|(index, _)| entries.last().is_none_or(|(last, _): &(usize, f64)| last < index));
                entries.push(found.ok_or_else(|| TableError::cell(&self.path, number, wrong()))?);
            }
            with(number, label, &entries)?;
        }
        Ok(())
    }
}
