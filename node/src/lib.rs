//! The Driftless node: drives sessions of `protocol` over the network, the disk and the engine.

pub mod cli;
pub mod engine;
pub mod founding;
pub mod offline;
mod privacy;
mod released;
pub mod session;
pub mod silos;
pub mod store;
pub mod succession;
mod text;
pub mod verify;

pub use driftless_network::{bandwidth, blobs, control, directory, disk_use};
#[doc(hidden)]
pub use released::*;
