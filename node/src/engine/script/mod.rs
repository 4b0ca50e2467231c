//! Lets a script in another process do the training, as the Python package does (`docs/protocol/trainer-protocol.md`).
//!
//! The script attaches through the node's local socket. It may die and come back while the session goes on.
//!
//! | file | job |
//! |---|---|
//! | `port` | accepts one script at a time, and tells the session when it comes and goes |
//! | `loopback` | accepts scripts over TCP, where there are no Unix sockets |
//! | `description` | what a script learns about the session |
//! | `engine` | turns the engine's calls into commands to the script |
//! | `drift` | derives the correction of a site's drift from its gradients |
//! | `validation` | lends a script the certified parameters between its steps, and takes its metrics |

mod description;
mod drift;
mod engine;
mod length;
mod loopback;
mod port;
mod validation;

pub(crate) use description::Description;
pub(crate) use engine::{Batches, ScriptEngine};
pub(crate) use port::ScriptPort;
