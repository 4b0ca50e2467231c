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
//! use driftless_datasets::{Reading, SchemaOptions, describe, read};
//!
//! let folder = tempfile::tempdir()?;
//! let files = [folder.path().join("patients.csv")];
//! std::fs::write(&files[0], "age;weight;outcome\n61;80,5;ill\n34;62,0;well\n70;91,2;ill\n45;70,4;well\n")?;
//!
//! let schema = describe(&files, &SchemaOptions::default(), &Reading::default())?.0.schema;
//! assert_eq!(schema.label.name, "outcome");
//! let table = read(&files, &schema, &Reading::default())?;
//! assert_eq!(table.labels, [0, 1, 0, 1]);
//! assert_eq!(table.features(0..4).len(), 4 * 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | Module | Job |
//! |---|---|
//! | `sheet`, `header` | a file's columns and rows, and its header |
//! | `content`, `decoding`, `lines` | detection of format and compression, and decoding of text |
//! | `repeating_forms` | the rows of REDCap's repeating forms |
//! | `limits` | bounds on line lengths and decompressed sizes |
//! | `delimited`, `sparse`, `workbook`, `columnar` | CSV, LIBSVM, spreadsheets and Parquet |
//! | `cell`, `number`, `date`, `spelling`, `marks` | parsing of cells, and each column's number and date conventions |
//! | `datasets` | the files, records and formats of a language model's dataset |
//! | `preparation` | what a session stores of such a dataset: plain text, token files or shards |
//! | `survey`, `moments`, `describe` | column statistics and schema inference |
//! | `disclosure` | the values that the statistics of a private column may depend on |
//! | `bins`, `summary` | the bins of numeric columns, and the schema of several sites |
//! | `cohort` | the description of all sites' rows, from their summaries |
//! | `matching`, `categories`, `encode`, `inputs` | matching a file to a schema, and encoding its rows |
//! | `reading` | the differences between the rules of sessions, and a site's own names and values |
//! | `profile`, `mismatch`, `missing_codes` | what a site is told about its table, and what is refused |
//! | `split` | training and validation rows |

mod bins;
mod categories;
mod cell;
mod cohort;
mod columnar;
mod content;
pub mod datasets;
mod date;
mod decoding;
mod delimited;
mod describe;
mod disclosure;
mod encode;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod header;
mod inputs;
mod limits;
mod lines;
mod marks;
mod matching;
mod mismatch;
mod missing_codes;
mod moments;
mod number;
mod onnx;
pub mod preparation;
mod profile;
mod reading;
mod repeating_forms;
mod shared_table;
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

pub use bins::add_bins_at;
pub use cell::Cell;
pub use cohort::{Cohort, CohortTable, Stratum};
pub use content::{is_idx, looks_like_table};
pub use decoding::TextEncoding;
pub use describe::{Described, LeftOut, Scaling, SchemaOptions, describe};
pub use disclosure::{MIN_RECORDS, Records};
pub use encode::{Encoded, Encoder, read};
pub use error::{CellError, Place, TableError};
pub use inputs::{LIMIT, input_limit};
pub use onnx::{Layer, onnx, output_name};
pub use profile::{Profile, column_values};
pub use reading::{Dialect, Reading};
pub use shared_table::write_shared;
pub use sheet::{Sheet, TakeRow};
pub use spelling::key as name_key;
pub use split::{Repeats, split};
pub use summary::{Summary, merge};
