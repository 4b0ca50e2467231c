//! Federated schedules in virtual time, without a network.
//!
//! | file | idea |
//! |---|---|
//! | `trace/` | what FedCompass's reference did, computed again event by event |
//! | `digits.rs` | clients that share the handwritten digits unevenly |
//! | `race.rs` | how soon each schedule reaches an accuracy with them |

pub mod digits;
pub mod race;
pub mod trace;
