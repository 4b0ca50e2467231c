//! Follow.

pub mod cadence;
pub mod catch_up;
pub mod writes;
