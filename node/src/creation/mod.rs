//! Creates a session: from what its creator asks for to a signed manifest and the files that it names.

pub(crate) mod config;
mod listing;
pub(crate) mod private_texts;
pub(crate) mod successor;
pub(crate) mod table;
pub(crate) mod tuning;

pub(crate) use driftless_presets::{presets, step_size, tables};
