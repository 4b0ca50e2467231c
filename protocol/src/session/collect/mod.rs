//! Collect.

pub mod deadlines;
pub mod grace;
pub mod slots;
