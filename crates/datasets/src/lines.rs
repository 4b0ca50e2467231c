//! Normalizes line endings to line feeds, including after the last line.

use std::io::{self, Read};

/// A text whose carriage returns, alone or before a line feed, are line feeds.
pub(crate) struct Lines<R> {
    inner: R,
    /// The last byte was a carriage return.
    returned: bool,
    ended: bool,
    /// Whether to add a line feed after the last line.
    closes: bool,
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(inner: R) -> Lines<R> {
        Lines { inner, returned: false, ended: false, closes: true }
    }

    /// Leaves the end of the last line as it is.
    pub(crate) fn as_they_end(inner: R) -> Lines<R> {
        Lines { closes: false, ..Lines::new(inner) }
    }

    /// Converts line endings in place, and returns the new length.
    fn normalize(&mut self, bytes: &mut [u8]) -> usize {
        if !self.returned && !bytes.contains(&b'\r') {
            return bytes.len();
        }
        let mut kept = 0;
        for at in 0..bytes.len() {
            let byte = bytes[at];
            let second = byte == b'\n' && self.returned;
            self.returned = byte == b'\r';
            if !second {
                bytes[kept] = if self.returned { b'\n' } else { byte };
                kept += 1;
            }
        }
        kept
    }
}

impl<R: Read> Read for Lines<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while !(self.ended || into.is_empty()) {
            let read = self.inner.read(into)?;
            if read == 0 {
                self.ended = true;
                if !self.closes {
                    return Ok(0);
                }
                into[0] = b'\n';
                return Ok(1);
            }
            let kept = self.normalize(&mut into[..read]);
            if kept > 0 {
                return Ok(kept);
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result does not depend on how the input is chunked.
    #[test]
    fn every_end_of_a_line_is_a_line_feed() {
        for size in 1..6 {
            let mut lines = Lines::new(&b"a\r\nb\rc\n\r\n\rd"[..]);
            let (mut all, mut piece) = (Vec::new(), vec![0; size]);
            loop {
                let read = lines.read(&mut piece).unwrap();
                all.extend_from_slice(&piece[..read]);
                if read == 0 {
                    break;
                }
            }
            assert_eq!(all, b"a\nb\nc\n\n\nd\n", "{size}");
        }
    }
}
