//! How peers talk: `control` carries small signed messages, `blobs` what is named by its hash.

pub mod bandwidth;
pub mod blobs;
pub mod control;
pub mod directory;
pub mod disk_use;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzz;
mod places;
#[doc(hidden)]
pub mod spool;

// Nothing that talks to a real network may be built with the simulator's features, so this covers the node and the
// bootstrap node. The test suite's debug build has the seeded bugs compiled in but inactive.
const _: () = assert!(
    cfg!(debug_assertions) || !driftless_protocol::basics::mutant::ARE_HERE,
    "the feature `mutants` is only for the simulator: build without it"
);
const _: () = assert!(
    !driftless_protocol::basics::identity::SIGNATURES_ARE_CHEAP,
    "the feature `cheap-signatures` is only for the simulator: build without it"
);
