//! Writes what a session shares of its creator's table: the rows and columns that are trained on, and nothing else.
//!
//! Every cell is written from what it means under the schema, so a category that the schema does not list stays at home too.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::{Bins, Gaps, Kind, Schema, Target};

use crate::date;
use crate::encode::{Encoder, Value};
use crate::error::TableError;
use crate::reading::Reading;
use crate::sheet::Sheet;

/// Writes the table in `paths` as one CSV file in `folder`, which encodes to the same inputs and labels. Groups become numbers, in
/// the order in which they first occur.
///
/// # Errors
/// Fails if a value does not fit the schema, or the file cannot be written.
pub fn write_shared(
    paths: &[PathBuf],
    schema: &Schema,
    reading: &Reading,
    folder: &Path,
) -> Result<PathBuf, TableError> {
    let name = paths.first().and_then(|path| path.file_name()).ok_or(TableError::NoFiles)?;
    let path = folder.join(name).with_extension("csv");
    let failed = |error: csv::Error| TableError::file(&path, error.to_string());
    std::fs::create_dir_all(folder).map_err(|error| failed(error.into()))?;
    let mut writer = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::NonNumeric)
        .from_path(&path)
        .map_err(failed)?;
    let columns = || schema.columns.iter().enumerate().filter(|(_, column)| column.holds != Kind::Ignored);
    writer
        .write_record(columns().map(|(_, column)| &column.name).chain([&schema.label.name]))
        .map_err(failed)?;
    let classes = if let Target::Classes(names) = &schema.label.holds { &names[..] } else { &[] };
    let mut groups = HashMap::new();
    for source in paths {
        let sheet = Sheet::open(source, reading)?;
        let encoder = Encoder::new(&sheet, schema)?;
        encoder.needs_label()?;
        sheet.rows(&mut |line, cells| {
            let (label, mut row) = (encoder.label_value(line, cells)?, Vec::new());
            for (at, column) in columns() {
                row.push(match (encoder.value(at, line, cells)?, &column.holds) {
                    (_, Kind::Group) => encoder.group(cells).map_or(String::new(), |group| {
                        let next = groups.len() + 1;
                        groups.entry(group).or_insert(next).to_string()
                    }),
                    (Value::Missing, _) if schema.gaps == Gaps::Dropped => return Ok(()),
                    (Value::Number(days), Kind::Date(_) | Kind::Binned(Bins { date: true, .. })) => {
                        time(days)
                    }
                    (value, Kind::Category(names)) => text(value, names),
                    (value, _) => text(value, &[]),
                });
            }
            if label == Value::Missing {
                return Ok(());
            }
            writer.write_record(row.into_iter().chain([text(label, classes)])).map_err(failed)
        })?;
    }
    writer.flush().map_err(|error| failed(error.into()))?;
    Ok(path)
}

fn text(value: Value, categories: &[String]) -> String {
    match value {
        Value::Missing => String::new(),
        Value::Number(number) => number.to_string(),
        Value::Listed(at) => categories[at as usize].clone(),
        Value::Unlisted => Schema::OTHER.into(),
    }
}

/// Days since 1970 as a date with a time of day.
fn time(days: f32) -> String {
    let seconds = (f64::from(days) * 86_400.0).round() as i64;
    let (day, rest) = (date::written(seconds.div_euclid(86_400) as f64), seconds.rem_euclid(86_400));
    format!("{day} {:02}:{:02}:{:02}", rest / 3600, rest / 60 % 60, rest % 60)
}
