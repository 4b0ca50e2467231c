//! How peers talk: `control` carries small signed messages, `blobs` what is named by its hash.

pub mod bandwidth;
pub mod blobs;
pub mod control;
pub mod directory;
pub mod disk_use;
mod places;
#[doc(hidden)]
pub mod spool;
