//! Builds a manifest from a creator's files and options: presets, text datasets and tables.

pub(crate) mod dataset;
mod files;
pub mod presets;
pub mod step_size;
pub mod tables;
pub mod terms;
pub mod texts;
pub mod tuning;

#[doc(hidden)]
pub use files::FoundingFiles;

// A path of earlier releases.
#[doc(hidden)]
pub use crate::succession;
