//! The deterministic core of Driftless.
//!
//! A [`Session`](session) is a state machine: inputs in, outputs out. It has no clock, no sockets, no
//! threads, no ambient randomness and no hash-map iteration; two peers that apply the same
//! certified blocks hold the same state, bit for bit.

pub mod agreed;
pub mod basics;
pub mod method;
pub mod model;
pub mod planner;
mod released;
pub mod session;

pub use crate::basics::identity::{Hash, PeerKey};
#[doc(hidden)]
pub use released::*;
