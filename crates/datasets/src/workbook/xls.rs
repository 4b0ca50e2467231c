//! Checks the size of an xls workbook before `calamine` sees it, which copies a shared string into every cell that refers to it.
//!
//! Record names are those of the MS-XLS specification, section 2.4.

use std::io::{self, Cursor, Read};

const EOF: u16 = 0x000a;
const CONTINUE: u16 = 0x003c;
const BOUND_SHEET: u16 = 0x0085;
const SST: u16 = 0x00fc;
const LABEL_SST: u16 = 0x00fd;
/// A character takes up to three bytes as UTF-8, and a sheet is copied when it is read.
const CHARACTER_BYTES: u64 = 6;

/// Whether the text of the sheets fits into `limit` bytes. Other formats and damaged files are left to `calamine`.
pub(super) fn fits(bytes: &[u8], limit: u64) -> bool {
    let Ok(stream) = workbook_stream(bytes) else { return true };
    let (mut lengths, mut sheets) = (Vec::new(), Vec::new());
    let mut globals = records(&stream).peekable();
    while let Some((kind, data)) = globals.next() {
        match kind {
            BOUND_SHEET => sheets.extend(number(data, 0)),
            SST => {
                let continued = std::iter::from_fn(|| globals.next_if(|(kind, _)| *kind == CONTINUE));
                lengths = string_lengths(data, continued.map(|(_, data)| data));
            }
            _ => {}
        }
    }
    // Several sheets may claim the same records, so those count too.
    let mut size = 0;
    let mut cells = sheets.into_iter().flat_map(|start| records(stream.get(start..).unwrap_or_default()));
    cells.all(|(kind, data)| {
        let shared = number(data, 6).filter(|_| kind == LABEL_SST).and_then(|index| lengths.get(index));
        size += 4 + data.len() as u64 + shared.map_or(0, |length| u64::from(*length) * CHARACTER_BYTES);
        size <= limit
    })
}

fn workbook_stream(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut file = cfb::CompoundFile::open(Cursor::new(bytes))?;
    let mut stream = Vec::new();
    file.open_stream("Workbook").or_else(|_| file.open_stream("Book"))?.read_to_end(&mut stream)?;
    Ok(stream)
}

/// The type and data of each record, up to the end of the substream.
fn records(mut stream: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let (&[a, b, c, d], rest) = stream.split_first_chunk::<4>()?;
        let (data, rest) = rest.split_at_checked(u16::from_le_bytes([c, d]).into())?;
        stream = rest;
        Some((u16::from_le_bytes([a, b]), data))
    })
    .take_while(|(kind, _)| *kind != EOF)
}

fn number(data: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*data.get(at..)?.first_chunk()?) as usize)
}

/// The number of characters of each string in the shared string table.
fn string_lengths<'a>(first: &'a [u8], continued: impl Iterator<Item = &'a [u8]>) -> Vec<u16> {
    let mut table = Strings { data: first.get(8..).unwrap_or_default(), continued };
    std::iter::from_fn(|| table.skip_string()).collect()
}

/// The unread part of the shared string table.
struct Strings<'a, I> {
    data: &'a [u8],
    continued: I,
}

impl<'a, I: Iterator<Item = &'a [u8]>> Strings<'a, I> {
    /// Skips an `XLUnicodeRichExtendedString` and returns its length.
    fn skip_string(&mut self) -> Option<u16> {
        if self.data.is_empty() {
            self.data = self.continued.next()?;
        }
        if self.data.is_empty() {
            return Some(0);
        }
        let length = u16::from_le_bytes(self.take()?);
        let [mut flags] = self.take()?;
        let runs = if flags & 8 != 0 { u16::from_le_bytes(self.take()?) } else { 0 };
        let phonetic = if flags & 4 != 0 { u32::from_le_bytes(self.take()?) } else { 0 };
        let mut characters = usize::from(length);
        loop {
            // Each record says anew whether its characters have one byte or two.
            let width = 1 + usize::from(flags & 1);
            let here = characters.min(self.data.len() / width);
            (self.data, characters) = (&self.data[here * width..], characters - here);
            if characters == 0 {
                break;
            }
            self.data = self.continued.next()?;
            [flags] = self.take()?;
        }
        let mut formatting = (4 * usize::from(runs)).checked_add(phonetic as usize)?;
        while formatting > self.data.len() {
            formatting -= self.data.len();
            self.data = self.continued.next()?;
        }
        self.data = &self.data[formatting..];
        Some(length)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.data.split_first_chunk()?;
        self.data = rest;
        Some(*bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::super::{TOO_LARGE, Workbook};
    use super::*;

    const LONG: u16 = 8000;

    fn record(kind: u16, data: &[u8]) -> Vec<u8> {
        [&kind.to_le_bytes(), &(data.len() as u16).to_le_bytes(), data].concat()
    }

    /// A sheet of one column whose rows all refer to one shared string: 0 is "a" and 1 is long.
    fn workbook(rows: u16, string: u8) -> Vec<u8> {
        let begin = |kind: u8| record(0x0809, &[[0, 6, kind, 0], [0; 4], [0; 4], [0; 4]].concat());
        let strings = [&[0; 8][..], b"\x01\0\0a", &LONG.to_le_bytes(), &[0], &[b'x'; LONG as usize]].concat();
        let globals = |start: usize| {
            let sheet = [&(start as u32).to_le_bytes()[..], b"\0\0\x01\0s"].concat();
            [begin(5), record(BOUND_SHEET, &sheet), record(SST, &strings), record(EOF, &[])].concat()
        };
        let cell =
            |row: u16| record(LABEL_SST, &[&row.to_le_bytes()[..], &[0; 4], &[string, 0, 0, 0]].concat());
        let cells = (0..rows).flat_map(cell).collect();
        let stream = [globals(globals(0).len()), begin(0x10), cells, record(EOF, &[])].concat();
        let mut file = cfb::CompoundFile::create(Cursor::new(Vec::new())).unwrap();
        file.create_stream("Workbook").unwrap().write_all(&stream).unwrap();
        file.into_inner().into_inner()
    }

    #[test]
    fn a_shared_string_counts_for_every_cell_before_it_is_copied() {
        let limit = 1 << 20;
        let read = |bytes: &[u8]| Workbook::read(bytes, limit, &crate::Reading::default());
        assert_eq!(read(&workbook(1000, 0)).unwrap().most_rows(), 1000);
        assert_eq!(read(&workbook(10, 1)).unwrap().most_rows(), 10);
        assert!(!fits(&workbook(1000, 1), limit));
        assert_eq!(read(&workbook(1000, 1)).unwrap_err(), TOO_LARGE);
    }

    #[test]
    fn strings_and_their_formatting_continue_across_records() {
        // Three characters, the last two of them wide and in the next record, with one formatting run; then two characters.
        let first = b"\0\0\0\0\0\0\0\0\x03\0\x08\x01\0a";
        let continued: [&[u8]; 2] = [b"\x01b\0c\0\0\0", b"\0\0\x02\0\0de"];
        assert_eq!(string_lengths(first, continued.into_iter()), [3, 2]);
    }
}
