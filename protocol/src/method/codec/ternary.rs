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

use std::cmp::Reverse;

use bincode::{Decode, Encode};

use super::CodecError;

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
        if !super::largest_magnitude(values).is_finite() {
            return Err(CodecError::not_finite(values, 0));
        }
        let (start, rice) = (out.len(), self.rice());
        out.resize(start + self.encoded_len(values.len()) as usize, 0);
        for (chunk, out) in values.chunks(CHUNK).zip(out[start..].chunks_mut(self.bytes.into())) {
            let (head, code) = out.split_at_mut(MAGNITUDE);
            let (magnitude, positions) = choose(chunk, rice, 8 * code.len());
            head.copy_from_slice(&magnitude.to_le_bytes()[2..]);
            let mut at = 0;
            for (gap, position) in gaps(positions.iter().copied()).zip(&positions) {
                at += gap >> rice;
                let word = 1 | (gap % (1 << rice)) << 1 | usize::from(chunk[*position] < 0.0) << (rice + 1);
                let bytes = (word << (at % 8)).to_le_bytes();
                code[at / 8..].iter_mut().zip(&bytes[..3]).for_each(|(byte, bits)| *byte |= bits);
                at += rice + 2;
            }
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

/// The number of dropped values before each of the ascending indices.
fn gaps(positions: impl Iterator<Item = usize>) -> impl Iterator<Item = usize> {
    positions.scan(0, |next, position| Some(position - std::mem::replace(next, position + 1)))
}

/// The magnitude and ascending indices that minimize the error within `bits` bits. Ties go to the lower
/// index.
fn choose(chunk: &[f32], rice: usize, bits: usize) -> (f32, Vec<usize>) {
    let rank = |position: usize| {
        Reverse(u64::from(chunk[position].abs().to_bits()) << 16 | u64::from(!(position as u16)))
    };
    let mut ranks: Vec<_> = (0..chunk.len()).map(rank).collect();
    let most = (bits / (rice + 2)).clamp(1, chunk.len());
    ranks.select_nth_unstable(most - 1);
    ranks.truncate(most);
    ranks.sort_unstable();
    let order: Vec<usize> = ranks.iter().map(|rank| usize::from(!(rank.0 as u16))).collect();
    let fitting = fitting(&order, rice, bits);
    // k values of mean magnitude m take k m^2 off the squared error.
    let (mut sum, mut gain, mut best) = (0.0, 0.0, None);
    for (count, last) in (1_u32..).zip(&ranks[..fitting]) {
        sum += f64::from(f32::from_bits((last.0 >> 16) as u32));
        let mean = sum / f64::from(count);
        if sum * mean > gain {
            (gain, best) = (sum * mean, Some((mean as f32, count as usize)));
        }
    }
    best.map(|(mean, count)| (mean, ascending(&order[..count]))).unwrap_or_default()
}

/// How many of these positions, from the first on, can be coded in `bits` bits. One more never makes the code shorter.
fn fitting(positions: &[usize], rice: usize, bits: usize) -> usize {
    let cost = |before: u16, after: u16| (usize::from(after - before - 1) >> rice) + rice + 2;
    // A doubly linked list of the positions plus one, in ascending order. Zero marks both ends.
    let (mut links, mut last, mut length) = ([[0_u16; 2]; CHUNK + 1], 0, 0);
    for own in ascending(positions).into_iter().map(|position| position as u16 + 1) {
        (links[usize::from(last)][1], links[usize::from(own)][0]) = (own, last);
        (length, last) = (length + cost(last, own), own);
    }
    let mut count = positions.len();
    while length > bits {
        count -= 1;
        let own = positions[count] as u16 + 1;
        let [before, after] = links[usize::from(own)];
        length -= cost(before, own);
        if after != 0 {
            length = length + cost(before, after) - cost(own, after);
        }
        (links[usize::from(before)][1], links[usize::from(after)][0]) = (after, before);
    }
    count
}

/// Sorts positions within a chunk, through a bit set.
fn ascending(positions: &[usize]) -> Vec<usize> {
    let (mut set, mut sorted) = ([0_u64; CHUNK / 64], Vec::with_capacity(positions.len()));
    positions.iter().for_each(|position| set[position / 64] |= 1 << (position % 64));
    for (start, mut word) in (0..).step_by(64).zip(set) {
        while word != 0 {
            sorted.push(start + word.trailing_zeros() as usize);
            word &= word - 1;
        }
    }
    sorted
}
