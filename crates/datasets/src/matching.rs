//! Matches a file's columns to the schema's: by name, or by position if the file has no header.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::{Kind, Schema};

use crate::error::{TableError, some};
use crate::reading::{Dialect, Reading};
use crate::sheet::Sheet;
use crate::spelling::key;

/// Conventional names of a label. `y` counts only as the first or last column, because elsewhere it is usually a
/// coordinate.
const LABELS: [&str; 6] = ["label", "target", "class", "diagnosis", "outcome", "y"];

/// The index of the column with this name.
pub(crate) fn find(sheet: &Sheet, name: &str) -> Option<usize> {
    let exact = sheet.names().iter().position(|known| known == name);
    exact.or_else(|| sheet.names().iter().position(|known| key(known) == key(name)))
}

/// The columns with a conventional label name, best first.
pub(crate) fn usual_labels(sheet: &Sheet) -> Vec<usize> {
    let last = sheet.names().len() - 1;
    let found = LABELS.iter().filter_map(|label| Some((*label, find(sheet, label)?)));
    found.filter(|(label, at)| *label != "y" || *at == 0 || *at == last).map(|(_, at)| at).collect()
}

/// The index of a column that the user named with `flag`.
pub(crate) fn named(sheet: &Sheet, name: &str, flag: &str) -> Result<usize, TableError> {
    let missing = || format!("it has no column {name:?} for {flag}; it has {}", some(sheet.names()));
    find(sheet, name).ok_or_else(|| TableError::file(sheet.path(), missing()))
}

/// The file's column names, with those of `--rename` replaced.
pub(crate) fn renamed(sheet: &Sheet, reading: &Reading) -> Result<Vec<String>, TableError> {
    let pairs: BTreeMap<&String, &String> = reading.renamed.iter().collect();
    let mut names = sheet.names().to_vec();
    for (own, new) in &pairs {
        names[named(sheet, own, "--rename")?].clone_from(new);
    }
    let reason = match pairs
        .values()
        .find(|new| names.iter().filter(|name| key(name) == key(new)).count() > 1)
    {
        Some(twice) => format!("with --rename it has two columns called {twice}; rename the other one too"),
        None if !pairs.is_empty() && !sheet.has_header() => {
            "it has no header, so --rename does not apply".into()
        }
        None => return Ok(names),
    };
    Err(TableError::file(sheet.path(), reason))
}

/// A file's indices of the schema's columns, and of the label. Every input column has one.
pub(crate) type Positions = (Vec<Option<usize>>, Option<usize>);

pub(crate) fn positions(sheet: &Sheet, schema: &Schema) -> Result<Positions, TableError> {
    let inputs = || {
        schema
            .columns
            .iter()
            .filter(|column| !matches!(column.holds, Kind::Group | Kind::Ignored))
            .map(|column| &column.name)
    };
    let missing: Vec<String> =
        inputs().filter(|name| !sheet.has_header() || find(sheet, name).is_none()).cloned().collect();
    let numbered: Option<Vec<usize>> = schema.columns.iter().map(|column| number_of(&column.name)).collect();
    let reason = match numbered {
        _ if missing.is_empty() => {
            let positions = schema.columns.iter().map(|column| find(sheet, &column.name)).collect();
            return Ok((positions, find(sheet, &schema.label.name)));
        }
        Some(numbered) => return by_position(sheet, &numbered, number_of(&schema.label.name)),
        None if sheet.has_header() => {
            format!(
                "it has no column {}; it has {}. --rename OWN=NAME maps a column that has another name",
                some(&missing),
                some(sheet.names())
            )
        }
        None => format!("it has no header; the session's columns are {}", some(&missing)),
    };
    Err(TableError::file(sheet.path(), reason))
}

/// The index of a column of a table without a header: 0 for `x1`.
fn number_of(name: &str) -> Option<usize> {
    name.strip_prefix('x')?.parse::<u16>().ok()?.checked_sub(1).map(usize::from)
}

/// Matches a file to a schema whose creator's table had its `columns` and `label` at these indices.
fn by_position(sheet: &Sheet, columns: &[usize], label: Option<usize>) -> Result<Positions, TableError> {
    let is_exact = sheet.dialect != Dialect::Rules5 && !sheet.is_sparse();
    let label = label.filter(|_| is_exact);
    // Indices among the columns other than the label.
    let columns: Vec<usize> =
        columns.iter().map(|at| at - usize::from(label.is_some_and(|label| label < *at))).collect();
    let others = columns.iter().map(|at| at + 1).chain(label).max().unwrap_or(0);
    let width = sheet.names().len();
    let own_label = match width.cmp(&(others + 1)) {
        // Rows to predict have no label.
        Ordering::Less if width == others => None,
        Ordering::Less => return Err(other_width(sheet, others + 1)),
        Ordering::Greater if is_exact => return Err(other_width(sheet, others + 1)),
        _ => usual_labels(sheet).first().copied().or(label).or(Some(width - 1)),
    };
    let position = |at: &usize| Some(at + usize::from(own_label.is_some_and(|label| label <= *at)));
    Ok((columns.iter().map(position).collect(), own_label))
}

fn other_width(sheet: &Sheet, needed: usize) -> TableError {
    let width = sheet.names().len();
    let reason = format!(
        "the table has {width} columns, but {needed} are needed; this session matches columns by their position"
    );
    TableError::file(sheet.path(), reason)
}

/// The indices of the first file's columns in another file.
pub(crate) fn same_columns(first: &Sheet, other: &Sheet) -> Result<Vec<usize>, TableError> {
    let position = |name: &String| match first.has_header() && other.has_header() {
        true => find(other, name),
        false
            if other.dialect != Dialect::Rules5
                && !other.is_sparse()
                && other.names().len() != first.names().len() =>
        {
            None
        }
        false => first.names().iter().position(|known| known == name).filter(|at| *at < other.names().len()),
    };
    let positions: Option<Vec<usize>> = first.names().iter().map(position).collect();
    positions.ok_or_else(|| {
        let reason = format!(
            "its columns are {}, but those of {} are {}",
            some(other.names()),
            first.path().display(),
            some(first.names())
        );
        TableError::file(other.path(), reason)
    })
}
