//! Lets a script in another process do the training, as the Python package does (`../trainer-protocol.md`). The node and
//! the simulator share this crate, which is internal to them and has no stable API.
//!
//! A script may die and come back while the session goes on.
//!
//! | file | job |
//! |---|---|
//! | `port` | accepts one script at a time, and tells the session when it comes and goes |
//! | `loopback` | accepts a node's scripts over TCP, where there are no Unix sockets |
//! | `description`, `length` | what a script learns about the session |
//! | `engine` | turns the engine's calls into commands to the script |
//! | `drift` | derives the correction of a site's drift from its gradients |
//! | `validation` | lends a script the certified parameters between its steps, and takes its metrics |
//! | `metrics` | pools and compares the sites' metrics, also those of tables |
//! | `tensor_table`, `model_file` | a script's tensors, and the safetensors files with their values |

#![doc(hidden)]

mod description;
mod drift;
mod engine;
mod length;
mod loopback;
pub mod metrics;
pub mod model_file;
mod port;
mod tensor_table;
mod validation;

pub use description::Description;
pub use engine::{Batches, ScriptEngine};
pub use port::ScriptPort;
pub use tensor_table::{NamedTensor, TensorTable};
pub use validation::Validated;
