//! Data ingestion for Driftless: reads tables and text datasets in the formats that people have them in.
//!
//! A [`Sheet`] streams the rows of a CSV, spreadsheet, Parquet or LIBSVM file. [`describe`] infers a
//! [`Schema`](driftless_protocol::agreed::manifest::Schema) from the files of a session's creator. [`read`] then encodes any
//! site's files with that schema, so that a value means the same everywhere. [`texts`] converts text datasets to plain
//! UTF-8, and [`onnx()`] exports a model together with its preprocessing.
//!
//! # Example
//!
//! ```
//! use driftless_tables::{SchemaOptions, describe, read};
//!
//! let folder = tempfile::tempdir()?;
//! let files = [folder.path().join("patients.csv")];
//! std::fs::write(&files[0], "age;weight;outcome\n61;80,5;ill\n34;62,0;well\n70;91,2;ill\n45;70,4;well\n")?;
//!
//! let schema = describe(&files, &SchemaOptions::default())?.schema;
//! assert_eq!(schema.label.name, "outcome");
//! let table = read(&files, &schema)?;
//! assert_eq!(table.labels, [0, 1, 0, 1]);
//! assert_eq!(table.features.len(), 4 * 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | Module | Job |
//! |---|---|
//! | `sheet`, `header` | a file's columns and rows, and its header |
//! | `content`, `lines` | detection of format, compression and encoding |
//! | `limits` | bounds on line lengths and decompressed sizes |
//! | `delimited`, `sparse`, `workbook`, `columnar` | CSV, LIBSVM, spreadsheets and Parquet |
//! | `cell`, `number`, `date`, `spelling`, `marks` | parsing of cells, and each column's number and date conventions |
//! | `datasets` | the files, records and formats of a language model's dataset |
//! | `preparation` | what a session stores of such a dataset: plain text, token files or shards |
//! | `survey`, `describe` | column statistics and schema inference |
//! | `disclosure` | the values that the statistics of a private column may depend on |
//! | `bins`, `summary` | the bins of numeric columns, and the schema of several sites |
//! | `matching`, `categories`, `encode` | matching a file to a schema, and encoding its rows |
//! | `reading` | the differences between the rules of sessions, and a site's own names and values |
//! | `profile` | what a site is told about its table |
//! | `split` | training and validation rows |

mod bins;
mod categories;
mod cell;
mod columnar;
mod content;
#[doc(hidden)]
pub mod datasets;
mod date;
mod delimited;
mod describe;
mod disclosure;
mod encode;
mod error;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzz;
mod header;
mod limits;
mod lines;
mod marks;
mod matching;
mod number;
mod onnx;
#[doc(hidden)]
pub mod preparation;
mod profile;
mod reading;
mod sheet;
mod sparse;
mod spelling;
mod split;
mod summary;
mod survey;
#[cfg(test)]
mod tests;
pub mod texts;
mod workbook;

pub use cell::Cell;
pub use content::is_idx;
pub use describe::{Described, LeftOut, Scaling, Wishes, describe};
pub use encode::{Encoded, Encoder, LIMIT, read};
pub use error::{CellError, Place, TableError};
pub use onnx::{Layer, onnx};
pub use sheet::{Sheet, TakeRow};

#[doc(hidden)]
pub use {
    bins::{add_bins, quantiles},
    content::looks_like_table,
    describe::{Choices, describe_as},
    disclosure::MIN_RECORDS,
    encode::read_as,
    onnx::{onnx_as, onnx_with, output_name},
    profile::{Profile, column_values},
    reading::{Dialect, Reading},
    spelling::key as name_key,
    split::{Repeats, Split, split},
    summary::{Summary, merge},
};

/// The options of schema inference. This is another name for [`Wishes`].
pub type SchemaOptions = Wishes;
