//! Limits that keep a small file from taking gigabytes of memory. A peer that joins a session reads the creator's files.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};

/// The most bytes in one row of a table.
pub(crate) const MAX_ROW_BYTES: u64 = 32 << 20;
/// The most cells in one row, including empty ones. Spreadsheets have 16,384 columns.
pub(crate) const MAX_ROW_CELLS: usize = 1 << 16;

/// The most bytes that a compressed file of this length may expand to. Real tables and texts shrink by a factor of 2 to 50.
pub(crate) fn max_expanded(file_length: u64) -> u64 {
    file_length.saturating_mul(200).max(256 << 20)
}

/// A decompressor that fails once it has produced more than [`max_expanded`] allows for the part of its file read so far.
/// Padding a file therefore does not delay the error.
pub(crate) struct Expanded<R> {
    decompressor: R,
    /// Shares its position with the decompressor's input.
    file: File,
    produced: u64,
    limit: u64,
}

impl<R> Expanded<R> {
    pub(crate) fn new(decompressor: R, file: File) -> Expanded<R> {
        Expanded { decompressor, file, produced: 0, limit: 0 }
    }
}

impl<R: Read> Read for Expanded<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.decompressor.read(into)?;
        self.produced += read as u64;
        if self.produced > self.limit {
            self.limit = max_expanded(self.file.stream_position()?);
        }
        if self.produced > self.limit {
            let text = "it expands to more than 200 times its size; decompress it first if that is intended";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(read)
    }
}

/// The number of bytes that may be read for one line, row or JSON object.
pub(crate) struct Budget {
    limit: u64,
    used: Cell<u64>,
}

impl Budget {
    pub(crate) fn record(limit: u64) -> Budget {
        Budget { limit, used: Cell::new(0) }
    }

    /// Starts the next record.
    pub(crate) fn renew(&self) {
        self.used.set(0);
    }

    pub(crate) fn spend(&self, bytes: usize) -> io::Result<()> {
        self.used.set(self.used.get().saturating_add(bytes as u64));
        if self.used.get() <= self.limit {
            return Ok(());
        }
        let limit = self.limit >> 20;
        let text = format!("a line or record is longer than {limit} MiB; check its line breaks and quotes");
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    }
}

/// A reader that fails once its budget is spent.
pub(crate) struct Limited<R, B>(pub R, pub B);

impl<R: Read, B: std::borrow::Borrow<Budget>> Read for Limited<R, B> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(into)?;
        self.1.borrow().spend(read).map(|()| read)
    }
}

/// Like [`BufRead::lines`], but a line of more than about `limit` bytes is an error.
pub(crate) fn lines(text: impl Read, limit: u64) -> impl Iterator<Item = io::Result<String>> {
    let mut reader = BufReader::new(Limited(text, Budget::record(limit)));
    std::iter::from_fn(move || {
        reader.get_ref().1.renew();
        reader.by_ref().lines().next()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansion_is_measured_against_what_was_read_of_the_file() {
        let expands = |position: u64, bytes: u64| {
            let mut file = tempfile::tempfile().unwrap();
            file.set_len(100 << 20).unwrap();
            file.seek(io::SeekFrom::Start(position)).unwrap();
            let (mut reader, mut buffer) = (Expanded::new(io::repeat(b'1'), file), vec![0; 1 << 20]);
            (0..bytes >> 20).all(|_| reader.read_exact(&mut buffer).is_ok())
        };
        assert!(expands(1000, 256 << 20) && !expands(1000, 257 << 20));
        assert!(expands(2 << 20, 400 << 20) && !expands(2 << 20, 401 << 20));
    }

    #[test]
    fn the_limit_applies_to_each_line_and_stops_an_endless_one() {
        let short = "0123456789\n".repeat(5000);
        let mut lines = lines(short.as_bytes().chain(io::repeat(b'x')), 20_000);
        assert!(lines.by_ref().take(5000).all(|line| line.unwrap() == "0123456789"));
        assert!(lines.next().unwrap().unwrap_err().to_string().contains("longer than"));
    }
}
