//! One byte per sample.

pub mod batch;
