//! Finds where a table begins in its file, and which row is the header.

use std::collections::BTreeSet;

use crate::cell::Cell;
use crate::reading::Dialect;
use crate::sheet::Stop;
use crate::spelling;

/// The number of rows that are inspected.
const SAMPLE: usize = 200;
/// The sample ends early when its rows take this much memory.
const SAMPLE_BYTES: usize = 128 << 20;

/// A file's columns.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub names: Vec<String>,
    pub has_header: bool,
    /// The last line above the first row.
    pub above: u64,
    /// The rows at the top that are neither header nor data.
    pub titles: usize,
}

impl Layout {
    pub(crate) fn named(names: Vec<String>) -> Layout {
        Layout { names, has_header: true, above: 0, titles: 0 }
    }

    pub(crate) fn unnamed(width: usize) -> Layout {
        Layout {
            names: (1..=width).map(|column| format!("x{column}")).collect(),
            has_header: false,
            above: 0,
            titles: 0,
        }
    }
}

/// A cell of the sample.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    text: String,
    is_value: bool,
}

/// The first rows of a file.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    rows: Vec<(u64, Vec<Option<Seen>>)>,
    bytes: usize,
}

impl Sample {
    pub(crate) fn add(&mut self, line: u64, cells: &[Cell<'_>]) -> Result<(), Stop> {
        let see = |cell: &Cell<'_>| {
            (!cell.is_blank()).then(|| Seen { text: cell.to_text(), is_value: cell.is_value() })
        };
        let mut row: Vec<Option<Seen>> = cells.iter().map(see).collect();
        row.truncate(row.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        if !row.is_empty() {
            row.shrink_to_fit();
            self.bytes +=
                size_of_val(&row[..]) + row.iter().flatten().map(|seen| seen.text.len()).sum::<usize>();
            self.rows.push((line, row));
        }
        if self.rows.len() < SAMPLE && self.bytes < SAMPLE_BYTES { Ok(()) } else { Err(Stop::Enough) }
    }

    /// The layout, if this is a table.
    pub(crate) fn layout(self, dialect: Dialect) -> Option<Layout> {
        let width = self.width();
        if width < 2 {
            return None;
        }
        let title = |row: &[Option<Seen>]| {
            let filled = row.iter().flatten().count();
            let text = row.iter().flatten().next().is_some_and(|first| !first.is_value);
            text && (filled == 1 || 2 * filled < width)
        };
        let is_comment = |row: &[Option<Seen>]| {
            dialect == Dialect::Strict && row[0].as_ref().is_some_and(|cell| cell.text.starts_with('#'))
        };
        let comments = self.rows.iter().take_while(|(_, row)| title(row) || is_comment(row)).count();
        let has_header = self.rows[comments..]
            .split_first()
            .is_some_and(|((_, first), rest)| names(first, rest, width, dialect).is_some());
        // Otherwise the header itself may begin with #, as NumPy writes it.
        let titles = match self.rows[..comments].last() {
            Some((_, last)) if !has_header && !title(last) => comments - 1,
            _ => comments,
        };
        let above = titles.checked_sub(1).map_or(0, |last| self.rows[last].0);
        let (line, first) = self.rows.get(titles)?;
        match names(first, &self.rows[titles + 1..], width, dialect) {
            Some(names) => Some(Layout { names, has_header: true, above: *line, titles }),
            None => Some(Layout { above, titles, ..Layout::unnamed(width) }),
        }
    }

    /// The table's width: a number of cells, more than one, that at least a tenth of the rows have.
    fn width(&self) -> usize {
        let mut widths: Vec<usize> = self.rows.iter().map(|(_, row)| row.len()).collect();
        widths.sort_unstable_by(|a, b| b.cmp(a));
        let tenth = (widths.len() / 10).max(2).min(widths.len());
        tenth.checked_sub(1).map_or(0, |last| widths[last])
    }
}

/// The column names, if `first` is a header: it has no values, and either none of its cells recurs below or it has a word above a
/// column of values.
fn names(
    first: &[Option<Seen>],
    rest: &[(u64, Vec<Option<Seen>>)],
    width: usize,
    dialect: Dialect,
) -> Option<Vec<String>> {
    let numbered = |from: usize| {
        let counts = |(at, cell): (usize, &Option<Seen>)| {
            cell.as_ref().is_none_or(|cell| cell.text == (at + from).to_string())
                && (cell.is_some() || at == 0)
        };
        first.len() > 3 && first.iter().enumerate().all(counts)
    };
    // Concatenated files repeat the header.
    let others = || rest.iter().filter(|(_, row)| row != first);
    let again = |(at, cell): (usize, &Option<Seen>)| {
        cell.is_some() && others().any(|(_, row)| row.get(at).is_some_and(|below| below == cell))
    };
    let filled: Vec<&Seen> = first.iter().flatten().collect();
    let distinct = filled.iter().collect::<BTreeSet<_>>().len() == filled.len();
    let heads_values = |(at, cell): (usize, &Option<Seen>)| {
        let below = || others().filter_map(|(_, row)| row.get(at)?.as_ref());
        cell.is_some() && below().count() >= 2 && below().all(|cell| cell.is_value)
    };
    let recurring = first.iter().enumerate().filter(|cell| again(*cell)).count();
    let is_header = match dialect {
        Dialect::Rules5 => distinct && recurring == 0,
        Dialect::Rules6 | Dialect::Strict => {
            (distinct && 3 * recurring <= filled.len()) || first.iter().enumerate().any(heads_values)
        }
    };
    let words = is_header && !filled.iter().any(|cell| cell.is_value);
    // What pandas writes for columns without names: 0, 1, 2, ..., behind an index or not.
    if !(words
        || numbered(0)
        || numbered(1)
        || (first[0].is_none() && first.len() > 4 && numbered_after(first)))
    {
        return None;
    }
    // R leaves out the name of a first column of row names.
    let missing = usize::from(first.len() + 1 == width && rest.iter().all(|(_, row)| row.len() >= width));
    let name = |at: usize| {
        let cell = at.checked_sub(missing).and_then(|at| first.get(at)?.as_ref());
        cell.map_or_else(|| format!("column {}", at + 1), |cell| clean(&cell.text))
    };
    // A column with a name and no values still counts.
    let mut seen = BTreeSet::new();
    let unique = |at: usize| {
        if seen.insert(name(at)) { name(at) } else { format!("{} (column {})", name(at), at + 1) }
    };
    Some((0..width.max(first.len())).map(unique).collect())
}

fn numbered_after(first: &[Option<Seen>]) -> bool {
    first[1..]
        .iter()
        .enumerate()
        .all(|(at, cell)| cell.as_ref().is_some_and(|cell| cell.text == at.to_string()))
}

/// A column name on one line, shortened to the manifest's limit.
fn clean(name: &str) -> String {
    let mut clean = spelling::in_one_line(name);
    clean.retain(|one| !one.is_control());
    let end = (0..=255.min(clean.len())).rev().find(|end| clean.is_char_boundary(*end)).unwrap_or(0);
    clean.truncate(end);
    clean
}
