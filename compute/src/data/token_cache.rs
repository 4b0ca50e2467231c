//! Caches a text's tokens in a memory-mapped file, which is verified before every use.
//!
//! The layout is little-endian: 8 magic bytes, the token counts of the training and validation parts (u64 each),
//! BLAKE3 of the tokens, padding to 64 bytes, and the tokens as u32. The file is named by a hash of the text and the
//! tokenizer. A damaged file is rebuilt.

use super::DataError;
use super::chats::{self, CHATS, END};
use super::text::{Text, io_error};
use super::tokenizer::{Progress, Tokenizer};
use super::windows::{Source, Tokens, split};
use rayon::prelude::*;
use std::fs::{self, File};
use std::io::{BufWriter, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

const MAGIC: [u8; 8] = *b"drfttok1";
const HEADER: usize = 64;

/// The least text that is tokenized at once. A piece extends to the next position where a cut does not change the
/// tokens.
const PIECE: usize = 64 << 10;
/// A piece without such a position is cut here, because a tokenizer may need thousands of times its size in memory.
const LONGEST_PIECE: usize = 256 << 10;
const PIECES_PER_THREAD: usize = 16;

/// The tokens of a text file, from the cache in `folder` or put there now.
pub(super) fn source(path: &Path, tokenizer: &Tokenizer, folder: &Path) -> Result<Source, DataError> {
    let text = Text::open(path)?;
    let mut hasher = blake3::Hasher::new_derive_key("driftless token cache 2");
    hasher.update(&tokenizer.way());
    hasher.update(text.hash_from(0).as_bytes());
    let cache = folder.join(format!("{}.tokens", hasher.finalize().to_hex()));
    if let Some(source) = open(&cache, path)? {
        return Ok(source);
    }
    write(&text, path, tokenizer, folder, &cache)?;
    let lost = || std::io::Error::other("the token cache could not be read back after writing it");
    open(&cache, path)?.ok_or_else(|| io_error(&cache, lost()))
}

/// Maps a cache file; `None` if there is none or it is damaged.
fn open(cache: &Path, path: &Path) -> Result<Option<Source>, DataError> {
    let text = match Text::open(cache) {
        Ok(text) => text,
        Err(DataError::Missing { .. } | DataError::Empty { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let Some((header, tokens)) = text.split_first_chunk::<HEADER>() else { return Ok(None) };
    let number = |at: usize| header[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    let (training, validation) = (number(8), number(16));
    let bytes = training.checked_add(validation).and_then(|count| count.checked_mul(4));
    let intact = header[..8] == MAGIC
        && bytes == Some(tokens.len() as u64)
        && text.hash_from(HEADER).as_bytes()[..] == header[24..56];
    Ok(intact.then(|| Source {
        tokens: Tokens::Words { words: text, skip: HEADER },
        training: 0..training,
        validation: training..training + validation,
        path: path.into(),
    }))
}

/// Tokenizes several pieces at a time into a temporary file, then gives it its name.
fn write(
    text: &Text,
    path: &Path,
    tokenizer: &Tokenizer,
    folder: &Path,
    cache: &Path,
) -> Result<(), DataError> {
    fs::create_dir_all(folder).map_err(|error| io_error(folder, error))?;
    let name = cache.with_extension(format!("tmp-{}", std::process::id()));
    let failed = |error| io_error(&name, error);
    let temporary = tempfile::TempPath::try_from_path(&name).map_err(failed)?;
    let mut file = BufWriter::new(File::create(&temporary).map_err(failed)?);
    file.write_all(&[0; HEADER]).map_err(failed)?;
    let mut hasher = blake3::Hasher::new();
    let mut counts = [0_u64; 2];
    // Writes the tokens of the piece that ends at byte `end`.
    let mut put = |part: usize, tokens: &[u32], end: usize| {
        let bytes: Vec<u8> = tokens.iter().flat_map(|token| token.to_le_bytes()).collect();
        hasher.update(&bytes);
        counts[part] += tokens.len() as u64;
        tokenizer.report(Progress {
            path,
            read: end as u64,
            bytes: text.len() as u64,
            tokens: counts.iter().sum(),
        });
        file.write_all(&bytes).map_err(failed)
    };
    let read = |range: Range<usize>| {
        std::str::from_utf8(&text[range.clone()]).map_err(|error| DataError::NotUtf8 {
            path: path.into(),
            offset: (range.start + error.valid_up_to()) as u64,
        })
    };
    let split = split(text.len() as u64) as usize;
    if text.starts_with(CHATS.as_bytes()) {
        let mut start = CHATS.len();
        while let Some(length) = text[start..].iter().position(|byte| *byte == END as u8) {
            let (chat, learned) = chats::parse(read(start..start + length)?);
            let mut tokens = tokenizer.encode_placed(&chat)?;
            chats::mark(&chat, &learned, &mut tokens);
            let tokens: Vec<u32> = tokens.iter().map(|token| token.id).collect();
            let end = start + length + END.len_utf8();
            put(usize::from(start >= split), &tokens, end)?;
            start = end;
        }
    } else {
        let split = boundary(text, split);
        for (part, (from, to)) in [(0, split), (split, text.len())].into_iter().enumerate() {
            let mut start = from;
            while start < to {
                let mut pieces = Vec::new();
                while start < to && pieces.len() < PIECES_PER_THREAD * rayon::current_num_threads() {
                    pieces.push(start..piece_end(&text[..to], start));
                    start = pieces[pieces.len() - 1].end;
                }
                let encode = |piece: &Range<usize>| match piece.start > from && text[piece.start - 1] == b'\n'
                {
                    true => tokenizer.encode_on(read(piece.clone())?),
                    false => tokenizer.encode(read(piece.clone())?),
                };
                let encoded: Vec<_> = pieces.par_iter().map(encode).collect();
                pieces.iter().zip(encoded).try_for_each(|(piece, tokens)| put(part, &tokens?, piece.end))?;
                text.release();
            }
        }
    }
    let mut header = [0; HEADER];
    header[..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&counts[0].to_le_bytes());
    header[16..24].copy_from_slice(&counts[1].to_le_bytes());
    header[24..56].copy_from_slice(hasher.finalize().as_bytes());
    file.seek(SeekFrom::Start(0)).map_err(failed)?;
    file.write_all(&header).map_err(failed)?;
    let file = file.into_inner().map_err(|error| failed(error.into_error()))?;
    file.sync_all().map_err(failed)?;
    temporary.persist(cache).map_err(|error| failed(error.error))
}

/// The first character boundary at or after `at`.
fn boundary(text: &[u8], mut at: usize) -> usize {
    while at < text.len() && text[at] & 0xc0 == 0x80 {
        at += 1;
    }
    at
}

/// The end of the piece that starts at `start`: after a newline that has no white space on either side. No tokenizer
/// merges across such a cut, and no piece ends in a blank line, for which GPT-2 has a separate token.
pub(super) fn piece_end(text: &[u8], start: usize) -> usize {
    let limit = text.len().min(start + LONGEST_PIECE);
    let mut at = start + PIECE;
    while at < limit {
        let is_blank = |byte: u8| byte.is_ascii_whitespace();
        if text[at - 1] == b'\n' && !is_blank(text[at - 2]) && !is_blank(text[at]) {
            return boundary(text, at);
        }
        at += 1;
    }
    boundary(text, limit)
}
