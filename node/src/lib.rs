//! The `driftless` program: a node that runs training sessions over real networks and disks.
//!
//! This library is internal. It exports [`main`], and the few items that the end-to-end tests need.
//!
//! | Module | Job |
//! |---|---|
//! | `cli` | the commands |
//! | `daemon` | runs a data folder's sessions with limits, the dashboard and the local socket |
//! | `creation` | builds the manifest of a new session |
//! | `states`, `inference` | find a stored state, and evaluate it or generate text with it |
//! | `pytorch` | finds and runs the Python package |
//! | `terminal` | what commands print, with their `--json` events in [`report`] |

mod cli;
mod creation;
mod daemon;
mod error;
mod inference;
mod pytorch;
mod states;
mod terminal;

pub use cli::demo::{Addresses, Order};
pub use cli::{command, main};
pub use creation::config::{SessionConfig, complete, create};
pub use terminal::report;
