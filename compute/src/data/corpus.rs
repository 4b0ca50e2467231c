//! Text datasets, read as windows of T + 1 tokens.
//!
//! Training windows have stride T, so their targets do not overlap. Each epoch shifts them by a new random offset and
//! visits them in a new random order. Validation windows start at the first token of the validation part.
//!
//! Token files are not cut into windows. Their sequences are packed into rows, which each epoch visits in a new order.

use super::DataError;
use super::order::Epoch;
use super::packing::Packed;
use super::text::Text;
use super::token_cache;
use super::token_file::is_token_file;
use super::tokenizer::Tokenizer;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The longest allowed context, as in a model's shape.
const MAX_CONTEXT: usize = 65_536;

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
    fn bytes(text: Text, path: PathBuf) -> Source {
        let len = text.len() as u64;
        let split = split(len);
        Source { tokens: Tokens::Bytes(text), training: 0..split, validation: split..len, path }
    }

    /// Opens a file, tokenizing it into the cache folder if there is a tokenizer.
    fn open(path: &Path, tokenizer: Option<(&Tokenizer, &Path)>) -> Result<Source, DataError> {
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

/// Whether texts are read for training or only for evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Training,
    Evaluation,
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

fn check_context(context: usize) -> Result<(), DataError> {
    if (1..=MAX_CONTEXT).contains(&context) { Ok(()) } else { Err(DataError::Context(context)) }
}

/// A text dataset as numbered samples. It is cheap to keep, because the files are memory-mapped.
#[derive(Debug)]
pub struct Corpus {
    sources: Vec<Source>,
    /// Training windows up to and including each source.
    training_ends: Vec<u64>,
    /// Validation windows up to and including each source.
    validation_ends: Vec<u64>,
    /// The rows of token files, in which case there are no sources.
    packed: Option<Packed>,
    context: usize,
    vocabulary: usize,
    seed: [u8; 32],
}

impl Corpus {
    /// Opens files whose bytes are the tokens, in the given order, for windows of `context` predicted tokens. `seed`
    /// determines the order of the samples.
    ///
    /// # Errors
    /// Fails if there are no files, or one is missing, empty or too short.
    pub fn open(paths: &[PathBuf], context: usize, seed: [u8; 32]) -> Result<Corpus, DataError> {
        Corpus::of_files(paths, None, context, seed, Purpose::Training)
    }

    /// Opens files with a tokenizer. They are tokenized once, into files in `cache` that later runs map.
    ///
    /// # Errors
    /// Fails if there are no files, one is missing, empty, too short or not UTF-8, the tokenizer fails, or the disk is
    /// full.
    pub fn tokenised(
        paths: &[PathBuf],
        tokenizer: &Tokenizer,
        cache: &Path,
        context: usize,
        seed: [u8; 32],
    ) -> Result<Corpus, DataError> {
        Corpus::of_files(paths, Some((tokenizer, cache)), context, seed, Purpose::Training)
    }

    /// Opens files as a test set, in which all text is for evaluation. A tokenizer comes with its cache folder.
    ///
    /// # Errors
    /// As [`Corpus::tokenised`], except that one window is enough.
    pub fn unseen(
        paths: &[PathBuf],
        tokenizer: Option<(&Tokenizer, &Path)>,
        context: usize,
    ) -> Result<Corpus, DataError> {
        Corpus::of_files(paths, tokenizer, context, [0; 32], Purpose::Evaluation)
    }

    /// A text that is part of the binary.
    ///
    /// # Errors
    /// An empty or too short text.
    pub fn embedded(text: &'static [u8], context: usize, seed: [u8; 32]) -> Result<Corpus, DataError> {
        let path = PathBuf::from("(embedded text)");
        if text.is_empty() {
            return Err(DataError::Empty { path });
        }
        Corpus::new(vec![Source::bytes(Text::Static(text), path)], None, context, seed, Purpose::Training)
    }

    fn of_files(
        paths: &[PathBuf],
        tokenizer: Option<(&Tokenizer, &Path)>,
        context: usize,
        seed: [u8; 32],
        purpose: Purpose,
    ) -> Result<Corpus, DataError> {
        if paths.iter().any(|path| is_token_file(path)) {
            check_context(context)?;
            let tokenizer = tokenizer.map(|(tokenizer, _)| tokenizer);
            return Ok(Corpus {
                sources: Vec::new(),
                training_ends: Vec::new(),
                validation_ends: Vec::new(),
                packed: Some(Packed::open(paths, tokenizer, context, purpose)?),
                context,
                vocabulary: tokenizer.map_or(256, Tokenizer::vocabulary),
                seed,
            });
        }
        let sources = paths.iter().map(|path| Source::open(path, tokenizer)).collect::<Result<_, _>>()?;
        Corpus::new(sources, tokenizer.map(|(tokenizer, _)| tokenizer), context, seed, purpose)
    }

    fn new(
        sources: Vec<Source>,
        tokenizer: Option<&Tokenizer>,
        context: usize,
        seed: [u8; 32],
        purpose: Purpose,
    ) -> Result<Corpus, DataError> {
        check_context(context)?;
        if sources.is_empty() {
            return Err(DataError::NoTexts);
        }
        let t = context as u64;
        let between = match tokenizer {
            Some(tokenizer) => tokenizer.encode(tokenizer.end_of_text().unwrap_or_default())?,
            None => vec![u32::from(b'\n'); 2],
        };
        let mut sources = join_short(sources, &between, |source| source.check(t, purpose).is_ok());
        let vocabulary = tokenizer.map_or(256, Tokenizer::vocabulary);
        let (mut training, mut validation) = (0, 0);
        let (mut training_ends, mut validation_ends) = (Vec::new(), Vec::new());
        for source in &mut sources {
            source.check(t, purpose)?;
            if purpose == Purpose::Evaluation {
                (source.training.end, source.validation.start) = (0, 0);
            }
            training += source.training_windows(t);
            validation += source.validation_windows(t);
            training_ends.push(training);
            validation_ends.push(validation);
        }
        Ok(Corpus { sources, training_ends, validation_ends, packed: None, context, vocabulary, seed })
    }

    /// Training samples of an epoch; the same for every epoch, at least 1 unless the texts are [`Corpus::unseen`].
    #[must_use]
    pub fn samples(&self) -> u64 {
        match &self.packed {
            Some(packed) => packed.training.len(),
            None => self.training_ends.last().copied().unwrap_or(0),
        }
    }

    /// Predicted tokens of a sample (T).
    #[must_use]
    pub fn context(&self) -> usize {
        self.context
    }

    /// The vocabulary size, which is 256 for bytes.
    #[must_use]
    pub fn vocabulary(&self) -> usize {
        self.vocabulary
    }

    /// The files, in order.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let packed = self.packed.iter().flat_map(Packed::paths);
        self.sources.iter().map(|source| source.path.as_path()).chain(packed)
    }

    /// Fills `into` with the T + 1 tokens of sample `global_index`, counted across all epochs.
    ///
    /// # Panics
    /// If `into` does not hold T + 1 tokens.
    pub fn fill(&self, global_index: u64, into: &mut [u32]) {
        assert_eq!(into.len(), self.context + 1, "a sample has T + 1 tokens");
        let (epoch, place) = (global_index / self.samples(), global_index % self.samples());
        let order = Epoch::new(self.seed, epoch, self.samples(), self.context as u64);
        if let Some(packed) = &self.packed {
            return packed.fill(packed.training.row(order.sample(place)), into);
        }
        let (source, window) = self.locate(&self.training_ends, order.sample(place));
        let start = source.training.start + order.offset + window * self.context as u64;
        source.tokens.copy(start, into);
    }

    /// Validation samples.
    #[must_use]
    pub fn validation_windows(&self) -> u64 {
        match &self.packed {
            Some(packed) => packed.validation.len(),
            None => self.validation_ends.last().copied().unwrap_or(0),
        }
    }

    /// Fills `into` (T + 1 tokens) with validation sample `index`.
    ///
    /// # Panics
    /// If `index` is not below [`Corpus::validation_windows`] or `into` does not hold T + 1 tokens.
    pub fn fill_validation(&self, index: u64, into: &mut [u32]) {
        assert_eq!(into.len(), self.context + 1, "a sample has T + 1 tokens");
        assert!(index < self.validation_windows(), "validation sample beyond the last");
        if let Some(packed) = &self.packed {
            return packed.fill(packed.validation.row(index), into);
        }
        let (source, window) = self.locate(&self.validation_ends, index);
        source.tokens.copy(source.validation.start + window * self.context as u64, into);
    }

    /// The source of a window, and the window's number there.
    fn locate(&self, ends: &[u64], window: u64) -> (&Source, u64) {
        let index = ends.partition_point(|end| *end <= window);
        let before = if index == 0 { 0 } else { ends[index - 1] };
        (&self.sources[index], window - before)
    }
}
