//! Reads the datasets of language models: documents, prompts with completions, and conversations.
//!
//! `files` selects the files of a folder, with the help of its `card` and of `hub_layout`.
//! `objects`, `columns` and `arrow` read the records of a file as `Json`, and `formats` decides what each record is.

mod arrow;
mod arrow_size;
mod card;
mod columns;
mod files;
mod formats;
mod hub_layout;
mod json;
mod objects;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Read};
use std::path::Path;

use crate::columnar::Columnar;
use crate::content::{Text, starts_of};
use crate::decoding::TextEncoding;
use crate::error::TableError;
pub use files::{Files, Split};
use json::Json;
use objects::Objects;

/// The least bytes of a part of a text file. A part extends to the end of its line, by at most as much again.
const PART: u64 = 4 << 20;

/// One item of a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Example<'a> {
    /// A document, or a part of a long text file.
    Document {
        /// Its text.
        text: &'a str,
        /// Whether it is the first part.
        begins: bool,
        /// Whether it is the last part.
        ends: bool,
    },
    /// A prompt and its completion.
    Completion(&'a str, &'a str),
    /// A JSON object with `messages`, and the other variables of a chat template.
    Conversation(&'a str),
}

/// Why an example was not accepted.
#[derive(Debug)]
pub(crate) enum Rejection {
    /// It is invalid.
    Content(String),
    /// Reading or writing failed.
    Disk(std::io::Error),
}

/// Receives the examples of a file.
type Each<'a> = dyn FnMut(Example<'_>) -> Result<(), Rejection> + 'a;
/// Receives the records of a file.
type EachRecord<'a> = dyn FnMut(&Json) -> Result<(), Rejection> + 'a;

impl Rejection {
    /// The error for the record at this place, such as "line 3".
    fn at(self, path: &Path, place: &str) -> TableError {
        match self {
            Rejection::Content(reason) => TableError::file(path, format!("{place}: {reason}")),
            Rejection::Disk(error) => TableError::io(path, error),
        }
    }
}

/// What was found in some files.
#[derive(Debug, Default)]
pub struct Contents {
    /// The number of records of each format, by its description.
    pub formats: BTreeMap<String, u64>,
    /// The records that were skipped because their text is empty.
    pub empty: u64,
    /// The records that are used although an answer or the completion is empty.
    pub empty_answers: u64,
    /// The columns that have values but were not read.
    pub unused: BTreeSet<String>,
}

/// An open file of a dataset.
pub struct Source<'a> {
    path: &'a Path,
    container: Container,
    encoding: TextEncoding,
}

enum Container {
    /// Text, and whether it is UTF-8 with line feeds already.
    Text(Text, bool),
    Objects(Objects),
    Delimited(Text),
    Parquet(Columnar),
    Arrow,
}

impl<'a> Source<'a> {
    /// Detects the type of a file.
    ///
    /// # Errors
    /// Fails if it cannot hold a dataset. The error names its type and a remedy.
    pub fn open(path: &'a Path, encoding: TextEncoding) -> Result<Source<'a>, TableError> {
        let start = starts_of(path)?;
        let no = |reason: &str| Err(TableError::file(path, reason));
        let container = match &start[..] {
            [] => return no("the file is empty"),
            [b'P', b'A', b'R', b'1', ..] => Container::Parquet(Columnar::open(path)?),
            start if arrow::is_arrow(start) => Container::Arrow,
            [b'P', b'K', 3, 4, ..] => {
                return no(
                    "this is a ZIP archive, a Word document or a workbook: unpack it, or save its text as .txt",
                );
            }
            [0xd0, 0xcf, 0x11, 0xe0, ..] => return no("this is an Office document: save its text as .txt"),
            [b'%', b'P', b'D', b'F', ..] => return no("this is a PDF: save its text as .txt"),
            [b'B', b'Z', b'h', ..] | [0xfd, b'7', b'z', ..] | [b'7', b'z', ..] => {
                return no("unsupported compression: decompress the file first, or use gzip or zstd");
            }
            _ => {
                let text = Text::of_texts(path, encoding)?;
                match Objects::of(&text, path)? {
                    Some(objects) => Container::Objects(objects),
                    None if files::DELIMITED.contains(&&*files::extension(path)) => {
                        Container::Delimited(text)
                    }
                    None => Container::Text(text, text.is_clean(&start)),
                }
            }
        };
        Ok(Source { path, container, encoding })
    }

    /// Whether it is plain text that needs no conversion.
    #[must_use]
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self.container, Container::Text(_, true))
    }

    /// Passes each example to `each`, and adds what was found to `contents`. `columns` names the column to read, or
    /// those of a question and its answer; if it is empty, they are detected.
    ///
    /// # Errors
    /// Fails at the first record that is invalid or rejected, and names it.
    pub(crate) fn read(
        &self,
        columns: &[String],
        contents: &mut Contents,
        each: &mut Each<'_>,
    ) -> Result<(), TableError> {
        let ignores_case = LazyCell::new(|| self.ignores_case(columns));
        self.read_as(columns, &|| *ignores_case, contents, each)
    }

    /// Whether a column such as `Weight` means `weight`. It does, unless the file is valid only with its names as they are spelled.
    /// The whole file decides, so that all its records are read alike.
    fn ignores_case(&self, columns: &[String]) -> bool {
        let is_valid = |ignores_case: bool| {
            let read = |source: Source<'_>| {
                source.read_as(columns, &|| ignores_case, &mut Contents::default(), &mut |_| Ok(()))
            };
            // This source is in the middle of the file.
            Source::open(self.path, self.encoding).and_then(read).is_ok()
        };
        !is_valid(false) || is_valid(true)
    }

    fn read_as(
        &self,
        columns: &[String],
        ignores_case: &dyn Fn() -> bool,
        contents: &mut Contents,
        each: &mut Each<'_>,
    ) -> Result<(), TableError> {
        let path = self.path;
        let record = &mut |record: &Json| formats::read(record, columns, ignores_case, contents, each);
        match &self.container {
            Container::Text(..) if !columns.is_empty() => {
                Err(TableError::file(path, "this is plain text, which has no columns; omit --column"))
            }
            Container::Text(text, _) => {
                *contents.formats.entry("plain text".into()).or_default() += 1;
                parts(text.decoded(path)?, each).map_err(|rejection| rejection.at(path, "its text"))
            }
            Container::Objects(objects) => objects.for_each(path, record),
            Container::Delimited(text) => columns::delimited(path, text, record),
            Container::Parquet(file) => columns::parquet(path, file, record),
            Container::Arrow => arrow::read(path, record),
        }
    }
}

/// Reads a text file as one document, without holding all of it in memory.
fn parts(mut text: impl BufRead, each: &mut Each<'_>) -> Result<(), Rejection> {
    let mut begins = true;
    loop {
        let part = next_part(&mut text).map_err(Rejection::Disk)?;
        let ends = text.fill_buf().map_err(Rejection::Disk)?.is_empty();
        each(Example::Document { text: &String::from_utf8_lossy(&part), begins, ends })?;
        if ends {
            return Ok(());
        }
        begins = false;
    }
}

fn next_part(text: &mut impl BufRead) -> std::io::Result<Vec<u8>> {
    let mut part = Vec::new();
    text.by_ref().take(PART).read_to_end(&mut part)?;
    text.by_ref().take(PART).read_until(b'\n', &mut part)?;
    // Complete the last character.
    while let Some(byte) = text.fill_buf()?.first().copied().filter(|byte| byte & 0xc0 == 0x80) {
        part.push(byte);
        text.consume(1);
    }
    Ok(part)
}
