//! Maps a copy of a site's own text, because reading a mapped file that its owner has just truncated raises SIGBUS.

use std::fs;
use std::path::{Path, PathBuf};

use driftless_compute::{Data, DataError};

/// Larger datasets are not copied at every start. Only the check of their length before each command protects them.
const MAX_BYTES: u64 = 256 << 20;

/// Opens copies of `files` in the folder `scratch`, which is deleted at once: a mapping outlasts its file's name. `None` if they
/// are too large or cannot be copied, and on Windows, where a mapped file cannot be truncated.
pub(crate) fn open_copies(
    files: &[PathBuf],
    scratch: &Path,
    open: impl FnOnce(&[PathBuf]) -> Result<Data, DataError>,
) -> Option<Data> {
    let bytes: Option<u64> = files.iter().map(|file| Some(fs::metadata(file).ok()?.len())).sum();
    if cfg!(windows) || bytes? > MAX_BYTES {
        return None;
    }
    fs::create_dir_all(scratch).ok()?;
    let copy = |(number, file): (usize, &PathBuf)| {
        let copy = scratch.join(number.to_string());
        fs::copy(file, &copy).ok().map(|_| copy)
    };
    let copies: Option<Vec<PathBuf>> = files.iter().enumerate().map(copy).collect();
    let data = copies.and_then(|copies| open(&copies).ok());
    // What a failure or a crash leaves is deleted at the next start.
    let _ = fs::remove_dir_all(scratch);
    data
}

#[cfg(all(test, unix))]
mod tests {
    use driftless_compute::Corpus;

    use super::*;

    #[test]
    fn a_truncated_text_is_still_read_and_no_copy_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let (files, scratch) = ([folder.path().join("own.txt")], folder.path().join("copies"));
        fs::write(&files[0], "a".repeat(100_000)).unwrap();
        let data = open_copies(&files, &scratch, |copies| Ok(Corpus::open(copies, 8, [0; 32])?.into()));
        let Some(Data::Texts(corpus)) = data else { panic!("the copy was not opened") };
        fs::write(&files[0], "").unwrap();
        let mut sample = [0; 9];
        corpus.fill(0, &mut sample);
        assert_eq!((sample, scratch.exists()), ([u32::from(b'a'); 9], false));
    }
}
