//! Reads the rows of Parquet files.

use std::fs::File;
use std::path::{Path, PathBuf};

use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::{Field, Row};

use crate::cell::Cell;
use crate::error::TableError;
use crate::limits::max_expanded;
use crate::sheet::{Each, Stop};

const MILLIS_OF_DAY: f64 = 86_400_000.0;

/// A Parquet file.
pub(crate) struct Columnar {
    path: PathBuf,
    reader: SerializedFileReader<File>,
}

impl std::fmt::Debug for Columnar {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Columnar({})", self.path.display())
    }
}

impl Columnar {
    pub(crate) fn open(path: &Path) -> Result<Columnar, TableError> {
        let file = File::open(path).map_err(|error| TableError::io(path, error))?;
        let limit = max_expanded(file.metadata().map_err(|error| TableError::io(path, error))?.len());
        let reader = SerializedFileReader::new(file).map_err(|error| wrong(path, &error))?;
        let mut chunks = reader.metadata().row_groups().iter().flat_map(|group| group.columns());
        if chunks.any(|chunk| chunk.uncompressed_size().unsigned_abs() > limit) {
            let reason =
                format!("a column expands to more than {} MiB; save it with smaller row groups", limit >> 20);
            return Err(TableError::file(path, reason));
        }
        Ok(Columnar { path: path.to_owned(), reader })
    }

    /// The names of its columns.
    pub(crate) fn names(&self) -> Vec<String> {
        let schema = self.reader.metadata().file_metadata().schema();
        schema.get_fields().iter().map(|field| field.name().to_owned()).collect()
    }

    pub(crate) fn most_rows(&self) -> u64 {
        u64::try_from(self.reader.metadata().file_metadata().num_rows()).unwrap_or(0)
    }

    pub(crate) fn rows(&self) -> Result<impl Iterator<Item = Result<Row, TableError>>, TableError> {
        let rows = self.reader.get_row_iter(None).map_err(|error| wrong(&self.path, &error))?;
        Ok(rows.map(|row| row.map_err(|error| wrong(&self.path, &error))))
    }

    pub(crate) fn each(&self, with: &mut Each<'_>) -> Result<(), Stop> {
        for (row, number) in self.rows()?.zip(1..) {
            let row = row?;
            let cells: Vec<Cell<'_>> = row.get_column_iter().map(|(_, field)| cell(field)).collect();
            with(number, &cells)?;
        }
        Ok(())
    }
}

fn wrong(path: &Path, error: &ParquetError) -> TableError {
    TableError::file(path, error.to_string())
}

fn cell(field: &Field) -> Cell<'_> {
    let number = |number: f64| if number.is_finite() { Cell::Number(number) } else { Cell::Empty };
    match field {
        Field::Bool(truth) => Cell::Text(if *truth { "true" } else { "false" }),
        Field::Byte(value) => number(f64::from(*value)),
        Field::Short(value) => number(f64::from(*value)),
        Field::Int(value) => number(f64::from(*value)),
        Field::Long(value) => number(*value as f64),
        Field::UByte(value) => number(f64::from(*value)),
        Field::UShort(value) => number(f64::from(*value)),
        Field::UInt(value) => number(f64::from(*value)),
        Field::ULong(value) => number(*value as f64),
        Field::Float16(value) => number(f64::from(*value)),
        Field::Float(value) => number(f64::from(*value)),
        Field::Double(value) => number(*value),
        Field::Str(text) => Cell::written(text),
        Field::Date(days) => Cell::Date(f64::from(*days)),
        Field::TimestampMillis(millis) => Cell::Date(*millis as f64 / MILLIS_OF_DAY),
        Field::TimestampMicros(micros) => Cell::Date(*micros as f64 / (1000.0 * MILLIS_OF_DAY)),
        // Lists, maps and bytes are not table values.
        _ => Cell::Empty,
    }
}
