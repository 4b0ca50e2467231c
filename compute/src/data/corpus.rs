//! Text datasets as numbered samples of T + 1 tokens, which each epoch visits in a new random order.
//!
//! Texts are cut into windows, which each epoch also shifts by a new random offset. The sequences of token files are
//! packed into rows. A large dataset of either kind is stored as shards of its samples.

use super::DataError;
use super::order::Epoch;
use super::packing::Packed;
use super::shards::{Sharded, is_index};
use super::text::Text;
use super::token_file::is_token_file;
use super::tokenizer::Tokenizer;
use super::windows::{Source, Windows};
use std::path::{Path, PathBuf};

/// The longest allowed context, as in a model's shape.
pub(super) const MAX_CONTEXT: usize = 65_536;

/// Whether texts are read for training or only for evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Training,
    Evaluation,
}

fn check_context(context: usize) -> Result<(), DataError> {
    if (1..=MAX_CONTEXT).contains(&context) { Ok(()) } else { Err(DataError::Context(context)) }
}

/// How the samples are stored.
#[derive(Debug)]
enum Samples {
    Windows(Windows),
    Packed(Packed),
    Sharded(Sharded),
}

/// A text dataset as numbered samples. It is cheap to keep, because the files are memory-mapped.
#[derive(Debug)]
pub struct Corpus {
    samples: Samples,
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
        check_context(context)?;
        let sources = vec![Source::bytes(Text::Static(text), path)];
        let samples = Samples::Windows(Windows::new(sources, None, context as u64, Purpose::Training)?);
        Ok(Corpus { samples, context, vocabulary: 256, seed })
    }

    fn of_files(
        paths: &[PathBuf],
        tokenizer: Option<(&Tokenizer, &Path)>,
        context: usize,
        seed: [u8; 32],
        purpose: Purpose,
    ) -> Result<Corpus, DataError> {
        check_context(context)?;
        let (with_cache, tokenizer) = (tokenizer, tokenizer.map(|(tokenizer, _)| tokenizer));
        let samples = match paths {
            [path] if is_index(path) => Samples::Sharded(Sharded::open(path, context)?),
            _ if paths.iter().any(|path| is_token_file(path)) => {
                Samples::Packed(Packed::open(paths, tokenizer, context, purpose)?)
            }
            _ => {
                let sources =
                    paths.iter().map(|path| Source::open(path, with_cache)).collect::<Result<_, _>>()?;
                Samples::Windows(Windows::new(sources, tokenizer, context as u64, purpose)?)
            }
        };
        Ok(Corpus { samples, context, vocabulary: tokenizer.map_or(256, Tokenizer::vocabulary), seed })
    }

    /// The numbers of training and of validation samples.
    fn counts(&self) -> [u64; 2] {
        match &self.samples {
            Samples::Windows(windows) => windows.counts(),
            Samples::Packed(packed) => [packed.training.len(), packed.validation.len()],
            Samples::Sharded(sharded) => sharded.counts(),
        }
    }

    /// Training samples of an epoch; the same for every epoch, at least 1 unless the texts are [`Corpus::unseen`].
    #[must_use]
    pub fn samples(&self) -> u64 {
        self.counts()[0]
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
        let paths = match &self.samples {
            Samples::Windows(windows) => windows.paths(),
            Samples::Packed(packed) => packed.paths().collect(),
            Samples::Sharded(sharded) => vec![sharded.path()],
        };
        paths.into_iter()
    }

    /// The number of training windows in each of the [`Corpus::paths`]. It is empty for token files and shards.
    #[must_use]
    pub fn windows_by_file(&self) -> Vec<u64> {
        if let Samples::Windows(windows) = &self.samples { windows.by_source() } else { Vec::new() }
    }

    /// Reads the shards of these samples, if the dataset has shards, so that [`Corpus::fill`] cannot fail for them.
    ///
    /// # Errors
    /// Fails if a shard is missing or damaged.
    pub fn load(&self, global_indices: &[u64]) -> Result<(), DataError> {
        if let Samples::Sharded(sharded) = &self.samples {
            sharded.load(self.seed, global_indices)
        } else {
            Ok(())
        }
    }

    /// Fills `into` with the T + 1 tokens of sample `global_index`, counted across all epochs.
    ///
    /// # Panics
    /// If `into` does not hold T + 1 tokens, or the sample is in a shard that cannot be read.
    pub fn fill(&self, global_index: u64, into: &mut [u32]) {
        assert_eq!(into.len(), self.context + 1, "a sample has T + 1 tokens");
        if let Samples::Sharded(sharded) = &self.samples {
            return self.fill_stored(sharded.sample_at(self.seed, global_index), 0, into);
        }
        let (epoch, place) = (global_index / self.samples(), global_index % self.samples());
        let order = Epoch::new(self.seed, epoch, self.samples(), self.context as u64);
        self.fill_stored(order.sample(place), order.offset, into);
    }

    /// The number in the files of sample `global_index`.
    #[must_use]
    pub fn sample_at(&self, global_index: u64) -> u64 {
        match &self.samples {
            Samples::Sharded(sharded) => sharded.sample_at(self.seed, global_index),
            _ => Epoch::new(self.seed, global_index / self.samples(), self.samples(), self.context as u64)
                .sample(global_index % self.samples()),
        }
    }

    /// Copies a training sample by its number in the files. `offset` shifts a window.
    pub(super) fn fill_stored(&self, sample: u64, offset: u64, into: &mut [u32]) {
        match &self.samples {
            Samples::Windows(windows) => windows.fill(sample, offset, into),
            Samples::Packed(packed) => packed.fill(packed.training.row(sample), into),
            Samples::Sharded(sharded) => sharded.fill(sample, into),
        }
    }

    /// Validation samples.
    #[must_use]
    pub fn validation_windows(&self) -> u64 {
        self.counts()[1]
    }

    /// Fills `into` (T + 1 tokens) with validation sample `index`.
    ///
    /// # Panics
    /// If `index` is not below [`Corpus::validation_windows`] or `into` does not hold T + 1 tokens.
    pub fn fill_validation(&self, index: u64, into: &mut [u32]) {
        assert_eq!(into.len(), self.context + 1, "a sample has T + 1 tokens");
        assert!(index < self.validation_windows(), "validation sample beyond the last");
        match &self.samples {
            Samples::Windows(windows) => windows.fill_validation(index, into),
            Samples::Packed(packed) => packed.fill(packed.validation.row(index), into),
            Samples::Sharded(sharded) => sharded.fill_validation(index, into),
        }
    }

    /// See [`Text::release`].
    pub(super) fn release(&self) {
        match &self.samples {
            Samples::Windows(windows) => windows.release(),
            Samples::Packed(packed) => packed.release(),
            Samples::Sharded(_) => {}
        }
    }
}
