//! Runs real processes, for the end-to-end tests and for `driftless-measure`.
//!
//! | file | purpose |
//! |---|---|
//! | `built` | finds the workspace's programs, and builds them if necessary |
//! | `process` | starts a process, passes on its output, and kills it |
//! | `program` | runs `driftless` for a test, and reads its output |
//! | `failure` | the error type |

mod built;
pub mod failure;
pub mod hub;
pub mod process;
pub mod program;
