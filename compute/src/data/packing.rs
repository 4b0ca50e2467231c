//! Packs the samples of token files into rows of T + 1 tokens, by best-fit decreasing (Ding et al. 2024, "Fewer
//! Truncations Improve Language Modeling").
//!
//! All peers must get the same rows, so the result depends only on the files and the context length. A conversation is
//! one sequence, truncated if it is too long. A long document is cut into several.

use super::DataError;
use super::corpus::Purpose;
use super::sequences::kept;
use super::token_file::{Record, TokenFile};
use super::tokenizer::Tokenizer;
use crate::engine::flags::{FIRST, PADDING, is_learned};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Tokens that attend only to each other.
#[derive(Clone, Debug)]
pub(super) struct Sequence {
    file: usize,
    words: Range<usize>,
}

/// Sequences, grouped into rows.
#[derive(Debug)]
pub(super) struct Rows {
    sequences: Vec<Sequence>,
    /// Each row's range of sequences.
    rows: Vec<Range<usize>>,
}

impl Rows {
    /// Puts each sequence, longest first, into the fullest row that has room for it.
    fn pack(mut sequences: Vec<Sequence>, width: usize) -> Rows {
        sequences.sort_by_key(|sequence| Reverse(sequence.words.len()));
        // The free space and the number of each row.
        let mut open: BTreeSet<(usize, usize)> = BTreeSet::new();
        let mut placed = Vec::with_capacity(sequences.len());
        for sequence in sequences {
            let length = sequence.words.len();
            let (room, row) = open.range((length, 0)..).next().copied().unwrap_or((width, open.len()));
            open.remove(&(room, row));
            open.insert((room - length, row));
            placed.push((row, sequence));
        }
        placed.sort_by_key(|(row, _)| *row);
        let (mut rows, mut end) = (Vec::with_capacity(open.len()), 0);
        for row in placed.chunk_by(|one, next| one.0 == next.0) {
            rows.push(end..end + row.len());
            end += row.len();
        }
        Rows { sequences: placed.into_iter().map(|(_, sequence)| sequence).collect(), rows }
    }

    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    pub(super) fn row(&self, index: u64) -> &[Sequence] {
        &self.sequences[self.rows[index as usize].clone()]
    }
}

/// The rows of some token files.
#[derive(Debug)]
pub(super) struct Packed {
    files: Vec<TokenFile>,
    pub(super) training: Rows,
    pub(super) validation: Rows,
}

impl Packed {
    pub(super) fn open(
        paths: &[PathBuf],
        tokenizer: Option<&Tokenizer>,
        context: usize,
        purpose: Purpose,
    ) -> Result<Packed, DataError> {
        let files =
            paths.iter().map(|path| TokenFile::open(path, tokenizer)).collect::<Result<Vec<_>, _>>()?;
        let (mut by_file, mut validation, mut is_split) = (Vec::new(), Vec::new(), false);
        for (number, file) in files.iter().enumerate() {
            let mut training = Vec::new();
            file.records(|record| {
                let is_held_out = record.is_validation || purpose == Purpose::Evaluation;
                is_split |= record.is_training && !is_held_out;
                let into = if is_held_out { &mut validation } else { &mut training };
                into.extend(
                    cut(file, &record, context).into_iter().map(|words| Sequence { file: number, words }),
                );
            })?;
            by_file.push(training);
        }
        if validation.is_empty() && !is_split {
            validation = hold_out(&mut by_file);
        }
        let training = by_file.concat();
        if (validation.is_empty() && !is_split) || (training.is_empty() && purpose == Purpose::Training) {
            let reason = format!(
                "the dataset is too small: at least one sample for training and one for validation must have a token \
                 to learn within the context length of {context}"
            );
            return Err(DataError::Other(reason.into()));
        }
        let [training, validation] =
            [training, validation].map(|sequences| Rows::pack(sequences, context + 1));
        Ok(Packed { files, training, validation })
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().map(|file| file.path.as_path())
    }

    pub(super) fn release(&self) {
        self.files.iter().for_each(TokenFile::release);
    }

    /// Writes the sequences of a row, and pads the rest.
    pub(super) fn fill(&self, row: &[Sequence], mut into: &mut [u32]) {
        for Sequence { file, words } in row {
            let (tokens, rest) = into.split_at_mut(words.len());
            tokens
                .iter_mut()
                .zip(self.files[*file].words(words.clone()))
                .for_each(|(into, word)| *into = word);
            tokens[0] |= FIRST;
            into = rest;
        }
        into.fill(PADDING);
    }
}

/// The sequences of a record. Those of a document overlap by one token, so that each token is predicted once.
fn cut(file: &TokenFile, record: &Record, context: usize) -> Vec<Range<usize>> {
    let Range { start, end } = record.words;
    if record.is_document {
        return (start..end - 1).step_by(context).map(|from| from..end.min(from + context + 1)).collect();
    }
    let length = kept(file.words(start..end).map(is_learned), context);
    (length > 0).then_some(start..start + length).into_iter().collect()
}

/// Removes the last tenth of each file's sequences, or the very last one if every file has just one.
fn hold_out(by_file: &mut [Vec<Sequence>]) -> Vec<Sequence> {
    let mut held_out = Vec::new();
    for sequences in by_file.iter_mut().filter(|sequences| sequences.len() > 1) {
        held_out.extend(sequences.split_off(sequences.len() - sequences.len().div_ceil(10)));
    }
    if held_out.is_empty() {
        held_out.extend(by_file.iter_mut().rev().find_map(Vec::pop));
    }
    held_out
}
