//! Tokenizes conversations, completions and documents into samples with a loss mask, which a token file then stores.

use super::DataError;
use super::chats::UNLEARNED;
use super::token_cache::piece_end;
use super::tokenizer::Tokenizer;
use rayon::prelude::*;
use std::ops::Range;

pub use super::token_file::{Writer, is_token_file};

/// The length of a sample in a row of `context` + 1 tokens, given which of its tokens are learned. It ends with the
/// last learned token that fits, and is 0 if there is none. A first token is never predicted.
pub(super) fn kept(learned: impl Iterator<Item = bool>, context: usize) -> usize {
    let targets = learned.take(context.saturating_add(1)).zip(1..).skip(1);
    targets.filter(|(is_learned, _)| *is_learned).last().map_or(0, |(_, length)| length)
}

/// A tokenized sample.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    text: String,
    tokens: Vec<u32>,
    /// Where each token ends in the text. The tokens of one run of a document all end with that run.
    ends: Vec<usize>,
    is_document: bool,
}

impl Sample {
    /// Its tokens, with the top bit set in those that are not learned.
    #[must_use]
    pub fn tokens(&self) -> &[u32] {
        &self.tokens
    }

    /// Whether it is cut into several sequences if it is too long, rather than truncated.
    #[must_use]
    pub fn is_document(&self) -> bool {
        self.is_document
    }

    fn mask(&self) -> impl Iterator<Item = bool> {
        self.tokens.iter().map(|token| token & UNLEARNED == 0)
    }

    /// The positions of the tokens that the loss covers if the sample fits.
    pub fn targets(&self) -> impl Iterator<Item = usize> {
        self.mask().enumerate().skip(1).filter(|(_, is_learned)| *is_learned).map(|(at, _)| at)
    }

    /// Its text as runs, each with whether it is learned at this context length.
    #[must_use]
    pub fn spans(&self, context: usize) -> Vec<(&str, bool)> {
        let kept = if self.is_document { self.tokens.len() } else { kept(self.mask(), context) };
        let mut runs: Vec<(Range<usize>, bool)> = Vec::new();
        let tokens = self.mask().zip(&self.ends).enumerate();
        let tokens = tokens.map(|(at, (is_learned, end))| (*end, is_learned && at < kept));
        for (end, is_learned) in tokens.chain([(self.text.len(), false)]) {
            let start = runs.last().map_or(0, |(run, _)| run.end);
            match runs.last_mut() {
                _ if end <= start => {}
                Some((run, same)) if *same == is_learned => run.end = end,
                _ => runs.push((start..end, is_learned)),
            }
        }
        runs.into_iter().map(|(run, is_learned)| (&self.text[run], is_learned)).collect()
    }

    /// Appends a text and its tokens as one run.
    fn push(&mut self, text: &str, tokens: &[u32], is_learned: bool) {
        self.text.push_str(text);
        self.tokens.extend(tokens.iter().map(|token| if is_learned { *token } else { token | UNLEARNED }));
        self.ends.resize(self.tokens.len(), self.text.len());
    }
}

/// Makes samples with a model's tokenizer, or of bytes if it has none.
#[derive(Debug)]
pub struct Encoder<'a> {
    tokenizer: Option<&'a Tokenizer>,
    /// The text and the tokens before and after a document.
    begin: (String, Vec<u32>),
    end: (String, Vec<u32>),
}

impl<'a> Encoder<'a> {
    /// An encoder that puts these tokens before and after each document and each prompt with its completion.
    ///
    /// # Errors
    /// Fails if the tokenizer cannot decode them.
    pub fn new(tokenizer: Option<&'a Tokenizer>, begin: Vec<u32>, end: Vec<u32>) -> Result<Self, DataError> {
        let with_text = |tokens: Vec<u32>| match tokenizer {
            Some(tokenizer) => tokenizer.decode(&tokens).map(|text| (text, tokens)),
            None => Ok((tokens.iter().map(|byte| char::from(*byte as u8)).collect(), tokens)),
        };
        Ok(Encoder { tokenizer, begin: with_text(begin)?, end: with_text(end)? })
    }

    /// A document, or a part of a long one that `begins` or `ends` it.
    ///
    /// # Errors
    /// Fails if the tokenizer does.
    pub fn document(&self, text: &str, begins: bool, ends: bool) -> Result<Sample, DataError> {
        let mut sample = Sample { is_document: true, ..Sample::default() };
        if begins && !text.starts_with(&self.begin.0) {
            sample.push(&self.begin.0, &self.begin.1, false);
        }
        let (mut start, mut continues) = (0, !begins);
        while start < text.len() {
            let piece = &text[start..piece_end(text.as_bytes(), start)];
            let tokens = match self.tokenizer {
                Some(tokenizer) if continues => tokenizer.encode_on(piece)?,
                Some(tokenizer) => tokenizer.encode(piece)?,
                None => piece.bytes().map(u32::from).collect(),
            };
            sample.push(piece, &tokens, true);
            (start, continues) = (start + piece.len(), piece.ends_with('\n'));
        }
        if ends && !self.is_ended(&sample) {
            sample.push(&self.end.0, &self.end.1, true);
        }
        Ok(sample)
    }

    /// Several of [`Encoder::document`]'s, on all cores.
    ///
    /// # Errors
    /// Fails if the tokenizer does.
    pub fn documents(&self, parts: &[(String, bool, bool)]) -> Result<Vec<Sample>, DataError> {
        parts.par_iter().map(|(text, begins, ends)| self.document(text, *begins, *ends)).collect()
    }

    /// A prompt, which is only read, and its completion, which is learned.
    ///
    /// # Errors
    /// Fails if the tokenizer does.
    pub fn completion(&self, prompt: &str, completion: &str) -> Result<Sample, DataError> {
        let mut sample = Sample::default();
        if !prompt.starts_with(&self.begin.0) {
            sample.push(&self.begin.0, &self.begin.1, false);
        }
        let learned = prompt.len()..prompt.len() + completion.len();
        self.append(&mut sample, &format!("{prompt}{completion}"), &[learned])?;
        if !self.is_ended(&sample) {
            sample.push(&self.end.0, &self.end.1, true);
        }
        Ok(sample)
    }

    /// A conversation as its template rendered it, with the byte ranges that are learned, in ascending order.
    ///
    /// # Errors
    /// Fails if the tokenizer does.
    pub fn conversation(&self, text: &str, learned: &[Range<usize>]) -> Result<Sample, DataError> {
        let mut sample = Sample::default();
        self.append(&mut sample, text, learned).map(|()| sample)
    }

    /// Whether the dataset's own text already ends with the end token.
    fn is_ended(&self, sample: &Sample) -> bool {
        self.tokenizer.is_some()
            && (sample.tokens.ends_with(&self.end.1) || sample.text.trim_end().ends_with(&self.end.0))
    }

    /// Tokenizes a text at once. A token is learned if any of its bytes is.
    fn append(&self, sample: &mut Sample, text: &str, learned: &[Range<usize>]) -> Result<(), DataError> {
        let tokens: Vec<(u32, Range<usize>)> = match self.tokenizer {
            Some(tokenizer) => {
                tokenizer.encode_placed(text)?.into_iter().map(|token| (token.id, token.place)).collect()
            }
            None => text.bytes().enumerate().map(|(at, byte)| (byte.into(), at..at + 1)).collect(),
        };
        let mut before = 0;
        for (id, place) in tokens {
            // Offsets may leave out a token's white space.
            let start = if place.is_empty() { before.min(place.start) } else { place.start };
            let is_learned = learned
                .get(learned.partition_point(|span| span.end <= start))
                .is_some_and(|span| place.end > span.start);
            sample.tokens.push(if is_learned { id } else { id | UNLEARNED });
            sample.ends.push(sample.text.len() + text.ceil_char_boundary(place.end));
            before = place.end;
        }
        sample.text.push_str(text);
        Ok(())
    }
}
