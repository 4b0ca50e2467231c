//! The reference to a contribution's data that announcements, blocks and schedules carry.

use bincode::{Decode, Encode};

use super::masking::Sealed;
use crate::basics::identity::Hash;

/// What a contributor sends for a slot.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Payload {
    /// A blob on the data plane.
    Blob {
        /// Its BLAKE3 root.
        root: Hash,
        /// Its length in bytes.
        length: u64,
    },
    /// A few bytes in the block itself. No method sends these: logs of steps are blobs too.
    Inline(Vec<u8>),
    /// A blob masked for secure aggregation.
    Masked {
        /// Its BLAKE3 root.
        root: Hash,
        /// Its length in bytes.
        length: u64,
        /// The encrypted shares of its masks, for the other sites.
        sealed: Box<Sealed>,
    },
}

impl Payload {
    /// The name and length of the blob, if it is one.
    pub fn blob(&self) -> Option<(Hash, u64)> {
        match self {
            Payload::Blob { root, length } | Payload::Masked { root, length, .. } => Some((*root, *length)),
            Payload::Inline(_) => None,
        }
    }

    /// Bytes of the contribution.
    pub fn bytes(&self) -> u64 {
        match self {
            Payload::Blob { length, .. } | Payload::Masked { length, .. } => *length,
            Payload::Inline(bytes) => bytes.len() as u64,
        }
    }
}
