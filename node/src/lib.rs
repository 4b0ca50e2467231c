//! The `driftless` program as a library: a node that runs training sessions over real networks and disks.
//!
//! `driftless-protocol` makes every decision. This crate executes its outputs, and provides the command line.
//!
//! | Module | Job |
//! |---|---|
//! | [`cli`] | the commands, and their `--json` events in [`cli::report`] |
//! | [`daemon`] | runs a data folder's sessions with limits, the dashboard and the local socket |
//! | [`session`] | a node's identity and sockets, and the driver of each session |
//! | [`founding`] | builds the manifest of a new session |
//! | [`engine`] | training, on a thread of its own |
//! | [`store`] | crash-safe storage |
//! | [`offline`], [`verify`] | read and verify a session's folder without running it |
//!
//! # Training with your own engine
//!
//! [`Node`](session::node::Node) is the entry point. It runs a session with the built-in engine (`open`), with any
//! [`Engine`](driftless_protocol::session::contribute::worker::Engine) (`open_with`), or with none (`follow`).
//!
#![doc = concat!("```\n", include_str!("../examples/own_engine.rs"), "```")]
//!
//! # Running a command
//!
//! Run a command in this process. This one estimates what a session would cost:
//!
//! ```
//! let plan = driftless::cli::run_args(["driftless", "plan", "--model", "gpt:tiny", "--peers", "4"]);
//! let code = tokio::runtime::Runtime::new()?.block_on(plan);
//! assert_eq!(code, std::process::ExitCode::SUCCESS);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod api;
pub mod cli;
mod creation;
pub mod daemon;
mod error;
mod inference;
mod pytorch;
mod states;
mod terminal;

#[doc(hidden)]
pub use api::released::*;
pub use api::runtime::*;
pub use api::{founding, succession};
pub use driftless_network::{bandwidth, blobs, control, directory, disk_use};
