//! Runs sessions: a `node` owns the identity and sockets, and a `driver` per session connects the protocol to
//! them.

pub mod admissions;
pub mod blob_bench;
pub mod driver;
pub mod left_out;
pub mod node;
pub mod readers;
pub(crate) mod slow_line;
pub mod wait;
