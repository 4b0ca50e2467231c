//! Runs the sessions of the `driftless` program over real networks and disks.
//!
//! | Module | Job |
//! |---|---|
//! | [`offline`] | reads and verifies a session's folder without running it |
//! | [`session`] | a node's identity and sockets, and the driver of each session |
//! | [`engine`] | training, on a thread of its own |
//! | [`privacy`] | controls and records what leaves a site |
//! | [`store`] | crash-safe storage |
//!
//! An `async fn` is compiled in the crate that awaits it, and the commands are not optimized. The functions that start a
//! node, run a session and download one therefore return boxed futures, which are compiled here.

#![allow(missing_docs, reason = "most public items are so only for the commands")]

pub mod engine;
pub mod offline;
pub mod privacy;
pub mod session;
pub mod store;
pub mod text;
