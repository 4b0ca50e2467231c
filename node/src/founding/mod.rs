//! Builds a manifest from a creator's files and options: presets, text datasets and tables.

pub(crate) mod dataset;
mod files;
pub(crate) mod table;
pub mod terms;
pub mod texts;
pub mod tuning;

#[doc(inline)]
pub use driftless_presets::{presets, step_size, tables};
#[doc(hidden)]
pub use files::FoundingFiles;

// A path of earlier releases.
#[doc(hidden)]
pub use crate::succession;
