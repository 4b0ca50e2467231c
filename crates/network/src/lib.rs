//! The two transports of Driftless. Both identify a peer by its Ed25519 key.
//!
//! - [`control`] is the control plane. It carries small messages, requests and gossip over libp2p, with NAT traversal.
//! - [`blobs`] is the data plane. It transfers updates, snapshots and datasets over QUIC. A blob is named by its BLAKE3
//!   hash, and is verified while it streams to disk.
//! - [`relay`] carries the data plane between peers that cannot connect to each other.
//! - [`bandwidth`] has the token buckets that cap upload and download rates.
//!
//! The crate moves opaque bytes. `driftless-protocol` decides what they mean, and `protocol/spec/wire-format.md` specifies the
//! framing.
//!
//! # Example
//!
//! A [`BlobStore`](blobs::BlobStore) holds the blobs that a [`DataPlane`](blobs::DataPlane) serves and fetches:
//!
//! ```
//! use driftless_network::blobs::BlobStore;
//! use driftless_protocol::Hash;
//!
//! let folder = tempfile::tempdir()?;
//! let store = BlobStore::open(folder.path())?;
//! let root = store.insert(b"an encoded update")?;
//! assert_eq!(root, Hash::of(b"an encoded update"));
//! assert_eq!(store.read(&root)?, b"an encoded update");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod bandwidth;
pub mod blobs;
pub mod control;
pub mod directory;
pub mod disk_use;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod permits;
pub mod relay;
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
