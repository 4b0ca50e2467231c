//! Runs sessions: a `node` owns the identity and sockets, and a `driver` per session connects the protocol to
//! them.

#[allow(unreachable_pub)]
pub mod driver;
pub(crate) mod guests;
pub mod node;
pub mod slow_line;
pub mod wait;
