//! Ternary sparsification: keeps as many of the largest values as fit into a chunk's byte budget, with
//! one sign each, one shared magnitude, and entropy-coded indices.
//!
//! - Idea: below one bit per value, indices are most of what top-k sends. The gaps between them are
//!   nearly geometric, for which a Rice code is within a few percent of the entropy: 120 bytes hold
//!   twice as many values as `top-64/4096-stat2`.
//! - Contract: a contraction. The magnitude is the mean of those kept, truncated to bf16; fewer values
//!   are kept if that gives a smaller error. Biased: it needs error feedback.
//! - Size: `bytes` for each 4096 values; a short last chunk has its share, rounded up, and 4 more, but
//!   no more than that.
//! - Layout: the magnitude, bf16 little-endian; then for each kept value, lowest bits first, with g the
//!   number of values dropped before it: `g >> r` zeros, a one, the lowest r bits of g, and 1 if it is
//!   negative. Zeros fill the chunk. r is [`Ternary::rice`].

mod selection;

use bincode::{Decode, Encode};

use super::CodecError;
use selection::Selection;

/// Values that share a magnitude.
const CHUNK: usize = 4096;
/// Bytes of the magnitude.
const MAGNITUDE: usize = 2;
/// Bits of the code that are read at a time.
const LOADED: usize = 56;

/// The byte budget of the ternary codec.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Ternary {
    /// Bytes for 4096 values.
    pub bytes: u16,
}

impl Ternary {
    /// Three levels cannot use more than about 1.5 bits per value.
    pub(super) fn is_possible(self) -> bool {
        (16..=768).contains(&self.bytes)
    }

    /// The Rice parameter that fits the most values; ties go to the larger one. k values take
    /// `4096 >> r` bits for the high parts of their gaps and r + 2 bits each, minus half a bit each for
    /// rounding down.
    fn rice(self) -> usize {
        let bits = 8 * usize::from(self.bytes).saturating_sub(MAGNITUDE);
        (1..12).max_by_key(|r| 2 * bits.saturating_sub(CHUNK >> r) / (2 * r + 3)).unwrap_or(1)
    }

    fn chunk_len(self, values: usize) -> usize {
        let full = usize::from(self.bytes);
        if values == 0 { 0 } else { full.min((full * values).div_ceil(CHUNK) + 4) }
    }

    pub(super) fn encoded_len(self, values: usize) -> u64 {
        (values / CHUNK) as u64 * u64::from(self.bytes) + self.chunk_len(values % CHUNK) as u64
    }

    pub(super) fn encode(&self, values: &[f32], out: &mut Vec<u8>) -> Result<(), CodecError> {
        let (start, rice, mut selection) = (out.len(), self.rice(), Selection::default());
        for chunk in values.chunks(CHUNK) {
            let end = out.len() + self.chunk_len(chunk.len());
            let Some((magnitude, kept)) = selection.choose(chunk, rice, 8 * (end - out.len() - MAGNITUDE))
            else {
                out.truncate(start);
                return Err(CodecError::not_finite(values, 0));
            };
            let mut at = 8 * (out.len() + MAGNITUDE);
            out.extend_from_slice(&magnitude.to_le_bytes()[2..]);
            // Each code is written with the bits before it in its first byte, as one word that may reach beyond the end.
            out.resize(end + size_of::<u32>(), 0);
            let (mut next, mut word, mut first) = (0, 0, at / 8);
            for position in kept.iter().copied().map(usize::from) {
                let gap = position - std::mem::replace(&mut next, position + 1);
                at += gap >> rice;
                let code = 1 | (gap % (1 << rice)) << 1 | usize::from(chunk[position] < 0.0) << (rice + 1);
                word = word >> (8 * (at / 8 - first)).min(31) | (code as u32) << (at % 8);
                first = at / 8;
                out[first..first + size_of::<u32>()].copy_from_slice(&u32::to_le_bytes(word));
                at += rice + 2;
            }
            out.truncate(end);
        }
        Ok(())
    }

    /// Visits the kept values with their indices, in ascending order, up to the first error in the
    /// payload. Its length is already checked.
    pub(super) fn read(
        self,
        bytes: &[u8],
        values: usize,
        mut visit: impl FnMut(usize, f32),
    ) -> Result<(), CodecError> {
        let rice = self.rice();
        for (chunk, bytes) in bytes.chunks(self.bytes.into()).enumerate() {
            let (head, code) = bytes.split_at(MAGNITUDE);
            let magnitude = f32::from_le_bytes([0, 0, head[0], head[1]]);
            if !magnitude.is_finite() || magnitude.is_sign_negative() {
                return Err(CodecError::Scale { block: chunk });
            }
            let (mut position, end, mut at) = (chunk * CHUNK, values.min((chunk + 1) * CHUNK), 0);
            while at < 8 * code.len() {
                let (mut word, loaded) = (bits_from(code, at), at + LOADED);
                if word as u32 == 0 {
                    (at, position) = (at + 32, position + (32 << rice));
                    continue;
                }
                // The first value is whole, since it has fewer than 32 zeros and at most 13 further bits.
                loop {
                    let zeros = word.trailing_zeros() as usize;
                    if at + zeros + rice + 2 > loaded {
                        break;
                    }
                    word >>= zeros + 1;
                    at += zeros + rice + 2;
                    position += (zeros << rice) + word as usize % (1 << rice);
                    if position >= end || at > 8 * code.len() {
                        return Err(CodecError::Places { chunk });
                    }
                    word >>= rice;
                    // A branch on the sign would be mispredicted half of the time.
                    visit(position, f32::from_bits(magnitude.to_bits() | (word as u32) << 31));
                    (word, position) = (word >> 1, position + 1);
                }
            }
        }
        Ok(())
    }
}

/// At least [`LOADED`] bits; zeros beyond the end.
fn bits_from(code: &[u8], at: usize) -> u64 {
    let bytes = &code[at / 8..];
    let word = match bytes.first_chunk() {
        Some(eight) => u64::from_le_bytes(*eight),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    word >> (at % 8)
}
