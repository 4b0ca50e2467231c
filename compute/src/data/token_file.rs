//! The file in which a session stores samples that were tokenized when it was created.
//!
//! The layout is little-endian: 16 magic bytes, the BLAKE3 hash of the tokenizer (zeros for bytes), and then the
//! records. A record is a u32 of flags, a u32 count, and that many tokens as u32 with the loss mask in their top bit.
//! The file does not depend on the context length.

use super::DataError;
use super::sequences::Sample;
use super::text::{RESIDENT, Text, io_error};
use super::tokenizer::Tokenizer;
use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

const MAGIC: [u8; 16] = *b"\0driftless tok 2";
/// The header's length in words.
const HEADER: usize = 12;

/// The flag of a document, which may be cut into several sequences.
const DOCUMENT: u32 = 1;
/// The flag of a sample of the validation set.
const VALIDATION: u32 = 2;
/// The flag of a sample that is trained on even if the dataset has no validation samples.
const TRAINING: u32 = 4;

/// Whether this is a token file.
#[must_use]
pub fn is_token_file(path: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == MAGIC
}

fn hash_of(tokenizer: Option<&Tokenizer>) -> [u8; 32] {
    tokenizer.map_or([0; 32], Tokenizer::hash)
}

/// Writes a token file.
#[derive(Debug)]
pub struct Writer {
    file: BufWriter<File>,
    /// The flag of the samples that are not for validation.
    others: u32,
    path: PathBuf,
}

impl Writer {
    /// Starts a file for the samples of this tokenizer.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn create(path: &Path, tokenizer: Option<&Tokenizer>) -> Result<Writer, DataError> {
        let failed = |error| io_error(path, error);
        let mut file = BufWriter::new(File::create(path).map_err(failed)?);
        file.write_all(&[&MAGIC[..], &hash_of(tokenizer)].concat()).map_err(failed)?;
        Ok(Writer { file, others: 0, path: path.into() })
    }

    /// Holds out no other samples than those that are added for validation. Such a file needs the extension `validation`.
    #[must_use]
    pub fn with_final_split(self) -> Writer {
        Writer { others: TRAINING, ..self }
    }

    /// Appends a sample.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn add(&mut self, sample: &Sample, is_validation: bool) -> std::io::Result<()> {
        let flags =
            u32::from(sample.is_document()) * DOCUMENT + if is_validation { VALIDATION } else { self.others };
        let count = u32::try_from(sample.tokens().len()).map_err(std::io::Error::other)?;
        let head = [flags, count];
        head.iter().chain(sample.tokens()).try_for_each(|word| self.file.write_all(&word.to_le_bytes()))
    }

    /// Makes the file durable, since it may be renamed into a session.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn finish(mut self) -> Result<(), DataError> {
        let written = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        written.map_err(|error| io_error(&self.path, error))
    }
}

/// A sample of a token file.
pub(super) struct Record {
    /// The positions of its tokens, in words.
    pub(super) words: Range<usize>,
    pub(super) is_document: bool,
    pub(super) is_validation: bool,
    /// Whether it must not be held out.
    pub(super) is_training: bool,
}

/// A memory-mapped token file.
#[derive(Debug)]
pub(super) struct TokenFile {
    bytes: Text,
    pub(super) path: PathBuf,
}

impl TokenFile {
    pub(super) fn open(path: &Path, tokenizer: Option<&Tokenizer>) -> Result<TokenFile, DataError> {
        let file = TokenFile { bytes: Text::open(path)?, path: path.into() };
        match file.bytes.strip_prefix(&MAGIC) {
            Some(rest) if rest.starts_with(&hash_of(tokenizer)) => Ok(file),
            Some(_) => Err(file.error("it was made with another tokenizer; use the original dataset")),
            None => {
                Err(file.error("plain text cannot be combined with a token file; use the original dataset"))
            }
        }
    }

    fn error(&self, reason: &str) -> DataError {
        DataError::Other(format!("{}: {reason}", self.path.display()).into())
    }

    /// The words at these positions.
    pub(super) fn words(
        &self,
        range: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = u32> + ExactSizeIterator {
        self.bytes.as_chunks::<4>().0[range].iter().map(|word| u32::from_le_bytes(*word))
    }

    /// See [`Text::release`].
    pub(super) fn release(&self) {
        self.bytes.release();
    }

    /// Passes all records to `each`, in the file's order.
    pub(super) fn records(&self, mut each: impl FnMut(Record)) -> Result<(), DataError> {
        let (words, rest) = self.bytes.as_chunks::<4>();
        let damaged = || self.error("the token file is damaged");
        let (mut at, mut released) = (HEADER, 0);
        while let Some(head) = words[at..].first_chunk::<2>() {
            let [flags, count] = head.map(u32::from_le_bytes);
            let start = at + 2;
            if flags > (DOCUMENT | TRAINING) || count as usize > words.len() - start {
                return Err(damaged());
            }
            at = start + count as usize;
            let (is_document, is_validation) = (flags & DOCUMENT != 0, flags & VALIDATION != 0);
            each(Record { words: start..at, is_document, is_validation, is_training: flags & TRAINING != 0 });
            if 4 * (at - released) > RESIDENT {
                self.release();
                released = at;
            }
        }
        if at == words.len() && rest.is_empty() { Ok(()) } else { Err(damaged()) }
    }
}
