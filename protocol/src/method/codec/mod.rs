//! Codecs, which compress updates by quantization and sparsification. Each has its own file, and
//! [`Codec`] dispatches to them.
//!
//! A blob is the codec's payload and nothing else: codec and number of values follow from the manifest
//! and the slot. Decoding is exact, so all peers decode a blob to the same bits, and it reads any bytes
//! without panicking. Every codec is idempotent: `decode(encode(decode(encode(x)))) ==
//! decode(encode(x))`, bit for bit.
//!
//! | codec | name | bits per value | contract |
//! |---|---|---|---|
//! | [`F32`](Codec::F32) | `f32` | 32 | exact: the reference that lossy codecs are measured against |
//! | [`E3M0`](Codec::E3M0) | `e3m0` | 4.125 | nearest power of two |
//! | [`Uniform`](Codec::Uniform) | `int2` to `int8` | n + 0.125 | unbiased |
//! | [`Statistical`](Codec::Statistical) | `stat2` | 2.016 | contraction |
//! | [`Sign`](Codec::Sign) | `sign` | 1.125 | contraction |
//! | [`TopK`](Codec::TopK) | `top-64/4096`, `top-1/64-whole`, each with `-stat2` | 0.234 at `top-64/4096-stat2` | contraction |
//! | [`Ternary`](Codec::Ternary) | `ternary-16` to `ternary-768` | n / 512 | contraction |
//! | [`RandK`](Codec::RandK) | `rand-64/4096` | 32 k/n | contraction in the mean |
//! | [`Masked`](Codec::Masked) | `masked` | 64 | steps of 2^-24; what is sent is the sum with masks ([`crate::method::masking`]) |
//!
//! Sparse codecs are only useful with error feedback, which sends the dropped values later.

mod bits;
mod e3m0;
mod f32;
mod largest;
mod masked;
mod name;
mod noise;
mod random;
mod sections;
mod sign;
mod sparse;
mod statistical;
mod ternary;
mod uniform;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub(crate) use masked::{MAX_MASKED, mean as masked_mean};
pub use random::RandK;
pub(crate) use sections::Section;
pub use sparse::TopK;
pub use ternary::Ternary;

/// Values of one block, the unit in which dense codecs are read: it fits the first-level cache.
pub const BLOCK: usize = 256;

/// How values are encoded. Manifests name it as text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Codec {
    /// Plain little-endian f32.
    F32,
    /// Sign and a power of two in 4 bits, with one scale per 256 values.
    E3M0,
    /// Uniform integer quantization with stochastic rounding, with one step size per 256 values.
    Uniform {
        /// Bits per value, 2 to 8.
        bits: u8,
    },
    /// 2-bit quantization to one of four bin means per chunk.
    Statistical,
    /// The sign, times the mean magnitude of 256 values.
    Sign,
    /// Top-k sparsification.
    TopK(TopK),
    /// Rand-k sparsification.
    RandK(RandK),
    /// Fixed-point integers with masks that cancel in the sum of all contributions.
    Masked,
    /// The signs of the largest values, with entropy-coded indices.
    Ternary(Ternary),
}

/// Why values cannot be encoded, or bytes not decoded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodecError {
    /// A value to encode is NaN or infinite.
    #[error("value {index} is NaN or infinite and cannot be encoded")]
    ValueNotFinite {
        /// Which value.
        index: usize,
    },
    /// The payload has another length than its number of values implies.
    #[error("the payload has {found} bytes, but the codec expects {expected}")]
    Length {
        /// Bytes that the values take.
        expected: u64,
        /// Bytes received.
        found: u64,
    },
    /// A decoded value would be NaN or infinite.
    #[error("the payload has a NaN or infinite value at index {index}")]
    PayloadNotFinite {
        /// Which value.
        index: usize,
    },
    /// A block's scale is not one that an encoder writes.
    #[error("block {block}: the scale is negative, not finite or too small")]
    Scale {
        /// Which block.
        block: usize,
    },
    /// Bits past the last value are set.
    #[error("the padding bits after the last value are not zero")]
    Padding,
    /// The indices of the kept values are not ascending or are out of range.
    #[error("chunk {chunk}: the indices are not ascending or are out of range")]
    Places {
        /// Which chunk.
        chunk: usize,
    },
}

impl CodecError {
    /// Names the first value that is not finite of a block that begins at `start`.
    fn not_finite(block: &[f32], start: usize) -> CodecError {
        let within = block.iter().position(|value| !value.is_finite()).unwrap_or(0);
        CodecError::ValueNotFinite { index: start + within }
    }
}

/// The largest magnitude, or something that is not finite if any value is.
pub(crate) fn largest_magnitude(block: &[f32]) -> f32 {
    // The bit patterns of magnitudes sort like their values, and NaN comes after infinity.
    let bits = block.iter().fold(0, |largest: u32, value| largest.max(value.to_bits() & 0x7fff_ffff));
    f32::from_bits(bits)
}

impl Codec {
    /// Bytes that encode `values` values.
    pub fn encoded_len(&self, values: usize) -> u64 {
        match self {
            Codec::F32 => f32::encoded_len(values),
            Codec::E3M0 => e3m0::encoded_len(values),
            Codec::Uniform { bits } => uniform::encoded_len(*bits, values),
            Codec::Statistical => statistical::encoded_len(values),
            Codec::Sign => sign::encoded_len(values),
            Codec::TopK(top) => top.encoded_len(values),
            Codec::RandK(random) => random.encoded_len(values),
            Codec::Masked => masked::encoded_len(values),
            Codec::Ternary(ternary) => ternary.encoded_len(values),
        }
    }

    /// Appends the encoding of `values` to `out`. `key` seeds any randomness. On an error `out` is
    /// unchanged.
    pub fn encode(&self, values: &[f32], key: u64, out: &mut Vec<u8>) -> Result<(), CodecError> {
        match self {
            Codec::F32 => f32::encode(values, out),
            Codec::E3M0 => e3m0::encode(values, out),
            Codec::Uniform { bits } => uniform::encode(*bits, values, key, out),
            Codec::Statistical => statistical::encode(values, out),
            Codec::Sign => sign::encode(values, out),
            Codec::TopK(top) => top.encode(values, out),
            Codec::RandK(random) => random.encode(values, key, out),
            Codec::Masked => masked::encode(values, out),
            Codec::Ternary(ternary) => ternary.encode(values, out),
        }
    }

    /// Whether `bytes` decode to `values` finite values.
    pub fn check(&self, bytes: &[u8], values: usize) -> Result<(), CodecError> {
        let (expected, found) = (self.encoded_len(values), bytes.len() as u64);
        if expected != found {
            return Err(CodecError::Length { expected, found });
        }
        match self {
            Codec::F32 => f32::check(bytes),
            Codec::E3M0 => e3m0::check(bytes, values),
            Codec::Uniform { bits } => uniform::check(*bits, bytes, values),
            Codec::Statistical => statistical::check(bytes, values),
            Codec::Sign => sign::check(bytes, values),
            Codec::TopK(top) => top.check(bytes, values),
            Codec::RandK(random) => random.check(bytes),
            Codec::Ternary(ternary) => ternary.read(bytes, values, |_, _| {}),
            // Every bit pattern is valid.
            Codec::Masked => Ok(()),
        }
    }

    /// The magnitude at which a codec with f16 values saturates.
    pub(crate) fn ceiling(&self) -> Option<f32> {
        matches!(self, Codec::Statistical | Codec::TopK(TopK { statistical: true, .. }))
            .then(|| half::f16::MAX.to_f32())
    }

    /// Whether the codec drops values and so needs error feedback.
    pub(crate) fn wants_error_feedback(&self) -> bool {
        matches!(self, Codec::Sign | Codec::TopK(_) | Codec::RandK(_) | Codec::Ternary(_))
    }

    /// Whether the compression error is never larger in norm than the input (in expectation, for random
    /// indices).
    pub(crate) fn is_contraction(&self) -> bool {
        !matches!(self, Codec::Uniform { .. })
    }

    /// The contraction factor alpha, if known: the smallest fraction of the input's squared norm that is
    /// preserved. It also holds for a shorter last chunk.
    pub fn contraction(&self) -> Option<f64> {
        match self {
            Codec::F32 => Some(1.0),
            Codec::TopK(TopK { keep, of, statistical: false, .. }) | Codec::RandK(RandK { keep, of, .. }) => {
                Some((f64::from(*keep) / f64::from((*of).max(1))).min(1.0))
            }
            _ => None,
        }
    }

    /// Decodes into `out`, whose length is the number of values. On an error `out` is as it was.
    pub fn decode_into(&self, bytes: &[u8], out: &mut [f32]) -> Result<(), CodecError> {
        self.check(bytes, out.len())?;
        match self.dense() {
            Some(dense) => {
                let chunks = bytes.chunks(dense.bytes).zip(out.chunks_mut(dense.values));
                chunks.for_each(|(bytes, out)| self.decode_chunk(bytes, out));
            }
            None => {
                out.fill(0.0);
                self.for_each_kept(bytes, out.len(), |index, value| out[index] = value);
            }
        }
        Ok(())
    }

    /// `accumulator[i] += weight * value[i]`: a multiplication, then an addition, for every value that is
    /// sent. On an error the accumulator is as it was.
    pub(crate) fn decode_add(
        &self,
        bytes: &[u8],
        weight: f32,
        accumulator: &mut [f32],
    ) -> Result<(), CodecError> {
        self.check(bytes, accumulator.len()).map(|()| self.add_checked(bytes, weight, accumulator))
    }

    /// The same for a payload that has been checked.
    pub(crate) fn add_checked(&self, bytes: &[u8], weight: f32, accumulator: &mut [f32]) {
        let Some(dense) = self.dense() else {
            return self.for_each_kept(bytes, accumulator.len(), |index, value| {
                accumulator[index] += weight * value
            });
        };
        let mut buffer = [0.0; statistical::CHUNK];
        for (bytes, sums) in bytes.chunks(dense.bytes).zip(accumulator.chunks_mut(dense.values)) {
            let decoded = &mut buffer[..sums.len()];
            self.decode_chunk(bytes, decoded);
            for (sum, value) in sums.iter_mut().zip(decoded) {
                *sum += weight * *value;
            }
        }
    }

    /// Visits all values that are sent, in order, in blocks of 256 of which only the last may be shorter:
    /// whatever is not sent is zero. An error may come after some visits.
    pub(crate) fn for_each_block(
        &self,
        bytes: &[u8],
        values: usize,
        mut visit: impl FnMut(&[f32]),
    ) -> Result<(), CodecError> {
        let Some(dense) = self.dense() else {
            let (mut block, mut filled) = ([0.0; BLOCK], 0);
            self.read(bytes, values, |_, value| {
                (block[filled], filled) = (value, filled + 1);
                if filled == BLOCK {
                    visit(&block);
                    filled = 0;
                }
            })?;
            if filled > 0 {
                visit(&block[..filled]);
            }
            return Ok(());
        };
        self.check(bytes, values)?;
        let (mut buffer, mut left) = ([0.0; statistical::CHUNK], values);
        for bytes in bytes.chunks(dense.bytes) {
            let decoded = &mut buffer[..left.min(dense.values)];
            self.decode_chunk(bytes, decoded);
            decoded.chunks(BLOCK).for_each(&mut visit);
            left -= decoded.len();
        }
        Ok(())
    }

    /// Checks a payload and visits its values, in one pass if the check has to decode them. An error may come after some
    /// visits.
    pub(crate) fn read(
        &self,
        bytes: &[u8],
        values: usize,
        visit: impl FnMut(usize, f32),
    ) -> Result<(), CodecError> {
        match self {
            Codec::Ternary(ternary) if bytes.len() as u64 == self.encoded_len(values) => {
                ternary.read(bytes, values, visit)
            }
            _ => self.check(bytes, values).map(|()| self.for_each_value(bytes, values, visit)),
        }
    }

    /// Visits the values that a checked payload sends, with their indices, in ascending order.
    pub(crate) fn for_each_value(&self, bytes: &[u8], values: usize, mut visit: impl FnMut(usize, f32)) {
        let Some(dense) = self.dense() else { return self.for_each_kept(bytes, values, visit) };
        let mut buffer = [0.0; statistical::CHUNK];
        for (bytes, start) in bytes.chunks(dense.bytes).zip((0..values).step_by(dense.values)) {
            let decoded = &mut buffer[..dense.values.min(values - start)];
            self.decode_chunk(bytes, decoded);
            (start..).zip(decoded).for_each(|(at, value)| visit(at, *value));
        }
    }

    /// Whether every value is sent.
    pub fn is_dense(&self) -> bool {
        self.dense().is_some()
    }

    /// Values that are decoded at a time; 1 where not every value is sent.
    pub(crate) fn chunk_values(&self) -> usize {
        self.dense().map_or(1, |chunk| chunk.values)
    }

    /// Decodes the `index`-th chunk of a checked payload of a dense codec.
    pub(crate) fn decode_part(&self, bytes: &[u8], index: usize, out: &mut [f32]) {
        let chunk = self.dense().and_then(|chunk| bytes.chunks(chunk.bytes).nth(index));
        chunk.into_iter().for_each(|bytes| self.decode_chunk(bytes, out));
    }

    /// The size of a full chunk, for a dense codec.
    fn dense(&self) -> Option<Chunk> {
        let (values, bytes) = match self {
            Codec::F32 => (BLOCK, f32::BLOCK_BYTES),
            Codec::E3M0 => (BLOCK, e3m0::BLOCK_BYTES),
            Codec::Uniform { bits } => (BLOCK, uniform::block_bytes(*bits)),
            Codec::Sign => (BLOCK, sign::BLOCK_BYTES),
            Codec::Statistical => (statistical::CHUNK, statistical::CHUNK_BYTES),
            Codec::Masked => (BLOCK, masked::BLOCK_BYTES),
            Codec::TopK(_) | Codec::RandK(_) | Codec::Ternary(_) => return None,
        };
        Some(Chunk { values, bytes })
    }

    /// Decodes one chunk of a checked payload of a dense codec.
    fn decode_chunk(&self, bytes: &[u8], out: &mut [f32]) {
        match self {
            Codec::F32 => f32::decode_block(bytes, out),
            Codec::E3M0 => e3m0::decode_block(bytes, out),
            Codec::Uniform { bits } => uniform::decode_block(*bits, bytes, out),
            Codec::Sign => sign::decode_block(bytes, out),
            Codec::Statistical => statistical::decode_chunk(bytes, out),
            Codec::Masked => masked::decode_block(bytes, out),
            Codec::TopK(_) | Codec::RandK(_) | Codec::Ternary(_) => {}
        }
    }

    /// Visits the values that a sparse codec keeps, with their indices, in ascending order.
    fn for_each_kept(&self, bytes: &[u8], values: usize, visit: impl FnMut(usize, f32)) {
        match self {
            Codec::TopK(top) => top.for_each_kept(bytes, values, visit),
            Codec::RandK(random) => random.for_each_kept(bytes, values, visit),
            // The payload was already checked.
            Codec::Ternary(ternary) => ternary.read(bytes, values, visit).unwrap_or(()),
            Codec::F32
            | Codec::E3M0
            | Codec::Uniform { .. }
            | Codec::Sign
            | Codec::Statistical
            | Codec::Masked => {}
        }
    }
}

/// The unit in which a dense payload is read.
struct Chunk {
    values: usize,
    bytes: usize,
}

#[cfg(test)]
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests compare with libm and measure speed"
)]
mod tests;
