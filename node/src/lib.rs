//! The Driftless node: drives sessions of `protocol` over the network, the disk and the engine.

pub mod cli;
pub mod engine;
pub mod founding;
pub mod offline;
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

// `./test` builds the workspace once, with the seeded bugs asleep: nothing here wakes one.
const _: () = assert!(
    cfg!(debug_assertions) || !driftless_protocol::basics::mutant::ARE_HERE,
    "a release has no seeded bugs"
);
const _: () = assert!(!driftless_protocol::basics::identity::SIGNATURES_ARE_CHEAP, "a product signs");
