//! What joiners tell each other while they get a session's files.

use bincode::{Decode, Encode};

use crate::agreed::limits;

/// How far a joiner's download has come. All joiners of a session cut its files into the same pieces.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct DownloadState {
    /// Its data plane addresses. There are none while it serves nothing.
    pub addresses: Vec<String>,
    /// One bit for each piece that it has, beginning with the lowest bit of the first byte.
    pub held: Vec<u8>,
    /// The pieces that it is getting from the session's creator.
    pub claimed: Vec<u32>,
}

impl DownloadState {
    /// The most pieces of a download.
    pub const MAX_PIECES: usize = 8192;
    /// The most joiners in an answer.
    pub const MAX_LISTED: usize = 8;

    pub(super) fn is_bounded(&self) -> bool {
        self.addresses.len() <= limits::ADDRESSES
            && self.addresses.iter().all(|address| address.len() <= 64)
            && self.held.len() <= Self::MAX_PIECES / 8
            && self.claimed.len() <= 64
    }
}
