//! The deterministic core of Driftless: consensus, membership, training methods and codecs.
//!
//! A [`Session`](session::Session) is one peer's sans-I/O state machine. A driver feeds it inputs and the time, and executes
//! its outputs; [`session`] describes that contract. The crate has no clock, sockets, threads, ambient randomness or
//! hash-map iteration, so two peers that apply the same certified blocks hold the same state, bit for bit.
//!
//! | Module | Contents |
//! |---|---|
//! | [`basics`] | keys, hashes, time, units and the wire encoding |
//! | [`model`] | model shapes, fragments and initial parameters |
//! | [`method`] | DiLoCo and the other methods, update compression, and aggregation |
//! | [`agreed`] | the replicated state: manifest, blocks, members and the state transition |
//! | [`session`] | the behaviour of one peer |
//! | [`planner`] | estimates of bandwidth, time, memory and disk |
//!
//! # Example
//!
//! Two peers quantize their updates, and every peer computes the same weighted mean from the encoded bytes:
//!
//! ```
//! use driftless_protocol::method::aggregate::{Contribution, Rules, aggregate};
//! use driftless_protocol::method::codec::Codec;
//! use driftless_protocol::method::threads::Threads;
//!
//! let mut updates = Vec::new();
//! for (values, tokens) in [([1.0, -0.5], 300), ([4.0, 2.0], 100)] {
//!     let mut bytes = Vec::new();
//!     Codec::E3M0.encode(&values, 0, &mut bytes)?;
//!     updates.push(Contribution { bytes, tokens, missed: 0 });
//! }
//!
//! let mut mean = [0.0; 2];
//! aggregate(Threads::ONE, Rules::plain(Codec::E3M0), &updates, &mut mean).map_err(|(_, error)| error)?;
//! assert_eq!(mean, [1.75, 0.125]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod agreed;
pub mod basics;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod method;
pub mod model;
pub mod planner;
pub mod session;

pub use crate::basics::identity::{Hash, PeerKey};

// Any crate in a build can enable a feature of this one, but it cannot set a variable for its compilation. Debug builds
// are exempt because the test suite builds the workspace once, with the seeded bugs compiled in but inactive.
const _: () = assert!(
    cfg!(debug_assertions)
        || option_env!("DRIFTLESS_INSECURE_SIMULATION").is_some()
        || !(basics::mutant::ARE_HERE || basics::identity::SIGNATURES_ARE_CHEAP),
    "the features `mutants` and `cheap-signatures` are insecure and only for the simulator: disable them, or set \
     DRIFTLESS_INSECURE_SIMULATION=1 to build an optimized simulator with them"
);
