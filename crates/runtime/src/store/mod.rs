//! A peer's persistent storage: one data folder, with one store per session.
//!
//! A driver opens a [`Folder`], takes its lock, and opens a [`SessionStore`] for each session, which returns
//! the data that the session recovers from. It then persists every
//! [`Record`](driftless_protocol::session::event::Record), and serves other peers through a [`StoreReader`].
//! All calls block.
//!
//! | record | file | durable before |
//! |---|---|---|
//! | own blob | `blobs/<root>` | it is announced |
//! | sign-once record, write-ahead log of the current height | `db/sled` | the statement is sent |
//! | block with certificate | `chain/NNNNNNNN.blocks` | it is applied or sent; then the log is truncated |
//! | block that changed the voters, also those leading to a snapshot | `chain/NNNNNNNN.seats` | the call returns |
//! | the creator's committee reset | `reset` | anything is signed for it |
//! | snapshot | `pages/<root>`, then `pages/NNNNNNNN.snapshot` | older pages and records are deleted |
//! | the snapshot being downloaded | `pages/taking` | nothing; a restart resumes the download |
//! | checkpoint | `checkpoints/NNNNNNNN.checkpoint` | it is relied on at restart |
//! | that this key has stopped signing | `barred` | nothing; the peer sends no statements |
//! | how much of the chain and the database is durable | `db/acknowledged` | the call returns |
//!
//! Every byte is covered by a hash. Data that was being written when the process died is removed. Data that
//! was durable and is now damaged or missing is an error, because a voter that forgot what it signed could
//! contradict itself. Snapshots and checkpoints can fall back to an older one, which is only a [`Warning`].
//!
//! | file | purpose |
//! |---|---|
//! | `folder`, `lock` | layout, identity, sessions and socket; one process per folder |
//! | `session`, `recovery` | writing and serving records; crash recovery |
//! | `chain/` | append-only files of certified blocks, of which old ones are deleted |
//! | `journal/` | signatures and the write-ahead log, in sled |
//! | `acknowledged` | how much data must be present |
//! | `bar` | the record that this key has stopped signing |
//! | `seatings`, `reset` | the voters at every height |
//! | `snapshots`, `checkpoints` | the two latest of each; one checkpoint if it is very large |
//! | `states`, `notes` | the best state and a few older ones; pending changes and other small JSON files |
//! | `engines` | the engine's part of a large checkpoint |
//! | `shards` | the shards of a large dataset |
//! | `sweep` | garbage collection of blobs |
//! | `pause` | whether the user has paused the session |
//! | `peek` | read-only access to snapshots |
//! | `thread` | runs the store on its own thread |
//! | `held_out`, `credit` | the validation metrics that sites reported; the members' totals and names |
//! | `frame`, `disk`, `error` | checksummed headers; metered writes and fsyncs; errors |

mod acknowledged;
mod bar;
mod chain;
mod checkpoints;
pub mod credit;
mod disk;
mod engines;
mod error;
mod folder;
mod frame;
pub mod held_out;
mod journal;
mod lock;
pub mod notes;
mod online;
mod pause;
mod peek;
pub(crate) mod plain;
mod recovery;
mod reset;
mod seatings;
mod session;
pub(crate) mod shards;
pub mod size;
mod snapshots;
pub mod states;
mod sweep;
#[cfg(test)]
mod tests;
pub mod thread;
pub mod validation;

pub use chain::{ChainReader, ReadBlock, TornTail};
pub(crate) use chain::{control_records, read_record};
pub(crate) use engines::EngineFile;
pub(crate) use engines::EngineFiles;
pub use error::{StoreError, Warning};
pub use folder::{Folder, SessionFolder};
pub use lock::FolderLock;
pub use pause::Pause;
pub(crate) use peek::{check_taking, newest_snapshot, read_listing, snapshot_path};
pub use peek::{read_snapshot, snapshot_heights};
pub use reset::check_reset;
pub use seatings::read_committees;
pub use session::{Options, SessionStore, StoreReader};
pub use snapshots::Listing;
