//! Checks the size of a zipped workbook before `calamine`, which loads whole parts of it into memory, sees it.

use std::io::{self, BufReader, Cursor, Read};

use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

/// The bytes that `calamine` allocates for each cell of an OpenDocument sheet: a value and a formula.
const ODS_CELL_BYTES: u64 = 56;

/// Whether the archive unpacks to at most `limit` bytes, and its OpenDocument sheets, if it has any, fit into as much memory.
/// A damaged archive is left to `calamine`, which reports what is wrong with it.
pub(super) fn fits(bytes: &[u8], limit: u64) -> bool {
    let Ok(mut archive) = ZipArchive::new(Cursor::new(bytes)) else { return true };
    if archive.decompressed_size().is_some_and(|declared| declared > u128::from(limit)) {
        return false;
    }
    // The declared sizes may be false.
    let mut left = limit;
    for index in 0..archive.len() {
        let Ok(entry) = archive.by_index(index) else { continue };
        let is_ods = entry.name().is_ok_and(|name| name.to_ascii_lowercase().ends_with("content.xml"));
        let mut entry = entry.take(left);
        if is_ods && !ods_fits(&mut entry, limit) {
            return false;
        }
        let _ = io::copy(&mut entry, &mut io::sink());
        left = entry.limit();
        if left == 0 {
            return false;
        }
    }
    true
}

/// OpenDocument repeats rows, cells and spaces by attributes, so a few bytes can describe any number of them.
fn ods_fits(content: impl Read, limit: u64) -> bool {
    let mut reader = quick_xml::Reader::from_reader(BufReader::new(content));
    reader.config_mut().expand_empty_elements = true;
    reader.config_mut().check_end_names = false;
    let (mut size, mut buffer) = (OdsSize::default(), Vec::new());
    while size.bytes() <= limit {
        let before = reader.buffer_position();
        match reader.read_event_into(&mut buffer) {
            Ok(Event::Eof) | Err(_) => return true,
            Ok(Event::Start(tag)) => size.start(&tag),
            Ok(Event::End(tag)) => size.end(tag.name().0),
            Ok(_) => size.add_text(reader.buffer_position() - before),
        }
        buffer.clear();
    }
    false
}

/// An upper bound on the memory that the sheets read so far take.
#[derive(Default)]
struct OdsSize {
    /// Bytes of earlier sheets, and of all text.
    counted: u64,
    /// The rectangle that holds this sheet's values.
    height: u64,
    width: u64,
    /// The rows up to and including the current one, and how often that is repeated.
    rows: u64,
    row_repeats: u64,
    /// The same for the cells of the current row.
    columns: u64,
    cell_repeats: u64,
    in_cell: bool,
}

impl OdsSize {
    fn bytes(&self) -> u64 {
        self.height.saturating_mul(self.width).saturating_mul(ODS_CELL_BYTES).saturating_add(self.counted)
    }

    fn start(&mut self, tag: &BytesStart<'_>) {
        match tag.name().0 {
            "text:s" if self.in_cell => self.add_text(number(tag, "text:c")),
            _ if self.in_cell => {}
            "table:table-row" => {
                self.row_repeats = number(tag, "table:number-rows-repeated");
                self.rows = self.rows.saturating_add(self.row_repeats);
                (self.columns, self.cell_repeats) = (0, 0);
            }
            "table:table-cell" | "table:covered-table-cell" => {
                // Empty cells are stored as soon as another cell follows them.
                self.counted = self.counted.saturating_add(self.cell_repeats.saturating_mul(ODS_CELL_BYTES));
                self.cell_repeats = number(tag, "table:number-columns-repeated");
                self.columns = self.columns.saturating_add(self.cell_repeats);
                self.in_cell = true;
                for attribute in tag.attributes().with_checks(false).flatten() {
                    if attribute.key.0.starts_with("office:") || attribute.key.0 == "table:formula" {
                        self.add_text(attribute.value.len() as u64);
                    }
                }
            }
            _ => {}
        }
    }

    fn end(&mut self, name: &str) {
        match name {
            "table:table-cell" | "table:covered-table-cell" => self.in_cell = false,
            "table:table" if !self.in_cell => *self = OdsSize { counted: self.bytes(), ..OdsSize::default() },
            _ => {}
        }
    }

    fn add_text(&mut self, bytes: u64) {
        if self.in_cell {
            (self.height, self.width) = (self.rows, self.width.max(self.columns));
            let copies = self.row_repeats.saturating_mul(self.cell_repeats);
            self.counted = self.counted.saturating_add(bytes.saturating_mul(copies));
        }
    }
}

/// A count, which is 1 if the attribute is missing. One that cannot be read counts as too large.
fn number(tag: &BytesStart<'_>, name: &str) -> u64 {
    match tag.try_get_attribute(name) {
        Ok(None) => 1,
        Ok(Some(attribute)) => attribute.value.parse().unwrap_or(u64::MAX),
        Err(_) => u64::MAX,
    }
}
