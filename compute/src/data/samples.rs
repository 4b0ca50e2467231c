//! One interface to text and tabular datasets, which gathers samples by position into batches.

use super::{Corpus, DataError, Table, TableOptions};
use crate::engine::Batch;
use crate::model::{RowShape, Shape, TextShape};
use crate::{AUSTRALIAN, DIGITS, TINY_SHAKESPEARE};
use std::path::PathBuf;
use thiserror::Error;

/// Training and validation samples of either kind.
#[derive(Debug)]
pub enum Data {
    /// Texts, for a language model.
    Texts(Corpus),
    /// Rows of a table, for every other model.
    Rows(Table),
}

impl From<Corpus> for Data {
    fn from(corpus: Corpus) -> Data {
        Data::Texts(corpus)
    }
}

impl From<Table> for Data {
    fn from(table: Table) -> Data {
        Data::Rows(table)
    }
}

/// Why data does not fit a model.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// A tabular model was given text, or a language model a table.
    #[error(
        "a {model} model cannot train on {data}: language models need text, and other models need a table"
    )]
    Kind {
        /// The model's kind.
        model: &'static str,
        /// The kind of dataset.
        data: &'static str,
    },
    /// The dataset's context length or vocabulary differs from the model's.
    #[error(
        "the dataset has a context length of {corpus_context} and a vocabulary of {corpus_vocabulary}, \
             but the model has {context} and {vocabulary}"
    )]
    Texts {
        /// Predicted tokens of a sample.
        corpus_context: usize,
        /// The corpus' vocabulary.
        corpus_vocabulary: usize,
        /// The model's context.
        context: usize,
        /// The model's vocabulary.
        vocabulary: usize,
    },
    /// The rows have more or fewer features than the model.
    #[error("the rows have {found} features, but the model takes {inputs}")]
    Inputs {
        /// Features of a row.
        found: usize,
        /// The model's inputs.
        inputs: usize,
    },
    /// The labels are regression targets and the model is a classifier, or the reverse.
    #[error("the table and the model disagree on whether the task is classification or regression")]
    Values,
    /// The rows have labels that the model does not know.
    #[error("the labels range from 0 to {largest}, but the model has {classes} classes: number them from 0 to {}", classes - 1)]
    Labels {
        /// The largest label.
        largest: usize,
        /// The model's classes.
        classes: usize,
    },
}

/// A reusable buffer of samples in the form that an engine takes.
#[derive(Debug)]
pub(crate) enum Gathered {
    Tokens(Vec<u32>),
    Rows { features: Vec<f32>, labels: Vec<u32> },
}

impl Gathered {
    /// The samples as a batch.
    pub(crate) fn batch(&self) -> Batch<'_> {
        match self {
            Gathered::Tokens(tokens) => Batch::Tokens(tokens),
            Gathered::Rows { features, labels } => Batch::Rows { features, labels },
        }
    }
}

/// A dataset that is bundled with this crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Example {
    /// Its name.
    pub name: &'static str,
    /// Its content.
    pub bytes: &'static [u8],
}

impl Example {
    /// The bundled dataset for this shape, if there is one: a text for byte-level models, digits of 64 pixels in 10
    /// classes, or 690 credit applications with 14 features.
    #[must_use]
    pub fn of(shape: &Shape) -> Option<Example> {
        match (shape.text(), shape.rows()) {
            (Some(_), _) => Some(Example { name: "tinyshakespeare.txt", bytes: TINY_SHAKESPEARE }),
            (_, Some(RowShape { inputs: 64, classes: 10 })) => {
                Some(Example { name: "digits.csv", bytes: DIGITS })
            }
            (_, Some(RowShape { inputs: 14, classes: 2 })) => {
                Some(Example { name: "australian", bytes: AUSTRALIAN })
            }
            _ => None,
        }
    }
}

impl Data {
    /// Opens files for a model of this shape: as byte-level texts, or as tables.
    ///
    /// # Errors
    /// Fails if a file cannot be read or is invalid.
    pub fn open(paths: &[PathBuf], shape: &Shape, seed: [u8; 32]) -> Result<Data, DataError> {
        match shape.text() {
            Some(text) => Ok(Corpus::open(paths, text.context, seed)?.into()),
            None => Ok(Table::open(paths, table_options(shape), seed)?.into()),
        }
    }

    /// Like [`Data::open`], for a dataset that is embedded in the program.
    ///
    /// # Errors
    /// Fails if the dataset is invalid.
    pub fn embedded(bytes: &'static [u8], shape: &Shape, seed: [u8; 32]) -> Result<Data, DataError> {
        match shape.text() {
            Some(text) => Ok(Corpus::embedded(bytes, text.context, seed)?.into()),
            None => Ok(Table::embedded(bytes, table_options(shape), seed)?.into()),
        }
    }

    /// Training samples of an epoch, at least 1.
    #[must_use]
    pub fn samples(&self) -> u64 {
        match self {
            Data::Texts(corpus) => corpus.samples(),
            Data::Rows(table) => table.samples(),
        }
    }

    /// Validation samples: windows of texts, or rows. There is at least one, unless a session was created without any.
    #[must_use]
    pub fn validation_samples(&self) -> u64 {
        match self {
            Data::Texts(corpus) => corpus.validation_windows(),
            Data::Rows(table) => table.validation_rows(),
        }
    }

    /// The numbers of the row, or of the sample of a text, at a position of the training order, and of its record.
    #[must_use]
    pub fn row_at(&self, position: u64) -> [u64; 2] {
        match self {
            Data::Texts(corpus) => [corpus.sample_at(position); 2],
            Data::Rows(table) => {
                let row = table.training_row(position);
                [row as u64, table.record_of(row) as u64]
            }
        }
    }

    /// Whether a model of this shape can train on it.
    ///
    /// # Errors
    /// [`Mismatch`] says what does not fit.
    pub fn check(&self, shape: &Shape) -> Result<(), Mismatch> {
        match (self, shape.text(), shape.rows()) {
            (Data::Texts(corpus), Some(TextShape { context, vocabulary }), _) => {
                let (corpus_context, corpus_vocabulary) = (corpus.context(), corpus.vocabulary());
                if corpus_context == context && corpus_vocabulary <= vocabulary {
                    return Ok(());
                }
                Err(Mismatch::Texts { corpus_context, corpus_vocabulary, context, vocabulary })
            }
            (Data::Rows(table), _, Some(rows)) => {
                let found = table.shape();
                if found.inputs != rows.inputs {
                    return Err(Mismatch::Inputs { found: found.inputs, inputs: rows.inputs });
                }
                if found.is_of_values() != rows.is_of_values() {
                    return Err(Mismatch::Values);
                }
                if found.classes > rows.classes {
                    return Err(Mismatch::Labels { largest: found.classes - 1, classes: rows.classes });
                }
                Ok(())
            }
            (Data::Texts(_), ..) => Err(Mismatch::Kind { model: shape.name(), data: "texts" }),
            (Data::Rows(_), ..) => Err(Mismatch::Kind { model: shape.name(), data: "rows" }),
        }
    }

    /// An empty buffer for this dataset's samples.
    pub(crate) fn sample_buffer(&self) -> Gathered {
        match self {
            Data::Texts(_) => Gathered::Tokens(Vec::new()),
            Data::Rows(_) => Gathered::Rows { features: Vec::new(), labels: Vec::new() },
        }
    }

    /// Gathers the training samples at `positions`, counted across all epochs. `into` must come from [`Data::sample_buffer`].
    pub(crate) fn gather(&self, positions: &[u64], into: &mut Gathered) {
        self.fill(positions.iter().copied(), into, Corpus::fill, Table::training_row);
    }

    /// Gathers the validation samples at `places`. `into` must come from [`Data::sample_buffer`].
    pub(crate) fn gather_validation(&self, places: impl Iterator<Item = u64>, into: &mut Gathered) {
        self.fill(places, into, Corpus::fill_validation, Table::validation_row);
    }

    fn fill(
        &self,
        places: impl Iterator<Item = u64>,
        into: &mut Gathered,
        window: impl Fn(&Corpus, u64, &mut [u32]),
        row: impl Fn(&Table, u64) -> usize,
    ) {
        match (self, into) {
            (Data::Texts(corpus), Gathered::Tokens(tokens)) => {
                tokens.clear();
                for place in places {
                    let start = tokens.len();
                    tokens.resize(start + corpus.context() + 1, 0);
                    window(corpus, place, &mut tokens[start..]);
                }
            }
            (Data::Rows(table), Gathered::Rows { features, labels }) => {
                features.clear();
                labels.clear();
                for place in places {
                    let row = row(table, place);
                    table.append(row, features);
                    labels.push(table.labels()[row]);
                }
            }
            // Callers never pass a buffer of another kind of dataset.
            _ => {}
        }
    }
}

/// The options with which sessions read tables.
fn table_options(shape: &Shape) -> TableOptions {
    TableOptions { inputs: shape.rows().map(|rows| rows.inputs), ..TableOptions::default() }
}
