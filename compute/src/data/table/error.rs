//! Errors in numeric tables.

use std::io;
use thiserror::Error;

/// Why a file is not a valid table. The caller adds the file's name.
#[derive(Debug, Error)]
pub enum TableError {
    /// A line cannot be read.
    #[error("line {line}: {error}")]
    Line {
        /// Its number, from 1.
        line: u64,
        /// The cause.
        #[source]
        error: LineError,
    },
    /// The content is of no known format.
    #[error(
        "unknown format: convert the file to numeric CSV with the label last, LIBSVM (label index:value \
             ...) or IDX"
    )]
    Unknown,
    /// There is no row, or only one where some are for validation.
    #[error("the table has {found} rows, but at least {needed} are needed")]
    TooFewRows {
        /// Rows found.
        found: usize,
        /// Rows needed.
        needed: usize,
    },
    /// The table has too many values.
    #[error("more than {maximum} values, zeros included: use fewer rows or features")]
    TooLarge {
        /// The limit.
        maximum: usize,
    },
    /// The decompressed file is too large.
    #[error("more than {maximum} bytes once decompressed: use fewer rows or features")]
    TooLong {
        /// The limit in bytes.
        maximum: u64,
    },
    /// The number of features differs from the model's, or from that of the previous file.
    #[error(
        "the rows have {found} features, but {expected} are needed: choose a model with {found} inputs, \
             or other files"
    )]
    Inputs {
        /// Features of this file's rows, or the largest index.
        found: usize,
        /// Features needed.
        expected: usize,
    },
    /// The files of one table are of several formats.
    #[error("its format differs from that of the previous file: use one format for all files")]
    Mixed,
    /// A label is not a valid class.
    #[error(
        "invalid label {0}: labels must be 0, 1, 2, ... below 65536, or only -1 and 1; number the classes \
         from 0"
    )]
    Label(i32),
    /// An IDX file is damaged, or its counterpart is missing.
    #[error(transparent)]
    Idx(#[from] IdxError),
    /// A compressed file is damaged.
    #[error("cannot decompress the file, which is damaged or truncated: {0}")]
    Gzip(#[source] io::Error),
}

/// Why a line of a CSV or LIBSVM file cannot be read. `text` is the start of the offending field.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum LineError {
    /// A CSV line has more or fewer fields than the first.
    #[error("the line has {found} fields, but the first line has {expected}")]
    Fields {
        /// The number of fields in this line.
        found: usize,
        /// The number of fields in the first line.
        expected: usize,
    },
    /// A CSV line is a single field.
    #[error(
        "the line has a single field, but needs at least one feature and then the label, separated by commas"
    )]
    SingleField,
    /// The line has too many features.
    #[error("more than {maximum} features")]
    Features {
        /// The limit.
        maximum: usize,
    },
    /// A feature is not a finite number.
    #[error("\"{text}\" is not a finite number")]
    Number {
        /// The field's text.
        text: String,
    },
    /// A label is not an integer.
    #[error("the label \"{text}\" is not an integer from -1 to 65535")]
    Label {
        /// The field's text.
        text: String,
    },
    /// A LIBSVM entry is not `index:value`.
    #[error("\"{text}\" is not index:value")]
    Entry {
        /// The entry's text.
        text: String,
    },
    /// A LIBSVM index is zero, too large, or not above the one before it.
    #[error("invalid index {index}: indices must ascend from 1 to at most {maximum}")]
    Index {
        /// The index.
        index: u64,
        /// The largest accepted.
        maximum: usize,
    },
}

/// What can be wrong with an IDX file.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum IdxError {
    /// The file ends in its header.
    #[error("the IDX header is truncated")]
    Header,
    /// The values are not bytes.
    #[error("the IDX data type {0:#04x} is not supported; only bytes (0x08) are")]
    Type(u8),
    /// The dimensions are empty or too large.
    #[error("the IDX dimensions {0:?} are empty or too large")]
    Sizes(Vec<u32>),
    /// The file is shorter or longer than its sizes say.
    #[error("the file has {found} bytes, but its header says {expected}: it is damaged or truncated")]
    Length {
        /// Bytes that follow from the header.
        expected: u64,
        /// Bytes of the file.
        found: u64,
    },
    /// The images' labels were not found.
    #[error(
        "images without labels: list the label file after this one, or put it in the same folder as \
         \"{expected}\""
    )]
    NoLabels {
        /// The name looked for.
        expected: String,
    },
    /// Labels without images.
    #[error("labels without images: list the image file before this one")]
    NoImages,
    /// The label file holds something else.
    #[error("not an IDX file of labels")]
    NotLabels,
    /// There are more or fewer labels than images.
    #[error("{labels} labels for {images} images")]
    Count {
        /// Labels.
        labels: usize,
        /// Images.
        images: usize,
    },
}
