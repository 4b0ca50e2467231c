//! The fixed-point codec of secure aggregation: integers, so that masks cancel exactly in a sum.
//!
//! - Contract: rounded to the nearest multiple of 2^-24, and clamped to 1024; NaN and infinities are
//!   refused. A session refuses larger values before they get here (`masking/fixed_point.rs`).
//! - Size: 8 bytes per value, little-endian, in two's complement: sums wrap around, and so do masks.
//! - Source: fixed-point encodings of secure aggregation (`masking`).

use super::{BLOCK, CodecError};

pub(super) const BLOCK_BYTES: usize = 8 * BLOCK;
/// The fixed-point scale. Ten values of 1024, each with a weight of 2^24, stay below 2^63.
const STEPS: f64 = (1 << 24) as f64;
/// The largest magnitude.
pub(crate) const MAX_MASKED: f32 = 1024.0;

pub(super) fn encoded_len(values: usize) -> u64 {
    8 * values as u64
}

pub(super) fn encode(values: &[f32], out: &mut Vec<u8>) -> Result<(), CodecError> {
    if let Some(index) = values.iter().position(|value| !value.is_finite()) {
        return Err(CodecError::ValueNotFinite { index });
    }
    let lane = |value: &f32| (f64::from(value.clamp(-MAX_MASKED, MAX_MASKED)) * STEPS).round() as i64;
    out.extend(values.iter().flat_map(|value| lane(value).to_le_bytes()));
    Ok(())
}

pub(super) fn decode_block(bytes: &[u8], out: &mut [f32]) {
    for (out, lane) in out.iter_mut().zip(bytes.as_chunks::<8>().0) {
        *out = mean(i64::from_le_bytes(*lane), 1);
    }
}

/// The weighted mean, given the fixed-point sum and the total weight.
pub(crate) fn mean(sum: i64, weight: u64) -> f32 {
    (sum as f64 / (STEPS * weight as f64)) as f32
}
