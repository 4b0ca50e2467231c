//! The binary encoding used on the wire and on disk: canonical bincode 2, with lengths checked before
//! anything is allocated.
//!
//! `protocol/spec/wire-format.md` describes the layout; the golden tests beside the messages pin it.

pub(crate) mod extensions;
mod tail;

pub use tail::Tail;

use bincode::error::DecodeError;
use bincode::{Decode, Encode, config};

/// Why bytes were refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// More bytes than this kind of message may have.
    #[error("{what}: too long: it has {found} bytes, but the limit is {limit}")]
    TooLong {
        /// The kind of message.
        what: &'static str,
        /// Bytes received.
        found: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// The bytes are not an encoding of this type.
    #[error("{what}: malformed ({reason})")]
    Malformed {
        /// The kind of message.
        what: &'static str,
        /// The decoder's error.
        reason: String,
    },
    /// The value decodes, but from other bytes than its canonical encoding.
    #[error("{what}: not canonically encoded")]
    NotCanonical {
        /// The kind of message.
        what: &'static str,
    },
    /// A field is outside its fixed bound.
    #[error("{what}: {field} out of bounds")]
    OutOfBounds {
        /// The kind of message.
        what: &'static str,
        /// The field.
        field: &'static str,
    },
    /// The value has an extension that only a later release knows.
    #[error("{what}: {reason}")]
    NeedsUpdate {
        /// The kind of message.
        what: &'static str,
        /// The extension and the version that it needs.
        reason: String,
    },
}

/// The canonical encoding of `value`. Encoding into memory cannot fail for our types.
pub fn encode<T: Encode>(value: &T) -> Vec<u8> {
    bincode::encode_to_vec(value, config::standard()).expect("encoding into memory does not fail")
}

/// Encodes a value in front of `bytes`, reusing their buffer because they may be very large.
pub(crate) fn encode_before<T: Encode>(value: T, mut bytes: Vec<u8>) -> Vec<u8> {
    let mut front = encode(&value);
    drop(value);
    let length = bytes.len();
    let prefix = encode(&(length as u64));
    front.extend(prefix);
    if bytes.len() < front.len() {
        front.extend(bytes);
        return front;
    }
    bytes.reserve_exact(front.len());
    bytes.resize(length + front.len(), 0);
    bytes.copy_within(..length, front.len());
    bytes[..front.len()].copy_from_slice(&front);
    bytes
}

/// The size limit of any value that is decoded in one piece, such as a list of pages or a reply with
/// blocks.
pub const HARD_LIMIT: usize = 16 << 20;

/// Decodes local bytes of up to `limit` that were already verified by a hash, without the canonical
/// check and its second copy.
///
/// # Errors
/// Bytes that are too long, malformed, or followed by others.
pub(crate) fn decode_large<T: Decode<()>>(
    what: &'static str,
    bytes: &[u8],
    limit: usize,
) -> Result<T, WireError> {
    if bytes.len() > limit {
        return Err(WireError::TooLong { what, found: bytes.len(), limit });
    }
    let malformed = |reason: String| WireError::Malformed { what, reason };
    let (value, read) = decode_front(bytes).map_err(|error| match error {
        // Only `extensions::decode` returns this kind.
        DecodeError::OtherString(reason) => WireError::NeedsUpdate { what, reason },
        error => malformed(error.to_string()),
    })?;
    if read != bytes.len() {
        return Err(malformed(format!("{} unexpected bytes follow the value", bytes.len() - read)));
    }
    Ok(value)
}

/// Decodes `bytes`, which may be at most `limit` long, refusing trailing and non-canonical bytes.
///
/// # Errors
/// Bytes that are too long, malformed, followed by others, or not what [`encode`] gives.
pub fn decode<T: Decode<()> + Encode>(
    what: &'static str,
    bytes: &[u8],
    limit: usize,
) -> Result<T, WireError> {
    let value = decode_large(what, bytes, limit)?;
    if encode(&value) != bytes {
        return Err(WireError::NotCanonical { what });
    }
    Ok(value)
}

/// Decodes the value at the front of `bytes`; returns how many it took.
///
/// The decoder allocates a collection before reading it, so a malicious length must be stopped by the
/// decoder's own limit, which is a compile-time constant. The limit on all collections of a value is 16
/// times the upper end of the input's size class, since values are larger in memory than on the wire.
fn decode_front<T: Decode<()>>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;
    let config = config::standard();
    match bytes.len() {
        0..=KIB => bincode::decode_from_slice(bytes, config.with_limit::<{ 16 * KIB }>()),
        1_025..=0x1_0000 => bincode::decode_from_slice(bytes, config.with_limit::<MIB>()),
        0x1_0001..=0x100_0000 => bincode::decode_from_slice(bytes, config.with_limit::<{ 256 * MIB }>()),
        0x100_0001..=0x1_0000_0000 => {
            bincode::decode_from_slice(bytes, config.with_limit::<0x10_0000_0000>())
        }
        _ => bincode::decode_from_slice(bytes, config.with_limit::<0x1000_0000_0000>()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A length of 2^40 in a value of any size class is an error, not a reservation.
    #[test]
    fn a_hostile_length_reserves_nothing() {
        for size in [16, 5 << 10, 1 << 20] {
            let mut bytes = encode(&(vec![0u8; size], ()));
            let tail = encode(&(1u64 << 40));
            bytes.extend(&tail);
            bytes.extend([0; 32]);
            let found =
                decode_large::<(Vec<u8>, Vec<crate::basics::identity::Hash>)>("hostile", &bytes, usize::MAX);
            assert!(matches!(found, Err(WireError::Malformed { .. })), "{size} bytes: {found:?}");
        }
    }

    #[test]
    fn bytes_behind_a_value_are_encoded_as_in_a_pair() {
        for length in [0, 3, 250, 251, 70_000] {
            let (value, bytes) = (vec![1.5_f32, -2.0], vec![7_u8; length]);
            assert_eq!(encode_before(value.clone(), bytes.clone()), encode(&(value, bytes)), "{length}");
        }
    }
}
