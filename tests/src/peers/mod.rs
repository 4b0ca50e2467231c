//! Runs real processes, for tests and for tools such as `driftless-torture`.
//!
//! | file | purpose |
//! |---|---|
//! | `founding` | keys, manifest and folders of a session whose peers all vote |
//! | `processes` | starts, kills and monitors the processes |
//! | `transcript` | tracks their events and checks invariants |
//! | `namespace` | a private network namespace, where that is permitted |
//! | `netns` | a switch between such namespaces |
//! | `program` | builds the program for a test, runs it, and reads its output |
//! | `random` | seeded random numbers |

pub mod failure;
pub mod founding;
pub mod namespace;
pub mod netns;
pub mod processes;
pub mod program;
pub mod random;
pub mod transcript;
