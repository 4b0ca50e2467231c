//! Self-contained state machines that the parts of a session own and drive.
//!
//! None of them sees the session's `Context` or any part, so each can be tested alone, and any part may use their types.

pub mod batch;
pub(crate) mod cadence;
pub mod catch_up;
pub mod consensus;
pub(in crate::session) mod recent_norms;
pub(in crate::session) mod speeds;
pub mod worker;
pub mod writes;
