//! Reads the rows of Parquet files.

use std::fs::File;
use std::path::{Path, PathBuf};

use parquet::basic::{LogicalType, TimeUnit};
use parquet::data_type::Decimal;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::{Field, Row};
use parquet::schema::types::Type;

use crate::cell::Cell;
use crate::error::{TableError, guarded};
use crate::limits::max_expanded;
use crate::reading::Dialect;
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
        let reader = guarded(path, "Parquet", || SerializedFileReader::new(file))?;
        let mut chunks = reader.metadata().row_groups().iter().flat_map(|group| group.columns());
        if chunks.any(|chunk| chunk.uncompressed_size().unsigned_abs() > limit) {
            let reason =
                format!("a column expands to more than {} MiB; save it with smaller row groups", limit >> 20);
            return Err(TableError::file(path, reason));
        }
        Ok(Columnar { path: path.to_owned(), reader })
    }

    /// The columns of its table. pandas stores an index without a name as a further column.
    fn table_columns(&self, dialect: Dialect) -> impl Iterator<Item = (usize, &Type)> {
        let fields = self.reader.metadata().file_metadata().schema().get_fields().iter().map(AsRef::as_ref);
        let is_kept = move |(_, field): &(usize, &Type)| {
            dialect == Dialect::Rules5 || !field.name().starts_with("__index_level_")
        };
        fields.enumerate().filter(is_kept)
    }

    pub(crate) fn table_names(&self, dialect: Dialect) -> Vec<String> {
        self.table_columns(dialect).map(|(_, field)| field.name().to_owned()).collect()
    }

    pub(crate) fn most_rows(&self) -> u64 {
        u64::try_from(self.reader.metadata().file_metadata().num_rows()).unwrap_or(0)
    }

    pub(crate) fn rows(&self) -> Result<impl Iterator<Item = Result<Row, TableError>>, TableError> {
        let mut rows = guarded(&self.path, "Parquet", || self.reader.get_row_iter(None))?;
        Ok(std::iter::from_fn(move || guarded(&self.path, "Parquet", || rows.next().transpose()).transpose()))
    }

    pub(crate) fn each(&self, dialect: Dialect, with: &mut Each<'_>) -> Result<(), Stop> {
        let in_nanoseconds = |field: &Type| match field.get_basic_info().logical_type_ref() {
            Some(LogicalType::Timestamp(timestamp)) => timestamp.unit == TimeUnit::NANOS,
            _ => false,
        };
        let columns: Vec<(usize, bool)> =
            self.table_columns(dialect).map(|(at, field)| (at, in_nanoseconds(field))).collect();
        for (row, number) in self.rows()?.zip(1..) {
            let fields = row?.into_columns();
            let read = |(at, in_nanoseconds): &(usize, bool)| match (&fields[*at].1, dialect) {
                (Field::Long(time), Dialect::Rules6 | Dialect::Strict) if *in_nanoseconds => {
                    Cell::Date(*time as f64 / (1e6 * MILLIS_OF_DAY))
                }
                (Field::Decimal(decimal), Dialect::Rules6 | Dialect::Strict) => {
                    Cell::Number(value_of(decimal))
                }
                (Field::Bytes(bytes), Dialect::Rules6 | Dialect::Strict) => {
                    let text = bytes.as_utf8().ok().filter(|text| !text.contains(char::is_control));
                    text.map_or(Cell::Empty, |text| Cell::written(text, dialect))
                }
                (field, _) => cell(field, dialect),
            };
            with(number, &columns.iter().map(read).collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// A decimal is a big-endian two's complement integer and a power of ten.
fn value_of(decimal: &Decimal) -> f64 {
    let sign = if decimal.data().first().is_some_and(|first| *first >= 0x80) { -1.0 } else { 0.0 };
    decimal.data().iter().fold(sign, |sum, byte| 256.0 * sum + f64::from(*byte))
        / 10_f64.powi(decimal.scale())
}

fn cell(field: &Field, dialect: Dialect) -> Cell<'_> {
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
        Field::Str(text) => Cell::written(text, dialect),
        Field::Date(days) => Cell::Date(f64::from(*days)),
        Field::TimestampMillis(millis) => Cell::Date(*millis as f64 / MILLIS_OF_DAY),
        Field::TimestampMicros(micros) => Cell::Date(*micros as f64 / (1000.0 * MILLIS_OF_DAY)),
        // Lists, maps and times of day are not table values.
        _ => Cell::Empty,
    }
}
