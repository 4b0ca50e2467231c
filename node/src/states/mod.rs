//! Chooses among the states that a session's folder holds.

mod best;
pub(crate) mod earlier;
