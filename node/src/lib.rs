//! The Driftless node: drives sessions of `protocol` over the network, the disk and the engine.

pub use driftless_network::{bandwidth, blobs, control, directory, disk_use};

pub mod compute_worker;
pub mod driver;
pub mod engine;
pub mod node;
pub mod store;
pub mod store_thread;

pub mod args;
pub mod commands;
pub mod config;
pub mod demo;
pub mod device;
pub mod held_out;
pub mod local_socket;
pub mod memory;
pub mod offline;
pub mod output;
pub mod parameters;
pub mod predictor;
pub mod presets;
mod privacy;
pub mod quality;
pub mod quality_page;
pub mod report;
pub mod settings;
pub mod silos;
pub mod slow_line;
pub mod step_size;
pub mod succession;
pub mod tables;
pub mod terms;
pub mod texts;
pub mod tuning;
pub mod verify;
pub mod wait;

const _: () =
    assert!(!driftless_protocol::basics::mutant::ARE_HERE, "seeded bugs are for the simulator alone");
const _: () = assert!(!driftless_protocol::basics::identity::SIGNATURES_ARE_CHEAP, "a product signs");
