//! Decide.

pub mod consensus;
