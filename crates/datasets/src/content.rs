//! Detects a file's format, compression and text encoding from its content.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;

use crate::error::TableError;
use crate::limits::{Budget, Expanded, MAX_ROW_BYTES};
use crate::lines::Lines;

/// Bytes that are read at a time.
const CHUNK: usize = 1 << 18;
/// Bytes that an encoding is guessed from.
const GUESSED_FROM: u64 = 1 << 24;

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
    pub(crate) fn of(path: &Path) -> Result<Content, TableError> {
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
            _ if is_page(&start) => {
                no("this is a web page: open it in a spreadsheet and save it as CSV or as a workbook")
            }
            _ => Text::of(path, Compression::of(&start), true).map(Content::Text),
        }
    }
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
        (_, [b'{' | b'[', ..]) => false,
        _ if start.contains(&0) && wide(&start).is_none() => false,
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
    pub(crate) fn of_texts(path: &Path) -> Result<Text, TableError> {
        let mut start = Vec::new();
        let file = File::open(path).and_then(|file| file.take(4).read_to_end(&mut start));
        file.map_err(|error| TableError::io(path, error))?;
        Text::of(path, Compression::of(&start), false)
    }

    fn of(path: &Path, compression: Compression, is_table: bool) -> Result<Text, TableError> {
        let failed = |error| TableError::io(path, error);
        let mut from = bytes(path, compression).map_err(failed)?;
        let (mut buffer, mut kept) = (vec![0; CHUNK], 0);
        let (mut utf8, mut quotes, mut ends) = (true, false, [0, 0]);
        let mut first = true;
        let line = Budget::record(MAX_ROW_BYTES);
        loop {
            let read = from.read(&mut buffer[kept..]).map_err(failed)?;
            let new = &buffer[kept..kept + read];
            if std::mem::take(&mut first) {
                if let Some(encoding) = wide(new) {
                    // Lines are not counted here, and the file's length is an upper bound.
                    let lines = std::fs::metadata(path).map_err(failed)?.len();
                    return Ok(Text { compression, returns: true, encoding, quotes: true, lines });
                }
                let plain = is_table && compression == Compression::None && !new.contains(&b'"');
                if plain && estimated_values(path, new).map_err(failed)? > MAX_VALUES / 8 * 9 {
                    return Err(TableError::too_large(path));
                }
            }
            if new.contains(&0) {
                return Err(TableError::file(
                    path,
                    match is_table {
                        true => "this is neither text nor a workbook: save the table as CSV",
                        false => "this is not a text file",
                    },
                ));
            }
            quotes |= new.contains(&b'"');
            let found = [b'\n', b'\r'].map(|end| count(new, end));
            ends = [ends[0] + found[0], ends[1] + found[1]];
            if is_table && ends[0].max(ends[1]) > MAX_VALUES {
                return Err(TableError::too_large(path));
            }
            match is_table && found == [0, 0] {
                true => line.spend(read).map_err(failed)?,
                false => line.renew(),
            }
            if utf8 {
                // A character may continue in the next chunk.
                let all = kept + read;
                let valid = Encoding::utf8_valid_up_to(&buffer[..all]);
                kept = all - valid;
                utf8 = kept <= 3 && (read > 0 || kept == 0);
                buffer.copy_within(valid..all, 0);
            }
            if !utf8 {
                kept = 0;
            }
            if read == 0 {
                let encoding = if utf8 { UTF_8 } else { guess(path, compression).map_err(failed)? };
                let lines = ends[0].max(ends[1]) + 1;
                return Ok(Text { compression, returns: ends[1] > 0, encoding, quotes, lines });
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

/// Detects UTF-16 by its byte-order mark or its zero bytes.
fn wide(start: &[u8]) -> Option<&'static Encoding> {
    if let Some((encoding, _)) = Encoding::for_bom(start) {
        return (encoding != UTF_8).then_some(encoding);
    }
    let pairs = start[..start.len().min(4096)].as_chunks::<2>().0;
    let zeros = |at: usize| pairs.iter().filter(|pair| pair[at] == 0).count() * 2 > pairs.len();
    match (zeros(0), zeros(1)) {
        (true, false) => Some(UTF_16BE),
        (false, true) => Some(UTF_16LE),
        _ => None,
    }
}

/// The legacy code page that a text is most likely in.
fn guess(path: &Path, compression: Compression) -> std::io::Result<&'static Encoding> {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    let mut from = bytes(path, compression)?.take(GUESSED_FROM);
    let mut buffer = vec![0; CHUNK];
    loop {
        let read = from.read(&mut buffer)?;
        detector.feed(&buffer[..read], read == 0);
        if read == 0 {
            return Ok(detector.guess(None, Utf8Detection::Deny));
        }
    }
}
