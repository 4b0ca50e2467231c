//! Cuts texts into windows of T + 1 tokens.
//!
//! Training windows have stride T, so their targets do not overlap. Validation windows start at the first token of the
//! validation part.

use super::DataError;
use super::corpus::Purpose;
use super::text::Text;
use super::token_cache;
use super::tokenizer::Tokenizer;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// How a text's tokens are stored.
#[derive(Debug)]
pub(super) enum Tokens {
    /// A token is a byte.
    Bytes(Text),
    /// A token is a little-endian u32 of a mapped cache file, behind a header of `skip` bytes.
    Words { words: Text, skip: usize },
    /// A few tokens in memory.
    Listed(Vec<u32>),
    /// Several concatenated texts, each with its range of token indices.
    Concatenated(Vec<(Range<u64>, Tokens)>),
}

impl Tokens {
    fn release(&self) {
        match self {
            Tokens::Bytes(text) | Tokens::Words { words: text, .. } => text.release(),
            Tokens::Listed(_) => {}
            Tokens::Concatenated(parts) => parts.iter().for_each(|(_, tokens)| tokens.release()),
        }
    }

    /// Copies the tokens from index `start` on.
    fn copy(&self, start: u64, into: &mut [u32]) {
        let range = start as usize..start as usize + into.len();
        match self {
            Tokens::Bytes(text) => {
                for (into, byte) in into.iter_mut().zip(&text[range]) {
                    *into = u32::from(*byte);
                }
            }
            Tokens::Words { words, skip } => {
                let (words, _) = words[skip + range.start * 4..skip + range.end * 4].as_chunks::<4>();
                for (into, word) in into.iter_mut().zip(words) {
                    *into = u32::from_le_bytes(*word);
                }
            }
            Tokens::Listed(tokens) => into.copy_from_slice(&tokens[range]),
            Tokens::Concatenated(parts) => {
                let end = range.end as u64;
                let first = parts.partition_point(|(place, _)| place.end <= start);
                for (place, tokens) in parts[first..].iter().take_while(|(place, _)| place.start < end) {
                    let (from, to) = (place.start.max(start), place.end.min(end));
                    tokens
                        .copy(from - place.start, &mut into[(from - start) as usize..(to - start) as usize]);
                }
            }
        }
    }
}

/// One text's tokens, split into a training part and a validation part.
#[derive(Debug)]
pub(super) struct Source {
    pub tokens: Tokens,
    pub training: Range<u64>,
    pub validation: Range<u64>,
    pub path: PathBuf,
}

/// The byte where the validation part of a text of `len` bytes starts.
pub(super) fn split(len: u64) -> u64 {
    len - len.div_ceil(10)
}

impl Source {
    /// A text whose bytes are its tokens.
    pub(super) fn bytes(text: Text, path: PathBuf) -> Source {
        let len = text.len() as u64;
        let split = split(len);
        Source { tokens: Tokens::Bytes(text), training: 0..split, validation: split..len, path }
    }

    /// Opens a file, tokenizing it into the cache folder if there is a tokenizer.
    pub(super) fn open(path: &Path, tokenizer: Option<(&Tokenizer, &Path)>) -> Result<Source, DataError> {
        match tokenizer {
            Some((tokenizer, cache)) => token_cache::source(path, tokenizer, cache),
            None => Ok(Source::bytes(Text::open(path)?, path.to_owned())),
        }
    }

    /// Concatenates texts, under the name of the first.
    fn concatenated(sources: Vec<Source>, between: &[u32]) -> Option<Source> {
        let path = sources.first()?.path.clone();
        let (mut parts, mut len) = (Vec::new(), 0);
        for source in sources {
            if len > 0 {
                parts.push((len..len + between.len() as u64, Tokens::Listed(between.to_vec())));
                len += between.len() as u64;
            }
            parts.push((len..len + source.validation.end, source.tokens));
            len += source.validation.end;
        }
        let (training, validation) = (0..split(len), split(len)..len);
        Some(Source { tokens: Tokens::Concatenated(parts), training, validation, path })
    }

    /// Training windows of every epoch: as many as fit at the largest offset, T - 1.
    fn training_windows(&self, context: u64) -> u64 {
        (self.training.end - self.training.start).saturating_sub(context) / context
    }

    fn validation_windows(&self, context: u64) -> u64 {
        (self.validation.end - self.validation.start).saturating_sub(1) / context
    }

    fn check(&self, context: u64, purpose: Purpose) -> Result<(), DataError> {
        let too_short = |part, range: &Range<u64>, needed| {
            Err(DataError::TooShort {
                path: self.path.clone(),
                part,
                tokens: range.end - range.start,
                needed,
            })
        };
        if purpose == Purpose::Evaluation {
            let all = 0..self.validation.end;
            return if all.end > context { Ok(()) } else { too_short("text", &all, context + 1) };
        }
        if self.training_windows(context) == 0 {
            return too_short("training part", &self.training, 2 * context);
        }
        if self.validation_windows(context) == 0 {
            return too_short("validation part (the last tenth)", &self.validation, context + 1);
        }
        Ok(())
    }
}

/// Concatenates the texts that are too short on their own into one, placed after the others. If that is still too
/// short, it is joined to the last of the others.
fn join_short(sources: Vec<Source>, between: &[u32], is_enough: impl Fn(&Source) -> bool) -> Vec<Source> {
    let (mut long, short): (Vec<Source>, Vec<Source>) = sources.into_iter().partition(&is_enough);
    let concatenated = match Source::concatenated(short, between) {
        Some(few) if !is_enough(&few) => {
            Source::concatenated([few].into_iter().chain(long.pop()).collect(), between)
        }
        concatenated => concatenated,
    };
    long.extend(concatenated);
    long
}

/// The windows of some texts.
#[derive(Debug)]
pub(super) struct Windows {
    sources: Vec<Source>,
    /// Training windows up to and including each source.
    training_ends: Vec<u64>,
    /// Validation windows up to and including each source.
    validation_ends: Vec<u64>,
    context: u64,
}

impl Windows {
    pub(super) fn new(
        sources: Vec<Source>,
        tokenizer: Option<&Tokenizer>,
        context: u64,
        purpose: Purpose,
    ) -> Result<Windows, DataError> {
        if sources.is_empty() {
            return Err(DataError::NoTexts);
        }
        let between = match tokenizer {
            Some(tokenizer) => tokenizer.encode(tokenizer.end_of_text().unwrap_or_default())?,
            None => vec![u32::from(b'\n'); 2],
        };
        let mut sources = join_short(sources, &between, |source| source.check(context, purpose).is_ok());
        let (mut training, mut validation) = (0, 0);
        let (mut training_ends, mut validation_ends) = (Vec::new(), Vec::new());
        for source in &mut sources {
            source.check(context, purpose)?;
            if purpose == Purpose::Evaluation {
                (source.training.end, source.validation.start) = (0, 0);
            }
            training += source.training_windows(context);
            validation += source.validation_windows(context);
            training_ends.push(training);
            validation_ends.push(validation);
        }
        Ok(Windows { sources, training_ends, validation_ends, context })
    }

    /// The numbers of training and of validation windows.
    pub(super) fn counts(&self) -> [u64; 2] {
        [&self.training_ends, &self.validation_ends].map(|ends| ends.last().copied().unwrap_or(0))
    }

    /// The number of training windows in each text.
    pub(super) fn by_source(&self) -> Vec<u64> {
        self.sources.iter().map(|source| source.training_windows(self.context)).collect()
    }

    pub(super) fn paths(&self) -> Vec<&Path> {
        self.sources.iter().map(|source| source.path.as_path()).collect()
    }

    /// Copies a training window, shifted by `offset` tokens.
    pub(super) fn fill(&self, window: u64, offset: u64, into: &mut [u32]) {
        let (source, window) = self.locate(&self.training_ends, window);
        source.tokens.copy(source.training.start + offset + window * self.context, into);
    }

    pub(super) fn fill_validation(&self, window: u64, into: &mut [u32]) {
        let (source, window) = self.locate(&self.validation_ends, window);
        source.tokens.copy(source.validation.start + window * self.context, into);
    }

    /// See [`Text::release`].
    pub(super) fn release(&self) {
        self.sources.iter().for_each(|source| source.tokens.release());
    }

    /// The source of a window, and the window's number there.
    fn locate(&self, ends: &[u64], window: u64) -> (&Source, u64) {
        let index = ends.partition_point(|end| *end <= window);
        let before = if index == 0 { 0 } else { ends[index - 1] };
        (&self.sources[index], window - before)
    }
}
