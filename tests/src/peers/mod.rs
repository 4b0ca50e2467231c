//! Real processes, for tests and for tools such as `driftless-torture`.
//!
//! | file | idea |
//! |---|---|
//! | `founding` | keys, manifest and folders of a session whose peers all vote |
//! | `processes` | the processes: started, killed, listened to |
//! | `transcript` | what they said, and what they may never say |
//! | `namespace` | a network of one's own, where that is permitted |
//! | `netns` | a switch between such networks |
//! | `program` | builds the program for a test, runs it, and reads what it says |
//! | `random` | chance, all of it from the seed |

pub mod failure;
pub mod founding;
pub mod namespace;
pub mod netns;
pub mod processes;
pub mod program;
pub mod random;
pub mod transcript;
