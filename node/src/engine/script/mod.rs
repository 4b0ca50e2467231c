//! Lets a script in another process do the training, as the Python package does (`docs/protocol/trainer-protocol.md`).
//!
//! The script attaches through the node's local socket. It may die and come back while the session goes on.
//!
//! | file | job |
//! |---|---|
//! | `port` | accepts one script at a time, and tells the session when it comes and goes |
//! | `description` | what a script learns about the session |
//! | `engine` | turns the engine's calls into commands to the script |

mod description;
mod engine;
mod port;

pub(crate) use description::Description;
pub(crate) use engine::{Batches, ScriptEngine};
pub(crate) use port::ScriptPort;
