//! Reads the rows of Arrow files as records: the streams that `datasets` saves, and Feather files.
//!
//! It follows the [IPC format](https://arrow.apache.org/docs/format/Columnar.html) for the types that JSON has. The
//! `arrow` crates would add minutes to a build for that.

mod column;
mod flatbuffer;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use super::{EachRecord, Json};
use crate::error::TableError;
use crate::limits::max_expanded;
use column::Batch;
use flatbuffer::{Table, unsigned};

/// A Feather file is this, a stream and an index.
const FILE: &[u8] = b"ARROW1\0\0";
/// Precedes each message of a stream.
const MESSAGE: [u8; 4] = [0xff; 4];
/// The type of a message that holds rows.
const RECORD_BATCH: usize = 3;

pub(super) fn is_arrow(start: &[u8]) -> bool {
    start.starts_with(FILE) || start.starts_with(&MESSAGE)
}

pub(super) fn read(path: &Path, each: &mut EachRecord<'_>) -> Result<(), TableError> {
    let invalid = || {
        TableError::file(
            path,
            "this Arrow file is damaged or has an unsupported column type; save it with to_parquet",
        )
    };
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid(),
        _ => TableError::io(path, error),
    };
    let mut file = BufReader::new(File::open(path).map_err(failed)?);
    let limit = max_expanded(file.get_ref().metadata().map_err(failed)?.len());
    let start = file.fill_buf().map_err(failed)?.iter().position(|byte| *byte == MESSAGE[0]);
    file.consume(start.ok_or_else(invalid)?);
    let (schema, _) = message(&mut file).map_err(failed)?.ok_or_else(invalid)?;
    let fields = Table::root(&schema).and_then(|schema| schema.table(2)?.tables(1)).ok_or_else(invalid)?;
    let mut number = 0_u64;
    while let Some((header, body)) = message(&mut file).map_err(failed)? {
        let Some(header) = Table::root(&header).filter(|header| header.number(1, 1) == RECORD_BATCH) else {
            continue;
        };
        let batch = header.table(2).ok_or_else(invalid)?;
        let columns = Batch::new(batch, &body, limit).and_then(|mut batch| batch.columns(&fields, 0));
        let columns = columns.ok_or_else(invalid)?;
        for row in 0..batch.number(0, 8) {
            number += 1;
            let record = Json::Object(column::fields(&columns, row).ok_or_else(invalid)?);
            each(&record).map_err(|rejection| rejection.at(path, &format!("row {number}")))?;
        }
    }
    Ok(())
}

/// The header and the body of the next message, or `None` at the end of the stream.
fn message(file: &mut impl BufRead) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
    let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let mut next = |length: u64| {
        let mut bytes = Vec::new();
        let read = file.by_ref().take(length).read_to_end(&mut bytes)?;
        if read as u64 == length { Ok(bytes) } else { Err(truncated()) }
    };
    let prefix = next(8)?;
    let length =
        prefix.strip_prefix(&MESSAGE).and_then(|length| unsigned(length, 0, 4)).ok_or_else(truncated)?;
    if length == 0 {
        return Ok(None);
    }
    let header = next(length)?;
    let body = next(Table::root(&header).ok_or_else(truncated)?.number(3, 8) as u64)?;
    Ok(Some((header, body)))
}
