//! Limits that keep a small file from taking gigabytes of memory. A peer that joins a session reads the creator's files.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};

/// The most bytes in one row of a table.
pub(crate) const MAX_ROW_BYTES: u64 = 32 << 20;
/// The most cells in one row, including empty ones. Spreadsheets have 16,384 columns.
pub(crate) const MAX_ROW_CELLS: usize = 1 << 16;

/// The most bytes that a compressed file of this length may expand to. Real tables and texts shrink by a factor of 2 to 50.
pub(crate) fn max_expanded(file_length: u64) -> u64 {
    file_length.saturating_mul(200).max(256 << 20)
}

/// A number of bytes that may be read, either in total or for each record.
pub(crate) struct Budget {
    limit: u64,
    used: Cell<u64>,
    /// The error's text, given the limit in MiB.
    exceeded: fn(u64) -> String,
}

impl Budget {
    /// For the decompressed content of a file of this length.
    pub(crate) fn expanded(file_length: u64) -> Budget {
        let exceeded =
            |limit| format!("it expands to more than {limit} MiB; decompress it first if that is intended");
        Budget { limit: max_expanded(file_length), used: Cell::new(0), exceeded }
    }

    /// For one line, row or JSON object at a time.
    pub(crate) fn record(limit: u64) -> Budget {
        let exceeded =
            |limit| format!("a line or record is longer than {limit} MiB; check its line breaks and quotes");
        Budget { limit, used: Cell::new(0), exceeded }
    }

    /// Starts the next record.
    pub(crate) fn renew(&self) {
        self.used.set(0);
    }

    pub(crate) fn spend(&self, bytes: usize) -> io::Result<()> {
        self.used.set(self.used.get().saturating_add(bytes as u64));
        match self.used.get() > self.limit {
            true => Err(io::Error::new(io::ErrorKind::InvalidData, (self.exceeded)(self.limit >> 20))),
            false => Ok(()),
        }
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
    fn the_limit_applies_to_each_line_and_stops_an_endless_one() {
        let short = "0123456789\n".repeat(5000);
        let mut lines = lines(short.as_bytes().chain(io::repeat(b'x')), 20_000);
        assert!(lines.by_ref().take(5000).all(|line| line.unwrap() == "0123456789"));
        assert!(lines.next().unwrap().unwrap_err().to_string().contains("longer than"));
    }
}
