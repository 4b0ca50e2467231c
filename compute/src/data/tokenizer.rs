//! Loads and runs a Hugging Face `tokenizer.json`, which is treated as untrusted input.

use super::chats::Placed;
use super::text::io_error;
use super::{DataError, growth};
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// The longest tokenizer file that is read.
pub(crate) const MAX_TOKENIZER_BYTES: u64 = 64 << 20;

/// A tokenizer and where it came from.
pub struct Tokenizer {
    inner: tokenizers::Tokenizer,
    path: PathBuf,
    hash: blake3::Hash,
    vocabulary: usize,
    /// Whether each piece of a text is tokenized as a continuation of the previous one.
    joins: bool,
    on_progress: Option<Box<OnProgress>>,
}

/// A callback for the progress of tokenization.
type OnProgress = dyn Fn(Progress<'_>) + Send + Sync;

/// The progress of tokenizing a file.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The file.
    pub path: &'a Path,
    /// Bytes read so far.
    pub read: u64,
    /// The file's length in bytes.
    pub bytes: u64,
    /// The number of tokens so far.
    pub tokens: u64,
}

impl std::fmt::Debug for Tokenizer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tokenizer")
            .field("path", &self.path)
            .field("vocabulary", &self.vocabulary)
            .finish_non_exhaustive()
    }
}

impl Tokenizer {
    /// Reads a `tokenizer.json`.
    ///
    /// # Errors
    /// A missing, empty, too large or malformed file.
    pub fn load(path: &Path) -> Result<Tokenizer, DataError> {
        let file = File::open(path).map_err(|error| io_error(path, error))?;
        let metadata = file.metadata().map_err(|error| io_error(path, error))?;
        if !metadata.is_file() {
            return Err(DataError::NotAFile { path: path.into() });
        }
        let too_large =
            |bytes| DataError::TokenizerTooLarge { path: path.into(), bytes, maximum: MAX_TOKENIZER_BYTES };
        if metadata.len() > MAX_TOKENIZER_BYTES {
            return Err(too_large(metadata.len()));
        }
        let mut bytes = Vec::new();
        file.take(MAX_TOKENIZER_BYTES + 1).read_to_end(&mut bytes).map_err(|error| io_error(path, error))?;
        if bytes.len() as u64 > MAX_TOKENIZER_BYTES {
            return Err(too_large(bytes.len() as u64));
        }
        if bytes.is_empty() {
            return Err(DataError::Empty { path: path.into() });
        }
        Tokenizer::parse(path, &bytes)
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<Tokenizer, DataError> {
        let refused = |reason: String| DataError::Tokenizer { path: path.into(), reason };
        growth::check(bytes).map_err(refused)?;
        let mut inner = guarded(|| tokenizers::Tokenizer::from_bytes(bytes)).map_err(refused)?;
        // A model's tokenizer may be set to truncate or pad, but a dataset must get neither.
        inner.with_truncation(None).map_err(|error| refused(error.to_string()))?;
        inner.with_padding(None);
        let vocabulary = inner.get_vocab(true).values().max().map_or(0, |id| *id as usize + 1);
        if vocabulary == 0 {
            return Err(refused("it has no tokens".into()));
        }
        if vocabulary > 1 << 20 {
            return Err(refused(format!(
                "it has token IDs up to {}, but the limit is 1048575",
                vocabulary - 1
            )));
        }
        Ok(Tokenizer {
            inner,
            path: path.into(),
            hash: blake3::hash(bytes),
            vocabulary,
            joins: false,
            on_progress: None,
        })
    }

    /// Tokenizes the pieces of a long text as continuations, so that a tokenizer that adds a prefix adds none in the
    /// middle.
    #[must_use]
    pub fn joining(self) -> Tokenizer {
        Tokenizer { joins: true, ..self }
    }

    /// Calls `on_progress` with the progress after every piece of a file.
    #[must_use]
    pub fn telling(self, on_progress: impl Fn(Progress<'_>) + Send + Sync + 'static) -> Tokenizer {
        Tokenizer { on_progress: Some(Box::new(on_progress)), ..self }
    }

    pub(super) fn report(&self, progress: Progress<'_>) {
        self.on_progress.iter().for_each(|on_progress| on_progress(progress));
    }

    /// One more than the largest token id.
    #[must_use]
    pub fn vocabulary(&self) -> usize {
        self.vocabulary
    }

    /// The end-of-text token, if the tokenizer has one.
    #[must_use]
    pub fn end_of_text(&self) -> Option<&'static str> {
        let marks = ["<|endoftext|>", "<|end_of_text|>", "</s>", "<eos>", "<|im_end|>"];
        let is_token = |mark: &&str| self.encode(mark).is_ok_and(|tokens| tokens.len() == 1);
        marks.into_iter().find(is_token)
    }

    /// The tokens that it puts before a text: a BOS token, or none.
    #[must_use]
    pub fn begin_of_text(&self) -> Vec<u32> {
        let Ok(encoding) = guarded(|| self.inner.encode("a", true)) else { return Vec::new() };
        let tokens = encoding.get_ids().iter().zip(encoding.get_special_tokens_mask());
        let added = tokens.take_while(|(_, is_added)| **is_added == 1).map(|(id, _)| *id);
        added.filter(|id| (*id as usize) < self.vocabulary).collect()
    }

    /// The ID of the token with exactly this text.
    #[must_use]
    pub fn id_of(&self, token: &str) -> Option<u32> {
        self.inner.token_to_id(token)
    }

    /// The special tokens of a text, each with its byte range.
    pub(crate) fn special_tokens(&self, text: &str) -> Vec<(u32, Range<usize>)> {
        let tokens = self.encode_placed(text).unwrap_or_default().into_iter();
        tokens.filter(|token| token.is_special).map(|token| (token.id, token.place)).collect()
    }

    /// The file it was read from.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// BLAKE3 of the file.
    #[must_use]
    pub(crate) fn hash(&self) -> [u8; 32] {
        *self.hash.as_bytes()
    }

    /// A hash of everything that determines a text's tokens, other than the text.
    pub(super) fn way(&self) -> [u8; 32] {
        match self.joins {
            true => blake3::derive_key("driftless tokens of joined pieces", self.hash.as_bytes()),
            false => self.hash(),
        }
    }

    /// Tokenizes a piece that follows one that ended with a newline.
    pub(super) fn encode_on(&self, piece: &str) -> Result<Vec<u32>, DataError> {
        if !self.joins {
            return self.encode(piece);
        }
        let (before, both) = (self.encode("\n")?, self.encode(&format!("\n{piece}"))?);
        match both.strip_prefix(&before[..]) {
            Some(tokens) => Ok(tokens.to_vec()),
            None => self.encode(piece),
        }
    }

    /// Tokenizes a chat, and returns each token with its byte range.
    pub(super) fn encode_placed(&self, text: &str) -> Result<Vec<Placed>, DataError> {
        let refused = |reason| DataError::Tokenizer { path: self.path.clone(), reason };
        let encoding = guarded(|| self.inner.encode(text, false)).map_err(refused)?;
        let added = self.inner.get_added_vocabulary().get_added_tokens_decoder();
        let placed = encoding.get_ids().iter().zip(encoding.get_offsets()).map(|(id, (start, end))| Placed {
            id: *id,
            place: *start..*end,
            is_special: added.get(id).is_some_and(|token| token.special),
        });
        Ok(placed.collect())
    }

    /// The tokens of a text, without special ones.
    ///
    /// # Errors
    /// [`DataError::Tokenizer`] if the tokenizer has no token for a part of the text and no unknown token.
    pub fn encode(&self, text: &str) -> Result<Vec<u32>, DataError> {
        let refused = |reason| DataError::Tokenizer { path: self.path.clone(), reason };
        let encoding = guarded(|| self.inner.encode_fast(text, false)).map_err(refused)?;
        let ids = encoding.get_ids();
        match ids.iter().find(|id| **id as usize >= self.vocabulary) {
            None => Ok(ids.to_vec()),
            Some(id) => Err(refused(format!("it produced token {id}, which is outside its vocabulary"))),
        }
    }

    /// The text of some tokens; unknown ids are left out.
    ///
    /// # Errors
    /// [`DataError::Tokenizer`] if the tokenizer's decoder fails.
    pub fn decode(&self, tokens: &[u32]) -> Result<String, DataError> {
        guarded(|| self.inner.decode(tokens, false))
            .map_err(|reason| DataError::Tokenizer { path: self.path.clone(), reason })
    }
}

/// Turns both errors and panics into a message, because a malicious file can make the library panic.
fn guarded<T>(work: impl FnOnce() -> tokenizers::Result<T>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("the tokenizer library failed on it".into()),
    }
}
