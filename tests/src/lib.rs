//! Test hosts and real processes, for the end-to-end tests (`end_to_end.rs`) and `driftless-measure` (`measure/`).

pub mod hosts;
pub mod peers;
