//! Runs sessions: a `node` owns the identity and sockets, and a `driver` per session connects the protocol to
//! them.

pub(crate) mod admissions;
#[allow(unreachable_pub)]
pub mod driver;
pub(crate) mod left_out;
pub mod node;
pub(crate) mod readers;
#[doc(hidden)]
pub mod slow_line;
#[doc(hidden)]
pub mod wait;
