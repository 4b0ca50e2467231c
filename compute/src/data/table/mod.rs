//! The simple reader for numeric tables without a schema: CSV, LIBSVM and IDX files, optionally compressed with gzip.
//! Tables with a schema are read by `driftless-datasets`.
//!
//! The format is detected from the content, and several files form one table in the given order. By default the rows
//! are shuffled once with a constant seed, and the first floor(4 n / 5) are the training set. Runs with different
//! seeds are therefore validated on the same rows.

mod content;
mod csv;
mod error;
mod idx;
mod libsvm;
mod line;
mod parts;

pub use error::{IdxError, LineError, TableError};

use super::DataError;
use super::order::Epoch;
use crate::engine::Batch;
use crate::model::RowShape;
use crate::rng;
use content::Content;
use parts::Parts;
use rand_chacha::rand_core::Rng;
use std::borrow::Cow;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The most features that a table holds, all rows together: 1 GiB of f32.
const MAX_VALUES: usize = 1 << 28;
/// The most features of a row, as in a model's shape.
const MAX_INPUTS: usize = 1 << 20;
/// Labels are below this number, as in a model's shape.
const MAX_CLASSES: i32 = 1 << 16;

/// The seed of every table's train-validation split. The split affects accuracy more than the methods being compared:
/// nine splits of the digits gave 0.958 to 0.976 with averaged peers. This one is as hard as that of the reference
/// that `driftless-sim table digits` is compared with.
const SHUFFLE_SEED: [u8; 32] = *b"driftless: the rows of a table 5";

/// How a table is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableOptions {
    /// The number of features, if the model fixes it. LIBSVM files omit zeros, so their largest index may be lower.
    /// Without it, the largest index of all rows is used.
    pub inputs: Option<usize>,
    /// How features are scaled.
    pub scaling: Scaling,
    /// How rows are split into training and validation sets.
    pub split: Split,
}

/// How features are scaled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scaling {
    /// IDX features are divided by 255, and CSV features by the largest absolute value in the training rows. Each
    /// LIBSVM feature is divided by its own largest absolute value, because their units may differ widely.
    #[default]
    ByFormat,
    /// Features are not scaled.
    Raw,
}

/// How rows are split into training and validation sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Split {
    /// Four fifths of the shuffled rows are for training, in an order that each epoch permutes anew, one for validation.
    #[default]
    Shuffled,
    /// All rows are for training, in the files' order: position i is row i modulo their number. The same rows are for
    /// validation.
    Whole,
}

impl Split {
    /// The fewest rows that it can split.
    fn fewest(self) -> usize {
        if self == Split::Shuffled { 2 } else { 1 }
    }

    /// The number of training rows among `count`.
    fn training(self, count: usize) -> usize {
        if self == Split::Shuffled { count * 4 / 5 } else { count }
    }
}

/// Returns these paths plus the label files that are found next to IDX image files. A caller that copies the dataset
/// needs both.
#[must_use]
pub fn with_labels(paths: &[PathBuf]) -> Vec<PathBuf> {
    let axes = |path: &Path| Content::open(path).ok().and_then(|content| idx::axes(&content));
    let mut all = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        all.push(path.clone());
        if let Ok(labels) = idx::labels_beside(path)
            && axes(path).is_some_and(|axes| axes > 1)
            && paths.get(index + 1).is_none_or(|next| axes(next) != Some(1))
        {
            all.push(labels);
        }
    }
    all
}

/// Turns a row's stored values into a model's inputs, which may be many more.
pub trait Expand: std::fmt::Debug + Send + Sync {
    /// Appends the inputs of one row.
    fn expand(&self, values: &[f32], into: &mut Vec<f32>);
}

/// Some rows of a table, as a model takes them.
#[derive(Debug)]
pub struct Rows<'a> {
    /// (rows, inputs)
    pub features: Cow<'a, [f32]>,
    /// One for each row.
    pub labels: &'a [u32],
}

impl Rows<'_> {
    /// The same as a batch.
    #[must_use]
    pub fn batch(&self) -> Batch<'_> {
        Batch::Rows { features: &self.features, labels: self.labels }
    }
}

/// Rows of features, each with a label.
#[derive(Debug)]
pub struct Table {
    /// Equally many for each row: those for training first. Without an expansion they are the inputs.
    features: Vec<f32>,
    expansion: Option<Box<dyn Expand>>,
    labels: Vec<u32>,
    shape: RowShape,
    /// Rows for training.
    training: usize,
    /// The rows of an epoch with oversampling. If it is empty, each row occurs once.
    repeated: Vec<u32>,
    /// Where each record ends. If it is empty, each row is a record.
    record_ends: Vec<u32>,
    files: Vec<(PathBuf, u64)>,
    split: Split,
    seed: [u8; 32],
}

impl Table {
    /// Reads files in the given order. `seed` determines the order of the samples. IDX labels may follow their images
    /// in the list, or are found next to them: `train-labels-idx1-ubyte` for `train-images-idx3-ubyte`, with or
    /// without `.gz`.
    ///
    /// # Errors
    /// Fails if there are no files, or one is missing, empty, damaged, too large or unlike the others. The error names
    /// the file and line.
    pub fn open(paths: &[PathBuf], options: TableOptions, seed: [u8; 32]) -> Result<Table, DataError> {
        let mut parts = Parts::default();
        let mut paths = paths.iter().peekable();
        while let Some(path) = paths.next() {
            if parts.read(path, paths.peek().copied())? {
                paths.next();
            }
        }
        Table::new(parts, options, seed)
    }

    /// A CSV or LIBSVM file that is part of the binary.
    ///
    /// # Errors
    /// As [`Table::open`].
    pub fn embedded(bytes: &'static [u8], options: TableOptions, seed: [u8; 32]) -> Result<Table, DataError> {
        let mut parts = Parts::default();
        parts.add_embedded(bytes)?;
        Table::new(parts, options, seed)
    }

    /// Makes a table from encoded features (rows, inputs) and one label per row: a class, or the bits of an f32
    /// target.
    ///
    /// # Errors
    /// Fails if there are too few rows.
    ///
    /// # Panics
    /// If `features` and `labels` have different numbers of rows.
    pub fn of_rows(
        mut features: Vec<f32>,
        mut labels: Vec<u32>,
        shape: RowShape,
        split: Split,
        seed: [u8; 32],
    ) -> Result<Table, TableError> {
        assert_eq!(
            features.len(),
            labels.len() * shape.inputs,
            "every row must have the same number of features"
        );
        let (found, needed) = (labels.len(), split.fewest());
        if found < needed {
            return Err(TableError::TooFewRows { found, needed });
        }
        if split == Split::Shuffled {
            (features, labels) = permuted(&features, &labels, shape.inputs, &shuffled(found));
        }
        let (training, repeated, record_ends) = (split.training(found), Vec::new(), Vec::new());
        Ok(Table {
            features,
            expansion: None,
            labels,
            shape,
            training,
            repeated,
            record_ends,
            files: Vec::new(),
            split,
            seed,
        })
    }

    /// Makes a table from stored values that are split already. The rows form records that end at `record_ends`. The first `training`
    /// rows are for training, and the others for validation.
    ///
    /// # Panics
    /// If either side has no rows.
    #[must_use]
    pub fn of_records(
        (features, expansion): (Vec<f32>, Box<dyn Expand>),
        labels: Vec<u32>,
        (record_ends, training): (Vec<u32>, usize),
        shape: RowShape,
        seed: [u8; 32],
    ) -> Table {
        assert!((1..labels.len()).contains(&training));
        Table {
            features,
            expansion: Some(expansion),
            labels,
            shape,
            training,
            repeated: Vec::new(),
            record_ends,
            files: Vec::new(),
            split: Split::Shuffled,
            seed,
        }
    }

    /// The number of records among the training rows. A record is a row, or all rows of one subject.
    #[must_use]
    pub fn records(&self) -> usize {
        self.record_of(self.training)
    }

    /// The number of records among the first `rows` of the validation rows.
    #[must_use]
    pub fn validation_records(&self, rows: usize) -> usize {
        rows.checked_sub(1).map_or(0, |last| self.record_of(self.training + last) + 1 - self.records())
    }

    /// The rows of a record.
    ///
    /// # Panics
    /// If there is no such record.
    #[must_use]
    pub fn record(&self, index: usize) -> Range<usize> {
        let end = |records: usize| match records.checked_sub(1) {
            Some(last) if !self.record_ends.is_empty() => self.record_ends[last] as usize,
            _ => records,
        };
        end(index)..end(index + 1)
    }

    /// Oversamples the rows of rare classes, up to twenty times per epoch, until all classes are about equally
    /// frequent.
    #[must_use]
    pub fn balanced(mut self) -> Table {
        const MOST: usize = 20;
        if self.shape.is_of_values() {
            return self;
        }
        let mut counts = vec![0; self.shape.classes];
        self.labels[..self.training].iter().for_each(|label| counts[*label as usize] += 1);
        let largest = counts.iter().copied().max().unwrap_or(0);
        let times = |row: &u32| {
            let count = counts[self.labels[*row as usize] as usize];
            ((largest + count / 2) / count.max(1)).clamp(1, MOST)
        };
        let rows = 0..self.training as u32;
        self.repeated = rows.flat_map(|row| std::iter::repeat_n(row, times(&row))).collect();
        self
    }

    /// Rows for training, each once.
    #[must_use]
    pub fn training_rows(&self) -> u64 {
        self.training as u64
    }

    /// The files that [`Table::open`] has read, except those of IDX labels, with their numbers of rows.
    #[must_use]
    pub fn rows_by_file(&self) -> &[(PathBuf, u64)] {
        &self.files
    }

    /// For each row in storage order, its index among the rows that the table was made from.
    #[must_use]
    pub fn source_rows(&self) -> Vec<usize> {
        match self.split {
            Split::Shuffled if self.record_ends.is_empty() => shuffled(self.labels.len()),
            _ => (0..self.labels.len()).collect(),
        }
    }

    fn new(parts: Parts, options: TableOptions, seed: [u8; 32]) -> Result<Table, DataError> {
        let files = parts.files();
        let mut rows = parts.assemble(options.inputs, options.split.fewest())?;
        let count = rows.labels.len();
        let training = options.split.training(count);
        if options.split == Split::Shuffled {
            (rows.features, rows.labels) =
                permuted(&rows.features, &rows.labels, rows.inputs, &shuffled(count));
        }
        if options.scaling == Scaling::ByFormat {
            rows.scale(training);
        }
        let classes = rows.labels.iter().max().map_or(0, |label| *label as usize + 1).max(2);
        let shape = RowShape { inputs: rows.inputs, classes };
        Ok(Table {
            features: rows.features,
            expansion: None,
            labels: rows.labels,
            shape,
            training,
            repeated: Vec::new(),
            record_ends: Vec::new(),
            files,
            split: options.split,
            seed,
        })
    }

    /// Training samples of an epoch, at least 1.
    #[must_use]
    pub fn samples(&self) -> u64 {
        if self.repeated.is_empty() { self.training as u64 } else { self.repeated.len() as u64 }
    }

    /// Rows for validation, at least 1.
    #[must_use]
    pub fn validation_rows(&self) -> u64 {
        self.validation().len() as u64
    }

    /// Features of a row, and the number that labels are below.
    #[must_use]
    pub fn shape(&self) -> RowShape {
        self.shape
    }

    /// Returns rows in storage order, where the training rows come first.
    ///
    /// # Panics
    /// If the range is out of bounds.
    #[must_use]
    pub fn rows(&self, rows: Range<usize>) -> Rows<'_> {
        let mut features = Cow::Borrowed(self.stored(rows.clone()));
        if self.expansion.is_some() {
            let mut inputs = Vec::with_capacity(rows.len() * self.shape.inputs);
            rows.clone().for_each(|row| self.append(row, &mut inputs));
            features = Cow::Owned(inputs);
        }
        Rows { features, labels: &self.labels[rows] }
    }

    /// The labels of all rows, in storage order.
    #[must_use]
    pub fn labels(&self) -> &[u32] {
        &self.labels
    }

    fn stored(&self, rows: Range<usize>) -> &[f32] {
        let width = self.features.len() / self.labels.len();
        &self.features[rows.start * width..rows.end * width]
    }

    fn validation(&self) -> Range<usize> {
        match self.split {
            Split::Shuffled => self.training..self.labels.len(),
            Split::Whole => 0..self.labels.len(),
        }
    }

    /// The training row at a position, counted through all epochs.
    pub(super) fn training_row(&self, position: u64) -> usize {
        let (epoch, place) = (position / self.samples(), position % self.samples());
        let place = match self.split {
            Split::Whole => place as usize,
            Split::Shuffled => Epoch::new(self.seed, epoch, self.samples(), 1).sample(place) as usize,
        };
        self.repeated.get(place).map_or(place, |row| *row as usize)
    }

    /// The record that a row belongs to.
    pub(super) fn record_of(&self, row: usize) -> usize {
        if self.record_ends.is_empty() {
            row
        } else {
            self.record_ends.partition_point(|end| *end as usize <= row)
        }
    }

    /// The validation row number `index`, which is below [`Table::validation_rows`].
    pub(super) fn validation_row(&self, index: u64) -> usize {
        self.validation().start + index as usize
    }

    /// Appends the inputs of a row.
    pub(super) fn append(&self, row: usize, into: &mut Vec<f32>) {
        match &self.expansion {
            Some(expansion) => expansion.expand(self.stored(row..row + 1), into),
            None => into.extend_from_slice(self.stored(row..row + 1)),
        }
    }
}

/// Row `order[i]` at place i.
fn permuted(features: &[f32], labels: &[u32], inputs: usize, order: &[usize]) -> (Vec<f32>, Vec<u32>) {
    let row = |from: &usize| &features[from * inputs..(from + 1) * inputs];
    let mut all = Vec::with_capacity(features.len());
    order.iter().for_each(|from| all.extend_from_slice(row(from)));
    (all, order.iter().map(|from| labels[*from]).collect())
}

/// A Fisher-Yates shuffle of `count` rows: the row at each position.
fn shuffled(count: usize) -> Vec<usize> {
    let mut random = rng::stream(SHUFFLE_SEED, 0);
    let mut order: Vec<usize> = (0..count).collect();
    for last in (1..count).rev() {
        order.swap(last, (random.next_u64() % (last as u64 + 1)) as usize);
    }
    order
}
