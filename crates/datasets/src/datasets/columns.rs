//! Reads the rows of CSV, TSV and Parquet files as records.

use std::io::{BufRead, Read};
use std::path::Path;

use csv::{ReaderBuilder, StringRecord};
use parquet::record::{Field, Row};

use super::{EachRecord, Json, Rejection};
use crate::columnar::Columnar;
use crate::content::Text;
use crate::error::TableError;
use crate::limits::{Budget, Limited, MAX_ROW_BYTES};

/// Follows the last row. It is a comment, unless a quote is still open, which the parser would accept.
const SENTINEL: &str = "\n\0\n";

/// Reads a table whose first line with any text names its columns. The separator is detected in that line, because the others are
/// prose.
pub(super) fn delimited(path: &Path, text: &Text, each: &mut EachRecord<'_>) -> Result<(), TableError> {
    let is_blank = |text: &str| text.chars().all(|one| one.is_whitespace() || matches!(one, ',' | ';'));
    let header =
        text.decoded(path)?.take(MAX_ROW_BYTES).lines().find(|line| !line.as_deref().is_ok_and(is_blank));
    let header = header.transpose().map_err(|error| TableError::io(path, error))?.unwrap_or_default();
    let usual = if super::files::extension(path) == "csv" { b',' } else { b'\t' };
    let separator = [usual, b'\t', b';', b','].into_iter().find(|one| header.as_bytes().contains(one));
    let budget = Budget::record(MAX_ROW_BYTES);
    let mut reader = ReaderBuilder::new()
        .delimiter(separator.unwrap_or(usual))
        .has_headers(false)
        .flexible(true)
        .comment(Some(0))
        .from_reader(Limited(text.decoded(path)?.chain(SENTINEL.as_bytes()), &budget));
    let mut header: Option<StringRecord> = None;
    for row in reader.records() {
        let row = row.map_err(|error| TableError::file(path, error.to_string()))?;
        budget.renew();
        let (line, is_empty) =
            (row.position().map_or(0, csv::Position::line), row.as_slice().trim().is_empty());
        let Some(names) = &header else {
            header = (!is_empty).then_some(row);
            continue;
        };
        let read = if row.len() != names.len() && !is_empty {
            let (found, expected) = (row.len(), names.len());
            Err(Rejection::Content(format!(
                "the row has {found} cells, but the header has {expected}; check its quotes"
            )))
        } else if row.as_slice().ends_with(SENTINEL) {
            Err(Rejection::Content("a quote is never closed; check the row's quotes".into()))
        } else {
            each(&Json::object(
                names.iter().map(str::trim).zip(row.iter().map(|cell| Json::Text(cell.into()))),
            ))
        };
        read.map_err(|rejection| rejection.at(path, &format!("line {line}")))?;
    }
    Ok(())
}

pub(super) fn parquet(path: &Path, file: &Columnar, each: &mut EachRecord<'_>) -> Result<(), TableError> {
    file.rows()?.zip(1_u64..).try_for_each(|(row, number)| {
        each(&Json::Object(fields(&row?))).map_err(|rejection| rejection.at(path, &format!("row {number}")))
    })
}

fn fields(row: &Row) -> Vec<(String, Json)> {
    row.get_column_iter().map(|(name, field)| (name.clone(), json(field))).collect()
}

fn json(field: &Field) -> Json {
    match field {
        Field::Null => Json::Null,
        Field::Bool(truth) => Json::Bool(*truth),
        Field::Str(text) => Json::Text(text.clone()),
        Field::Float(number) => Json::float(f64::from(*number)),
        Field::Double(number) => Json::float(*number),
        // Some writers do not mark their strings as such.
        Field::Bytes(bytes) => bytes.as_utf8().map_or(Json::Opaque, |text| Json::Text(text.into())),
        Field::Group(row) => Json::without_nulls(fields(row)),
        Field::ListInternal(list) => Json::List(list.elements().iter().map(json).collect()),
        Field::MapInternal(map) => {
            let name = |key: &Field| if let Field::Str(name) = key { name.clone() } else { key.to_string() };
            Json::Object(map.entries().iter().map(|(key, value)| (name(key), json(value))).collect())
        }
        // Integers become numbers, and dates become strings.
        other => serde_json::from_str(&other.to_string()).unwrap_or_else(|_| Json::Text(other.to_string())),
    }
}
