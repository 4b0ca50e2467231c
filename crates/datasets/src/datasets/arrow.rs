//! Reads the rows of Arrow files as records: the streams that `datasets` saves, and Feather files.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef, RecordBatch, downcast_integer_array};
use arrow_ipc::reader::{FileReader, StreamReader};
use arrow_schema::{ArrowError, DataType, Fields};

use super::{EachRecord, Json, arrow_size};
use crate::error::{TableError, guarded};
use crate::limits::max_expanded;

/// The start of a Feather file.
const FEATHER: &[u8] = b"ARROW1";
/// The last message of a stream. Every message starts with the first four bytes.
const END_OF_STREAM: [u8; 8] = [0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];
/// The most memory that one row may take. Nulls and repeated words take next to none in the file.
const MOST_BYTES: usize = 256 << 20;

type Batches = Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>>;

pub(super) fn is_arrow(start: &[u8]) -> bool {
    start.starts_with(FEATHER) || start.starts_with(&END_OF_STREAM[..4])
}

pub(super) fn read(path: &Path, each: &mut EachRecord<'_>) -> Result<(), TableError> {
    let damaged = |error: ArrowError| TableError::file(path, format!("this Arrow file is damaged: {error}"));
    let mut file = BufReader::new(File::open(path).map_err(|error| TableError::io(path, error))?);
    let most = max_expanded(file.get_ref().metadata().map_err(|error| TableError::io(path, error))?.len());
    let too_large = || {
        TableError::file(
            path,
            "it expands to more than 200 times its size; save it as JSON Lines if that is intended",
        )
    };
    let is_feather = is_feather(&mut file).map_err(|error| damaged(error.into()))?;
    if arrow_size::decompressed(&mut file, is_feather).map_err(|error| damaged(error.into()))? > most {
        return Err(too_large());
    }
    let (mut number, mut total) = (0_u64, 0);
    let mut batches = guarded(path, "Arrow", || batches(file, is_feather))?;
    while let Some(batch) = guarded(path, "Arrow", || batches.next().transpose())? {
        for row in 0..batch.num_rows() {
            number += 1;
            let left = Cell::new(MOST_BYTES);
            let record = Json::Object(fields(batch.schema_ref().fields(), batch.columns(), row, &left));
            if left.get() == 0 {
                return Err(TableError::file(
                    path,
                    format!("row {number} takes more than {} MiB", MOST_BYTES >> 20),
                ));
            }
            total += (MOST_BYTES - left.get() + size_of::<Json>()) as u64;
            if total > most {
                return Err(too_large());
            }
            each(&record).map_err(|rejection| rejection.at(path, &format!("row {number}")))?;
        }
    }
    Ok(())
}

/// Tells the two formats apart by their ends.
fn is_feather(file: &mut BufReader<File>) -> io::Result<bool> {
    let mut end = [0; END_OF_STREAM.len()];
    file.seek(SeekFrom::End(-8))?;
    file.read_exact(&mut end)?;
    match end.ends_with(FEATHER) {
        // The reader would silently stop where the file was cut off.
        false if end != END_OF_STREAM => Err(io::Error::other("its end is missing")),
        is_feather => Ok(is_feather),
    }
}

fn batches(mut file: BufReader<File>, is_feather: bool) -> Result<Batches, ArrowError> {
    file.rewind()?;
    Ok(match is_feather {
        true => Box::new(FileReader::try_new(file, None)?),
        false => Box::new(StreamReader::try_new(file, None)?),
    })
}

/// The named values of some columns in one row. They are incomplete if no bytes are `left` afterwards.
fn fields(names: &Fields, columns: &[ArrayRef], row: usize, left: &Cell<usize>) -> Vec<(String, Json)> {
    names
        .iter()
        .zip(columns)
        .map(|(field, column)| (field.name().clone(), value(column, row, left)))
        .collect()
}

fn value(column: &dyn Array, row: usize, left: &Cell<usize>) -> Json {
    let spend = |bytes: usize| {
        left.set(left.get().saturating_sub(bytes));
        left.get() > 0
    };
    let list = |items: ArrayRef| {
        let count = if spend(items.len().saturating_mul(size_of::<Json>())) { items.len() } else { 0 };
        Json::List((0..count).map(|item| value(&items, item, left)).collect())
    };
    let text = |text: &str| if spend(text.len()) { Json::Text(text.into()) } else { Json::Null };
    if column.is_null(row) {
        return Json::Null;
    }
    downcast_integer_array!(
        column => Json::Number(column.value(row).into()),
        DataType::Null => Json::Null,
        DataType::Boolean => Json::Bool(column.as_boolean().value(row)),
        DataType::Float32 => Json::float(column.as_primitive::<Float32Type>().value(row).into()),
        DataType::Float64 => Json::float(column.as_primitive::<Float64Type>().value(row)),
        DataType::Utf8 => text(column.as_string::<i32>().value(row)),
        DataType::LargeUtf8 => text(column.as_string::<i64>().value(row)),
        DataType::Utf8View => text(column.as_string_view().value(row)),
        DataType::List(_) => list(column.as_list::<i32>().value(row)),
        DataType::LargeList(_) => list(column.as_list::<i64>().value(row)),
        DataType::FixedSizeList(..) => list(column.as_fixed_size_list().value(row)),
        DataType::Struct(names) if spend(names.iter().map(|one| size_of::<(String, Json)>() + one.name().len()).sum()) => {
            Json::without_nulls(fields(names, column.as_struct().columns(), row, left))
        }
        DataType::Dictionary(..) => {
            let dictionary = column.as_any_dictionary();
            let Json::Number(key) = value(dictionary.keys(), row, left) else { return Json::Null };
            key.as_u64().map_or(Json::Null, |key| value(dictionary.values(), key as usize, left))
        }
        _ => Json::Opaque,
    )
}
