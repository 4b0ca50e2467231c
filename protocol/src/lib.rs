//! The deterministic core of Driftless.
//!
//! A [`Session`](session) is a state machine: inputs in, outputs out. It has no clock, no sockets, no
//! threads, no ambient randomness and no hash-map iteration; two peers that apply the same
//! certified blocks hold the same state, bit for bit.

pub mod agreed;
pub mod basics;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzz;
pub mod method;
pub mod model;
pub mod planner;
mod released;
pub mod session;

pub use crate::basics::identity::{Hash, PeerKey};
#[doc(hidden)]
pub use released::*;

// Any crate in a build can enable a feature of this one, but it cannot set a variable for its compilation. Debug builds
// are exempt because the test suite builds the workspace once, with the seeded bugs compiled in but inactive.
const _: () = assert!(
    cfg!(debug_assertions)
        || option_env!("DRIFTLESS_INSECURE_SIMULATION").is_some()
        || !(basics::mutant::ARE_HERE || basics::identity::SIGNATURES_ARE_CHEAP),
    "the features `mutants` and `cheap-signatures` are insecure and only for the simulator: disable them, or set \
     DRIFTLESS_INSECURE_SIMULATION=1 to build an optimized simulator with them"
);
