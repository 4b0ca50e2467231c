//! The wire format of the directory of open sessions that a bootstrap node keeps.

use std::sync::LazyLock;

use bincode::{Decode, Encode};
use driftless_protocol::Hash;
use driftless_protocol::agreed::limits;
use driftless_protocol::basics::wire::{self, WireError};

/// The default port of a bootstrap node.
pub const PORT: u16 = 4001;

/// The session id that directory requests use. They have no payload.
pub static DIRECTORY: LazyLock<Hash> = LazyLock::new(|| Hash::of(b"driftless/directory/1"));

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Listed {
    /// Its signed manifest, which the requester must verify.
    pub manifest: Vec<u8>,
    /// Peers of it that are connected with the directory.
    pub peers: u32,
    /// Multiaddresses of some of them, best first.
    pub addresses: Vec<String>,
}

/// An answer with as many sessions as it has room for.
pub fn to_bytes(listed: &[Listed]) -> Vec<u8> {
    let fits = (1..=listed.len()).take_while(|count| wire::encode(&&listed[..*count]).len() <= limits::REPLY);
    wire::encode(&listed[..fits.last().unwrap_or(0)].to_vec())
}

/// Reads an answer.
pub fn from_bytes(bytes: &[u8]) -> Result<Vec<Listed>, WireError> {
    wire::decode("directory", bytes, limits::REPLY)
}
