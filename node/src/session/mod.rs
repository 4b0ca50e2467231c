//! Sessions that run: a `node` has identity and sockets, a `driver` for each session connects the protocol with them.

pub mod driver;
pub mod node;
pub mod slow_line;
pub mod wait;
