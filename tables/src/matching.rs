//! Matches a file's columns to the schema's: by name, or by position if the file has no header.

use driftless_protocol::agreed::manifest::Schema;

use crate::error::{TableError, some};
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

/// The file's indices of the schema's columns, and of the label if it has one.
pub(crate) fn positions(sheet: &Sheet, schema: &Schema) -> Result<(Vec<usize>, Option<usize>), TableError> {
    let by_position = |name: &String| name.strip_prefix('x')?.parse::<usize>().ok()?.checked_sub(1);
    let numbered: Option<Vec<usize>> =
        schema.columns.iter().map(|column| by_position(&column.name)).collect();
    let width = sheet.names().len();
    if let Some(positions) = &numbered
        && !schema.columns.iter().all(|column| find(sheet, &column.name).is_some() && sheet.has_header())
    {
        // The creator's label was the last column.
        let label = if sheet.has_header() {
            usual_labels(sheet).first().copied().unwrap_or(width - 1)
        } else {
            width - 1
        };
        let without: Vec<usize> = (0..width).filter(|position| *position != label).collect();
        let found: Option<Vec<usize>> =
            positions.iter().map(|position| without.get(*position).copied()).collect();
        let needed = positions.iter().max().map_or(0, |last| last + 1);
        return match found {
            Some(found) => Ok((found, Some(label))),
            // Rows to predict have no label.
            None if width == needed => Ok((positions.clone(), None)),
            None => Err(TableError::file(
                sheet.path(),
                format!("the table has {width} columns, but {} are needed", needed + 1),
            )),
        };
    }
    if !sheet.has_header() {
        let names: Vec<String> = schema.columns.iter().map(|column| column.name.clone()).collect();
        let reason = format!("it has no header; the session's columns are {}", some(&names));
        return Err(TableError::file(sheet.path(), reason));
    }
    let missing: Vec<String> = schema
        .columns
        .iter()
        .map(|column| column.name.clone())
        .filter(|name| find(sheet, name).is_none())
        .collect();
    if !missing.is_empty() {
        let reason = format!("it has no column {}; it has {}", some(&missing), some(sheet.names()));
        return Err(TableError::file(sheet.path(), reason));
    }
    let positions = schema.columns.iter().filter_map(|column| find(sheet, &column.name)).collect();
    Ok((positions, find(sheet, &schema.label.name)))
}

/// The indices of the first file's columns in another file.
pub(crate) fn same_columns(first: &Sheet, other: &Sheet) -> Result<Vec<usize>, TableError> {
    let position = |name: &String| match first.has_header() && other.has_header() {
        true => find(other, name),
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
