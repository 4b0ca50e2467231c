//! The Driftless node: drives sessions of `protocol` over the network, the disk and the engine.

pub mod cli;
pub mod engine;
pub mod founding;
mod released;
pub mod session;
pub mod store;

pub use driftless_network::{bandwidth, blobs, control, directory, disk_use};
#[doc(hidden)]
pub use released::*;

const _: () =
    assert!(!driftless_protocol::basics::mutant::ARE_HERE, "seeded bugs are for the simulator alone");
const _: () = assert!(!driftless_protocol::basics::identity::SIGNATURES_ARE_CHEAP, "a product signs");
