//! Federated schedulers in virtual time, without a network.
//!
//! | file | contents |
//! |---|---|
//! | `trace/` | replays traces of FedCompass's reference implementation |
//! | `digits.rs` | clients that share the handwritten digits unevenly |
//! | `race.rs` | each scheduler's time to an accuracy on those clients |

pub mod digits;
pub(crate) mod race;
pub mod trace;
