//! A deterministic simulator for Driftless. It runs the real protocol in virtual time.
//!
//! All peers of a [`World`] (one simulation) run on one thread. Their networks, disks, engines and faults are simulated,
//! and one seed decides everything. The `checkers` test every invariant at every step, and a [`Violation`] names the seed,
//! time, peer and height.
//!
//! Describe a simulation with a [`Setup`], or in TOML as a [`scenario`] (see `docs/research/scenarios.md`). [`search`] generates
//! random simulations, and [`table`] has the experiments of the papers.
//!
//! # Example
//!
//! Four voters train a stand-in model to the end of its token budget:
//!
//! ```
//! use driftless_protocol::basics::time::Time;
//! use driftless_sim::scenario::Scenario;
//!
//! let scenario = Scenario::parse(
//!     r#"
//!     name = "Four voters"
//!     tokens = 3_000
//!
//!     [[peers]]
//!     count = 4
//!     role = "voter"
//!     step = "100ms"
//!     "#,
//! )?;
//! let mut world = scenario.plan()?.world()?;
//! let one_hour = Time(3_600_000_000);
//! let finished = world.run_until(one_hour, |world| world.peers().iter().all(|peer| peer.ending().is_some()))?;
//! assert!(finished);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod adversary;
mod blobs;
pub(crate) mod checkers;
mod clock;
pub mod commands;
pub mod disk;
mod effects;
pub mod engine;
pub mod faults;
pub mod federated;
mod fingerprint;
pub mod flows;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod gossip;
mod happening;
mod input;
mod meeting;
pub mod network;
mod overdue;
mod own_code;
pub mod peer;
pub mod random;
mod real_costs;
pub mod record;
pub mod replay;
pub mod report;
pub mod scenario;
pub mod search;
pub mod session_folder;
pub mod setup;
mod stalled;
pub mod table;
pub mod timesheet;
mod topology;
mod transfers;
mod updates;
mod wire;
pub mod world;

pub use setup::{Lie, PeerSetup, Setup};
pub use updates::ValueLie;
pub use world::{Violation, World};
