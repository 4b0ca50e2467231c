//! From what a founder has and says to a manifest: terms, presets, texts, tables, a session to go on from.

pub mod presets;
pub mod step_size;
pub mod succession;
pub mod tables;
pub mod terms;
pub mod texts;
pub mod tuning;
