//! How the Driftless programs write their output. This crate is internal to them and has no stable API.
//!
//! Every file that a command writes for its user goes through [`OutputFile`] or [`OutputFolder`]. Both refuse to replace one of
//! the command's [`Inputs`], and both leave the previous content in place if the command fails. A file that the user names
//! is replaced unless it is a part of a model. In a folder, only what Driftless has written is.
//!
//! ```
//! use driftless_output::{Inputs, OutputFile};
//!
//! let folder = tempfile::tempdir()?;
//! let table = folder.path().join("patients.csv");
//! std::fs::write(&table, "age\n61\n")?;
//! let inputs = Inputs::new([&table]);
//! assert!(OutputFile::new(&table, &inputs).is_err());
//! OutputFile::new(&folder.path().join("report.txt"), &inputs)?.write(b"1 row\n")?;
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! Text that others chose goes through [`printable`] on its way to a terminal, and through [`without_formula`] into a CSV file.
//! HTML is built with [`Page`], which escapes it.

#![doc(hidden)]

mod destination;
mod file;
mod folder;
mod inputs;
mod model;
mod page;
mod panics;
#[cfg(all(test, unix))]
mod tests;
mod text;

pub use destination::Destination;
pub use file::{OutputFile, Stream};
pub use folder::OutputFolder;
pub use inputs::Inputs;
pub use model::{ModelFolder, is_model_file};
pub use page::{Cell, Page};
pub use panics::caught;
pub use text::{printable, significant, table, without_formula};
