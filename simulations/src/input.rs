//! Reads a scenario, a sweep or a trace, up to a size at which it still fits into memory when it is parsed.

use std::io::{self, Read};
use std::path::Path;

const MOST_BYTES: u64 = 16 << 20;

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path)?.take(MOST_BYTES + 1).read_to_end(&mut bytes)? as u64 {
        ..=MOST_BYTES => Ok(bytes),
        _ => Err(io::Error::other(format!("it is larger than the limit of {} MiB", MOST_BYTES >> 20))),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_past_the_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len((16 << 20) + 1).unwrap();
        assert!(super::read(file.path()).unwrap_err().to_string().contains("16 MiB"));
    }
}
