//! The data plane: content-addressed blobs over quinn, verified while they stream to disk.
//!
//! A blob is named by the plain BLAKE3 root of its bytes and moves in slices of 16 KiB groups, each
//! checked against the root as it arrives. [`BlobStore`] is the folder; [`DataPlane`] serves, fetches
//! and pushes over one endpoint, one ed25519 identity and one cached connection per peer, whichever side
//! dialed it: a peer that cannot be dialed is served over the connection that it opened itself.
//!
//! | file | contents |
//! |---|---|
//! | `tree` | the hash tree: encode, verify, prove |
//! | `store`, `files`, `partial` | complete blobs; how their files are written and read; unfinished ones |
//! | `socket`, `transport` | bytes counted and capped; QUIC and TLS settings |
//! | `congestion` | how fast a connection sends |
//! | `tunnels` | the same packets over a control connection, where UDP does not get through |
//! | `peers`, `dial`, `route` | the connection cache; how a new connection is made; leaving a relay |
//! | `wire`, `transfer` | headers; slices between stream and disk |
//! | `plane`, `accept`, `serve`, `pace` | the endpoint; admission; incoming requests; their minimum speed |
//! | `fetch`, `schedule`, `parts`, `push` | outgoing requests |
//! | `claims` | one download per blob at a time |
//! | `uplink`, `downlink` | upload and download priorities |

mod accept;
pub mod bench;
mod claims;
mod congestion;
mod dial;
mod downlink;
mod fetch;
mod files;
mod pace;
mod partial;
mod parts;
mod peers;
mod plane;
mod push;
mod route;
mod schedule;
mod serve;
mod socket;
mod store;
#[cfg(test)]
mod tests;
mod transfer;
mod transport;
mod tree;
pub(crate) mod tunnels;
mod uplink;
pub(crate) mod wire;

pub use fetch::{FetchError, Fetched};
pub use files::outboard_of;
pub use parts::{Part, PartialDownload};
pub use peers::{Source, SourceError};
pub use plane::{BindError, BlobEvent, DataPlane, DataSocket, Hooks, Welcome};
pub use push::{PushError, Pushed};
pub use route::Route;
pub use socket::Traffic;
#[cfg(test)]
use store::OUTBOARD_FROM;
pub use store::{BlobStore, StoreError};
pub use transport::IdentityError;
pub use tree::{GROUP, group_count};

/// Runs blocking file work off the async threads. A panic there is a panic here.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work)).await
}

/// The result of blocking work that was started before.
pub(crate) async fn joined<T>(job: tokio::task::JoinHandle<T>) -> T {
    match job.await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, so the result would never be read.
            Err(_) => std::future::pending().await,
        },
    }
}
