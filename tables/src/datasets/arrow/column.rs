//! Decodes the columns of an Arrow record batch. `None` means that it is damaged or unsupported.

use std::borrow::Cow;
use std::io::Read;
use std::slice::ChunksExact;

use super::flatbuffer::{Table, size, unsigned};
use crate::datasets::Json;

/// The deepest nesting of lists and structs.
const DEEPEST: usize = 64;

/// A column's type. Widths are the bytes of a value or of an offset.
#[derive(Clone, Copy)]
enum Kind {
    Null,
    Bool,
    Integer { width: usize, is_signed: bool },
    Float { width: usize },
    Text { width: usize },
    TextView,
    List { width: usize },
    FixedList { length: usize },
    Struct,
    Opaque,
}

pub(super) struct Column<'a> {
    name: String,
    kind: Kind,
    length: usize,
    /// The validity bitmap, which is empty if nothing is null, and then the type's buffers.
    buffers: Vec<Cow<'a, [u8]>>,
    children: Vec<Column<'a>>,
}

/// The parts of a record batch that have not been assigned to a column yet. Columns take them depth first.
pub(super) struct Batch<'a> {
    body: &'a [u8],
    lengths: ChunksExact<'a, u8>,
    buffers: ChunksExact<'a, u8>,
    /// The number of data buffers of each view column.
    variadic: ChunksExact<'a, u8>,
    compression: Option<Table<'a>>,
    /// The bytes that may still be decompressed.
    budget: u64,
}

impl<'a> Batch<'a> {
    pub(super) fn new(header: Table<'a>, body: &'a [u8], budget: u64) -> Option<Batch<'a>> {
        Some(Batch {
            body,
            lengths: header.vector(1, 16)?.chunks_exact(16),
            buffers: header.vector(2, 16)?.chunks_exact(16),
            variadic: header.vector(4, 8).unwrap_or_default().chunks_exact(8),
            compression: header.table(3),
            budget,
        })
    }

    pub(super) fn columns(&mut self, fields: &[Table<'_>], depth: usize) -> Option<Vec<Column<'a>>> {
        fields.iter().map(|field| self.column(*field, depth)).collect()
    }

    fn column(&mut self, field: Table<'_>, depth: usize) -> Option<Column<'a>> {
        let length = size(self.lengths.next()?, 0, 8).filter(|_| depth < DEEPEST)?;
        let is_dictionary = field.table(4).is_some();
        let (kind, buffers) = if is_dictionary { (Kind::Opaque, 2) } else { self.layout(field)? };
        let buffers = (0..buffers).map(|_| self.buffer()).collect::<Option<_>>()?;
        let children = if is_dictionary { Vec::new() } else { self.columns(&field.tables(5)?, depth + 1)? };
        let name = String::from_utf8_lossy(field.vector(0, 1).unwrap_or_default()).into_owned();
        Some(Column { name, kind, length, buffers, children })
    }

    /// A field's type and its number of buffers. The numbers are those of the union `Type` in Arrow's `Schema.fbs`.
    fn layout(&mut self, field: Table<'_>) -> Option<(Kind, usize)> {
        let details = field.table(3)?;
        Some(match field.number(2, 1) {
            1 => (Kind::Null, 0),
            2 => {
                let width = Some(details.number(0, 4) / 8).filter(|width| (1..=8).contains(width))?;
                (Kind::Integer { width, is_signed: details.number(1, 1) == 1 }, 2)
            }
            3 if (1..=2).contains(&details.number(0, 2)) => {
                (Kind::Float { width: 4 * details.number(0, 2) }, 2)
            }
            5 => (Kind::Text { width: 4 }, 3),
            20 => (Kind::Text { width: 8 }, 3),
            6 => (Kind::Bool, 2),
            12 => (Kind::List { width: 4 }, 2),
            21 => (Kind::List { width: 8 }, 2),
            16 => (Kind::FixedList { length: details.number(0, 4) }, 1),
            13 => (Kind::Struct, 1),
            24 => (Kind::TextView, size(self.variadic.next()?, 0, 8)?.checked_add(2)?),
            // Half floats, decimals, dates and times, fixed-size binaries and maps.
            3 | 7..=11 | 15 | 17 | 18 => (Kind::Opaque, 2),
            // Binaries.
            4 | 19 => (Kind::Opaque, 3),
            _ => return None,
        })
    }

    fn buffer(&mut self) -> Option<Cow<'a, [u8]>> {
        let place = self.buffers.next()?;
        let stored = self.body.get(size(place, 0, 8)?..)?.get(..size(place, 8, 8)?)?;
        let Some(compression) = self.compression.filter(|_| !stored.is_empty()) else {
            return Some(stored.into());
        };
        let (length, stored) = (unsigned(stored, 0, 8)?, &stored[8..]);
        // A length of -1 marks a buffer that is not compressed.
        if length == u64::MAX {
            return Some(stored.into());
        }
        self.budget = self.budget.checked_sub(length)?;
        let decoder: Box<dyn Read + 'a> = match compression.number(0, 1) {
            0 => Box::new(lz4_flex::frame::FrameDecoder::new(stored)),
            _ => Box::new(zstd::Decoder::with_buffer(stored).ok()?),
        };
        let mut bytes = Vec::new();
        decoder.take(length).read_to_end(&mut bytes).ok().map(|_| bytes.into())
    }
}

/// The named values of some columns in one row.
pub(super) fn fields(columns: &[Column<'_>], row: usize) -> Option<Vec<(String, Json)>> {
    columns.iter().map(|column| Some((column.name.clone(), column.value(row)?))).collect()
}

impl Column<'_> {
    fn value(&self, row: usize) -> Option<Json> {
        let buffer = |number: usize| self.buffers.get(number).map_or(&[][..], |buffer| &buffer[..]);
        let bit = |number: usize| Some((buffer(number).get(row / 8)? >> (row % 8)) & 1 == 1);
        let bits = |width: usize| unsigned(buffer(1), row.checked_mul(width)?, width);
        let range = |width: usize| {
            Some(usize::try_from(bits(width)?).ok()?..size(buffer(1), (row + 1) * width, width)?)
        };
        let text = |bytes: &[u8]| Some(Json::Text(std::str::from_utf8(bytes).ok()?.into()));
        let list = |rows: std::ops::Range<usize>| {
            rows.map(|row| self.children.first()?.value(row)).collect::<Option<_>>().map(Json::List)
        };
        match self.kind {
            _ if row >= self.length => None,
            _ if !buffer(0).is_empty() && !bit(0)? => Some(Json::Null),
            Kind::Null => Some(Json::Null),
            Kind::Opaque => Some(Json::Opaque),
            Kind::Bool => bit(1).map(Json::Bool),
            Kind::Integer { width, is_signed: false } => Some(Json::Number(bits(width)?.into())),
            Kind::Integer { width, is_signed: true } => {
                let unused = 64 - 8 * width;
                Some(Json::Number(((bits(width)? << unused).cast_signed() >> unused).into()))
            }
            Kind::Float { width: 4 } => Some(Json::float(f32::from_bits(bits(4)? as u32).into())),
            Kind::Float { .. } => Some(Json::float(f64::from_bits(bits(8)?))),
            Kind::Text { width } => text(buffer(2).get(range(width)?)?),
            Kind::TextView => {
                // A view is a length, and then either the text, or a prefix, a buffer's number and an offset.
                let view = buffer(1).get(row.checked_mul(16)?..)?.get(..16)?;
                let length = size(view, 0, 4)?;
                let bytes = if length <= 12 {
                    &view[4..]
                } else {
                    buffer(2 + size(view, 8, 4)?).get(size(view, 12, 4)?..)?
                };
                text(bytes.get(..length)?)
            }
            Kind::List { width } => list(range(width)?),
            Kind::FixedList { length } => list(row.checked_mul(length)?..(row + 1).checked_mul(length)?),
            Kind::Struct => fields(&self.children, row).map(Json::without_nulls),
        }
    }
}
