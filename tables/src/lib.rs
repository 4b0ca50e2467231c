//! Tables as people save them, as numbers that mean the same in every house of a session.
//!
//! A [`Sheet`] is a file's rows, whatever its format, encoding, separator and header. [`describe`] draws a
//! [`Schema`](driftless_protocol::agreed::manifest::Schema) from a founder's files; [`read`] turns any house's files into a model's
//! inputs by it, or names file, line and column of what does not fit.
//!
//! | file | idea |
//! |---|---|
//! | `sheet`, `header` | a file's columns and rows; which row names them |
//! | `content`, `lines` | what a file is, and how its text is encoded |
//! | `limits` | bounds on lines and on decompressed sizes |
//! | `delimited`, `sparse`, `workbook`, `columnar` | CSV and its kin, LIBSVM, workbooks, Parquet |
//! | `cell`, `number`, `date`, `spelling` | what stands in a cell, however it is written |
//! | `marks` | how a column writes its numbers and dates |
//! | `survey`, `describe` | what stands in each column, and what becomes of it |
//! | `matching`, `encode` | a schema's columns in a file; rows as numbers |
//! | `texts` | what is read where no table is wanted |
//! | `onnx` | a model that takes columns as they stand in a file |

mod cell;
mod columnar;
mod content;
mod date;
mod delimited;
mod describe;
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
mod objects;
mod onnx;
mod sheet;
mod sparse;
mod spelling;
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

/// The options of schema inference. This is another name for [`Wishes`].
pub type SchemaOptions = Wishes;
