//! Reads the rows of CSV, TSV and Parquet files as records.

use std::io::{BufRead, Read};
use std::path::Path;

use csv::{ErrorKind, ReaderBuilder};
use parquet::record::{Field, Row};

use super::{EachRecord, Json, Rejection};
use crate::columnar::Columnar;
use crate::content::Text;
use crate::error::TableError;
use crate::limits::{Budget, Limited, MAX_ROW_BYTES};

/// Follows the last row. It is a comment, unless a quote is still open, which the parser would accept.
const SENTINEL: &str = "\n\0\n";

/// Reads a table whose first line names its columns. The separator is detected in that line, because the others are
/// prose.
pub(super) fn delimited(path: &Path, text: &Text, each: &mut EachRecord<'_>) -> Result<(), TableError> {
    let mut header = String::new();
    text.decoded(path)?
        .take(MAX_ROW_BYTES)
        .read_line(&mut header)
        .map_err(|error| TableError::io(path, error))?;
    let usual = if super::files::extension(path) == "csv" { b',' } else { b'\t' };
    let separator = [usual, b'\t', b';', b','].into_iter().find(|one| header.as_bytes().contains(one));
    let budget = Budget::record(MAX_ROW_BYTES);
    let mut reader = ReaderBuilder::new()
        .delimiter(separator.unwrap_or(usual))
        .comment(Some(0))
        .from_reader(Limited(text.decoded(path)?.chain(SENTINEL.as_bytes()), &budget));
    let failed = |error: csv::Error| match error.kind() {
        ErrorKind::UnequalLengths { pos: Some(place), expected_len, len } => {
            let reason =
                format!("the row has {len} cells, but the header has {expected_len}; check its quotes");
            Rejection::Content(reason).at(path, &format!("line {}", place.line()))
        }
        _ => TableError::file(path, error.to_string()),
    };
    let names = reader.headers().map_err(failed)?.clone();
    for row in reader.records() {
        let row = row.map_err(failed)?;
        budget.renew();
        let record =
            Json::object(names.iter().map(str::trim).zip(row.iter().map(|cell| Json::Text(cell.into()))));
        let line = row.position().map_or(0, csv::Position::line);
        let read = match row.as_slice().ends_with(SENTINEL) {
            true => Err(Rejection::Content("a quote is never closed; check the row's quotes".into())),
            false => each(&record),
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
