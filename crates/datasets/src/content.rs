//! Detects a file's format and compression from its content, and checks its text.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;

use crate::decoding::{TextEncoding, guess, wide};
use crate::error::TableError;
use crate::limits::{Budget, Expanded, MAX_ROW_BYTES};
use crate::lines::Lines;
use crate::reading::{Dialect, Reading};

/// Bytes that are read at a time.
const CHUNK: usize = 1 << 18;

/// The most values that are read: 1 GiB of f32.
pub(crate) const MAX_VALUES: u64 = 1 << 28;

/// A file's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Text(Text),
    Workbook,
    Parquet,
}

/// A file's compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compression {
    None,
    Gzip,
    Zstandard,
}

impl Compression {
    fn of(start: &[u8]) -> Compression {
        match start {
            [0x1f, 0x8b, ..] => Compression::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Compression::Zstandard,
            _ => Compression::None,
        }
    }
}

/// How to decode a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Text {
    compression: Compression,
    /// Whether lines end with carriage returns.
    returns: bool,
    encoding: &'static Encoding,
    /// Whether there are any quotes.
    pub quotes: bool,
    /// Its lines, at least as many as it has rows.
    pub lines: u64,
}

impl Content {
    /// Inspects a whole file.
    pub(crate) fn of(path: &Path, reading: &Reading) -> Result<Content, TableError> {
        let failed = |error| TableError::io(path, error);
        let mut start = Vec::new();
        let file = File::open(path).map_err(failed)?;
        if !file.metadata().map_err(failed)?.is_file() {
            return Err(TableError::file(path, "not a file"));
        }
        file.take(4096).read_to_end(&mut start).map_err(failed)?;
        let no = |reason: &str| Err(TableError::file(path, reason));
        match &start[..] {
            [] => no("the file is empty"),
            [b'P', b'A', b'R', b'1', ..] => Ok(Content::Parquet),
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => Ok(Content::Workbook),
            [b'B', b'Z', b'h', ..] | [0xfd, b'7', b'z', ..] | [b'7', b'z', ..] => {
                no("unsupported compression: decompress the file first, or use gzip or zstd")
            }
            [b'%', b'P', b'D', b'F', ..] => no("this is a PDF: save the table as CSV or as a workbook"),
            _ if let Some(reason) = statistics_file(&start) => no(&reason),
            _ if is_page(&start) => {
                no("this is a web page: open it in a spreadsheet and save it as CSV or as a workbook")
            }
            _ => {
                let guesses = reading.dialect != Dialect::Strict && reading.encoding.is_none();
                let encoding = (!guesses).then(|| reading.encoding.unwrap_or_default());
                Text::of(path, Compression::of(&start), true, encoding).map(Content::Text)
            }
        }
    }
}

/// Why the file of a statistics program that begins with `start` is refused.
fn statistics_file(start: &[u8]) -> Option<String> {
    let has = |mark: &[u8]| memchr::memmem::find(&start[..start.len().min(512)], mark).is_some();
    let (program, command) = match start {
        [102..=115, 1 | 2, 1, 0, ..] => ("Stata", "export delimited"),
        _ if start.starts_with(b"<stata_dta>") => ("Stata", "export delimited"),
        [b'$', b'F', b'L', b'2' | b'3', ..] => ("SPSS", "SAVE TRANSLATE /TYPE=CSV"),
        _ if has(b"SPSS PORT FILE") || has(b"SPSSPORT") => ("SPSS", "SAVE TRANSLATE /TYPE=CSV"),
        _ if has(b"\xc2\xea\x81\x60\xb3\x14\x11\xcf") || start.starts_with(b"HEADER RECORD*******LIB") => {
            ("SAS", "PROC EXPORT DBMS=CSV")
        }
        _ => return None,
    };
    Some(format!(
        "this file is in a format of {program}, which is not read: save the table as CSV, with `{command}` in {program}"
    ))
}

/// Whether a file, compressed or not, holds images or labels in MNIST's IDX format, which has no columns to describe.
#[must_use]
pub fn is_idx(path: &Path) -> bool {
    starts_of(path).is_ok_and(|start| start.starts_with(&[0, 0, 8]))
}

/// Whether a file's content is a table that [`crate::Sheet`] reads, as opposed to a text. Only its start is inspected.
#[must_use]
pub fn looks_like_table(path: &Path) -> bool {
    const SAMPLE: u64 = 1 << 18;
    let sample = || {
        let start = starts_of(path).ok()?;
        let mut raw = [0; 4];
        File::open(path).and_then(|mut file| file.read_exact(&mut raw)).ok()?;
        let encoding = wide(&start).unwrap_or(UTF_8);
        let text =
            Text { compression: Compression::of(&raw), returns: true, encoding, quotes: true, lines: 0 };
        let mut sample = Vec::new();
        text.open(path).ok()?.take(SAMPLE).read_to_end(&mut sample).ok()?;
        Some((start, sample))
    };
    // A pipe must not be read here.
    let Some((start, sample)) = path.is_file().then(sample).flatten() else { return false };
    match (&start[..], sample.trim_ascii_start()) {
        ([b'P', b'K', 3, 4, ..], _) => {
            [&b"xl/"[..], b"spreadsheet"].iter().any(|part| memchr::memmem::find(&start, part).is_some())
        }
        _ if statistics_file(&start).is_some() => true,
        (_, [b'{' | b'[', ..]) => false,
        _ if start.contains(&0) && wide(&start).is_none() && Encoding::for_bom(&start).is_none() => false,
        _ => {
            let lines: Vec<String> =
                String::from_utf8_lossy(&sample).lines().take(20).map(str::to_owned).collect();
            crate::sparse::is_sparse(&lines) || crate::delimited::is_tabular(&sample)
        }
    }
}

/// The first bytes of a file, after decompression.
pub(crate) fn starts_of(path: &Path) -> Result<Vec<u8>, TableError> {
    let start = |compression| {
        let mut start = Vec::new();
        let read = bytes(path, compression).and_then(|from| from.take(4096).read_to_end(&mut start));
        read.map(|_| start).map_err(|error| TableError::io(path, error))
    };
    let plain = start(Compression::None)?;
    match Compression::of(&plain) {
        Compression::None => Ok(plain),
        compression => start(compression),
    }
}

fn is_page(start: &[u8]) -> bool {
    let text = start.trim_ascii_start().to_ascii_lowercase();
    [&b"<!doctype html"[..], b"<html", b"<table"].iter().any(|tag| text.starts_with(tag))
}

fn bytes(path: &Path, compression: Compression) -> std::io::Result<Box<dyn Read>> {
    let file = BufReader::with_capacity(CHUNK, File::open(path)?);
    let position = file.get_ref().try_clone()?;
    Ok(match compression {
        Compression::None => Box::new(file),
        Compression::Gzip => Box::new(Expanded::new(MultiGzDecoder::new(file), position)),
        Compression::Zstandard => Box::new(Expanded::new(zstd::Decoder::with_buffer(file)?, position)),
    })
}

impl Text {
    /// Inspects a text dataset, which has no size limit.
    pub(crate) fn of_texts(path: &Path, encoding: TextEncoding) -> Result<Text, TableError> {
        let mut start = Vec::new();
        let file = File::open(path).and_then(|file| file.take(512).read_to_end(&mut start));
        file.map_err(|error| TableError::io(path, error))?;
        statistics_file(&start).map_or(Ok(()), |reason| Err(TableError::file(path, reason)))?;
        Text::of(path, Compression::of(&start), false, Some(encoding))
    }

    /// Without an encoding, it is guessed.
    fn of(
        path: &Path,
        compression: Compression,
        is_table: bool,
        given: Option<TextEncoding>,
    ) -> Result<Text, TableError> {
        let start = starts_of(path)?;
        let unmarked = given.map_or(wide(&start).unwrap_or(UTF_8), |given| given.0);
        let encoding = Encoding::for_bom(&start).map_or(unmarked, |(marked, _)| marked);
        let mut text = Text { compression, returns: false, encoding, quotes: false, lines: 0 };
        match text.inspect(path, is_table, given.is_some())? {
            None => Ok(text),
            Some(line) if given.is_some() => {
                let reason = format!(
                    "line {line} is not valid {}. Correct that line, or if the whole file has another encoding, name it, as in \
                     --encoding windows-1252",
                    encoding.name()
                );
                Err(TableError::file(path, reason))
            }
            Some(_) if encoding != UTF_8 => Ok(text),
            Some(_) => {
                let guessed =
                    bytes(path, compression).and_then(guess).map_err(|error| TableError::io(path, error))?;
                Ok(Text { encoding: guessed, ..text })
            }
        }
    }

    /// Counts the lines and looks for quotes. Returns the first line with an invalid byte, at which it `stops` or not.
    fn inspect(&mut self, path: &Path, is_table: bool, stops: bool) -> Result<Option<u64>, TableError> {
        let failed = |error| TableError::io(path, error);
        let mut from = BufReader::with_capacity(CHUNK, bytes(path, self.compression).map_err(failed)?);
        let (mut decoder, mut buffer) = (self.encoding.new_decoder(), vec![0; CHUNK]);
        let (line, mut ends, mut invalid) = (Budget::record(MAX_ROW_BYTES), [0, 0], None);
        let mut is_first = true;
        loop {
            let input = from.fill_buf().map_err(failed)?;
            let is_last = input.is_empty();
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(input, &mut buffer, is_last);
            let is_malformed = matches!(result, DecoderResult::Malformed(..));
            if buffer[..written].contains(&0)
                || is_first && is_malformed && self.encoding == UTF_8 && input.contains(&0)
            {
                return Err(TableError::file(path, not_text(input, is_table)));
            }
            from.consume(read);
            let new = &buffer[..written];
            self.quotes |= new.contains(&b'"');
            let is_plain =
                is_table && self.compression == Compression::None && !self.quotes && self.encoding == UTF_8;
            let is_huge = std::mem::take(&mut is_first)
                && is_plain
                && !is_malformed
                && estimated_values(path, new).map_err(failed)? > MAX_VALUES / 8 * 9;
            let found = [b'\n', b'\r'].map(|end| count(new, end));
            ends = [ends[0] + found[0], ends[1] + found[1]];
            (self.lines, self.returns) = (ends[0].max(ends[1]) + 1, ends[1] > 0);
            if is_huge || is_table && self.lines > MAX_VALUES {
                return Err(TableError::too_large(path));
            }
            match is_table && found == [0, 0] {
                true => line.spend(read).map_err(failed)?,
                false => line.renew(),
            }
            invalid = invalid.or(is_malformed.then_some(self.lines));
            if is_last || is_malformed && stops {
                return Ok(invalid);
            }
        }
    }

    /// The text as UTF-8, without a byte-order mark, and with a line feed behind every line.
    pub(crate) fn open(&self, path: &Path) -> Result<Box<dyn Read>, TableError> {
        Ok(Box::new(Lines::new(self.utf8(path)?)))
    }

    /// The same without a line feed after the last line.
    pub(crate) fn decoded(&self, path: &Path) -> Result<impl BufRead + use<>, TableError> {
        Ok(BufReader::with_capacity(CHUNK, Lines::as_they_end(self.utf8(path)?)))
    }

    fn utf8(&self, path: &Path) -> Result<impl Read + use<>, TableError> {
        let bytes = bytes(path, self.compression).map_err(|error| TableError::io(path, error))?;
        let mut builder = DecodeReaderBytesBuilder::new();
        builder.encoding(Some(self.encoding)).bom_override(true).strip_bom(true);
        Ok(builder.build(bytes))
    }

    /// Whether the file, which begins with `start`, needs no decoding.
    pub(crate) fn is_clean(&self, start: &[u8]) -> bool {
        let marked = start.starts_with(b"\xef\xbb\xbf");
        self.compression == Compression::None && self.encoding == UTF_8 && !self.returns && !marked
    }
}

/// Extrapolates the number of values from the start of a file, so that a far too large one is rejected without being
/// read.
fn estimated_values(path: &Path, start: &[u8]) -> std::io::Result<u64> {
    let count = |byte: u8| count(start, byte);
    let cells = [b',', b';', b'\t', b'|'].into_iter().map(count).max().unwrap_or(0) + count(b'\n');
    Ok(std::fs::metadata(path)?.len() / start.len().max(1) as u64 * cells)
}

fn count(bytes: &[u8], byte: u8) -> u64 {
    memchr::memchr_iter(byte, bytes).count() as u64
}

/// The error for a file with zero bytes, such as these.
fn not_text(bytes: &[u8], is_table: bool) -> String {
    match wide(bytes) {
        Some(encoding) => format!("it has zero bytes; if it is a text, give --encoding {}", encoding.name()),
        None if is_table => "this is neither text nor a workbook: save the table as CSV".into(),
        None => "this is not a text file".into(),
    }
}
