//! The number formats of stored weights: floats, and blocks of 8-bit or 4-bit codes with one scale each.

use safetensors::tensor::Dtype;

/// The values that share a scale, which is their largest magnitude.
pub(crate) const BLOCK: usize = 64;

/// The levels of NormalFloat4 (Dettmers et al. 2023, QLoRA, arXiv 2305.14314, appendix E).
pub(crate) const LEVELS: [f32; 16] = [
    -1.0,
    -0.696_192_8,
    -0.525_073_05,
    -0.394_917_5,
    -0.284_441_38,
    -0.184_773_43,
    -0.091_050_036,
    0.0,
    0.079_580_3,
    0.160_930_2,
    0.246_112_3,
    0.337_915_24,
    0.440_709_83,
    0.562_617,
    0.722_956_84,
    1.0,
];
/// The two levels that each byte stands for.
static LEVEL_PAIRS: [[f32; 2]; 256] = {
    let (mut pairs, mut code) = ([[0.0; 2]; 256], 0);
    while code < 256 {
        pairs[code] = [LEVELS[code >> 4], LEVELS[code & 15]];
        code += 1;
    }
    pairs
};

/// A lossy format for the matrices of a frozen model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantization {
    /// Integers from -127 to 127.
    Int8,
    /// NormalFloat4. The first of two values is in a byte's high bits.
    Nf4,
}

/// How some adjacent weights are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Packing {
    F32,
    F16,
    Bf16,
    Quantized(Quantization),
}

impl Packing {
    /// The bits of a value, without the scales.
    pub(crate) fn bits(self) -> usize {
        match self {
            Packing::F32 => 32,
            Packing::F16 | Packing::Bf16 => 16,
            Packing::Quantized(codes) => 4 * codes.code_bytes(2),
        }
    }

    /// Rounds values to this format, and returns their bytes, followed by their scales if they have any.
    pub(crate) fn round(self, values: &mut [f32]) -> Vec<u8> {
        let (dtype, bytes): (_, Vec<u8>) = match self {
            Packing::F32 => (Dtype::F32, values.iter().flat_map(|value| value.to_le_bytes()).collect()),
            Packing::F16 => (
                Dtype::F16,
                values.iter().flat_map(|value| half::f16::from_f32(*value).to_le_bytes()).collect(),
            ),
            Packing::Bf16 => (
                Dtype::BF16,
                values.iter().flat_map(|value| half::bf16::from_f32(*value).to_le_bytes()).collect(),
            ),
            Packing::Quantized(quantization) => {
                let mut codes = Vec::new();
                values.chunks(BLOCK).for_each(|block| quantization.encode(block, &mut codes));
                let scales: Vec<u8> =
                    values.chunks(BLOCK).flat_map(|block| scale_of(block).to_le_bytes()).collect();
                quantization.decode(&codes, &scales, 0, values);
                return [codes, scales].concat();
            }
        };
        Encoded::Floats(dtype, &bytes).widen(0, values);
        bytes
    }
}

impl Quantization {
    /// The bytes of the codes and scales of `len` values.
    pub(super) fn bytes(self, len: usize) -> usize {
        self.code_bytes(len) + 4 * len.div_ceil(BLOCK)
    }

    pub(super) fn code_bytes(self, len: usize) -> usize {
        match self {
            Quantization::Int8 => len,
            Quantization::Nf4 => len.div_ceil(2),
        }
    }

    /// The type of the codes in a file.
    pub(super) fn dtype(self) -> Dtype {
        match self {
            Quantization::Int8 => Dtype::I8,
            Quantization::Nf4 => Dtype::U8,
        }
    }

    /// Appends the codes of one block, each for the nearest level.
    pub(super) fn encode(self, block: &[f32], codes: &mut Vec<u8>) {
        let scale = scale_of(block).max(f32::MIN_POSITIVE);
        let level = |value: f32| {
            let twice = 2.0 * (value / scale);
            LEVELS.windows(2).filter(|pair| twice > pair[0] + pair[1]).count() as u8
        };
        match self {
            Quantization::Int8 => {
                codes.extend(block.iter().map(|value| (value / scale * 127.0).round() as i8 as u8))
            }
            Quantization::Nf4 => {
                codes.extend(
                    block
                        .chunks(2)
                        .map(|pair| level(pair[0]) << 4 | pair.get(1).map_or(0, |low| level(*low))),
                );
            }
        }
    }

    /// Decodes a tensor's values from `start` on.
    fn decode(self, codes: &[u8], scales: &[u8], mut start: usize, mut into: &mut [f32]) {
        while !into.is_empty() {
            let (index, skipped) = (start / BLOCK, start % BLOCK);
            let scale = f32::from_le_bytes(scales.as_chunks().0[index]);
            let (own, behind) = into.split_at_mut((BLOCK - skipped).min(into.len()));
            match self {
                Quantization::Int8 => widen_int8(&codes[start..], scale / 127.0, own),
                Quantization::Nf4 => {
                    let pair = |code: u8| LEVEL_PAIRS[usize::from(code)].map(|level| level * scale);
                    let (odd, rest) = own.split_at_mut(start % 2);
                    odd.fill(pair(codes[start / 2])[1]);
                    let ((pairs, last), codes) = (rest.as_chunks_mut(), &codes[start.div_ceil(2)..]);
                    pairs.iter_mut().zip(codes).for_each(|(values, code)| *values = pair(*code));
                    last.iter_mut().for_each(|value| *value = pair(codes[pairs.len()])[0]);
                }
            }
            (start, into) = (start + own.len(), behind);
        }
    }
}

/// The bytes of one tensor.
#[derive(Clone, Copy)]
pub(super) enum Encoded<'a> {
    Floats(Dtype, &'a [u8]),
    /// Codes, and their scales.
    Quantized(Quantization, &'a [u8], &'a [u8]),
}

impl Encoded<'_> {
    /// Converts the values from `start` on.
    pub(super) fn widen(self, start: usize, into: &mut [f32]) {
        match self {
            Encoded::Floats(dtype, bytes) => widen(dtype, &bytes[start * dtype.bitsize() / 8..], into),
            Encoded::Quantized(quantization, codes, scales) => {
                quantization.decode(codes, scales, start, into)
            }
        }
    }

    /// Brings `len` values at each of the `starts` into the cache. The CPU does not foresee jumps between them, but it overlaps
    /// the loads of a tight loop.
    pub(super) fn prefetch(self, starts: impl Iterator<Item = usize>, len: usize) {
        const CACHE_LINE: usize = 64;
        let (bits, bytes, scales) = match self {
            Encoded::Floats(dtype, bytes) => (dtype.bitsize(), bytes, &[][..]),
            Encoded::Quantized(quantization, codes, scales) => {
                (Packing::Quantized(quantization).bits(), codes, scales)
            }
        };
        let mut loaded = 0;
        for start in starts {
            let run = bytes.get(start * bits / 8..(start + len) * bits / 8).unwrap_or_default();
            for byte in run.iter().step_by(CACHE_LINE).chain(run.last()).chain(scales.get(start / BLOCK * 4))
            {
                loaded ^= byte;
            }
        }
        std::hint::black_box(loaded);
    }
}

pub(super) fn scale_of(block: &[f32]) -> f32 {
    block.iter().fold(0.0, |largest, value| largest.max(value.abs()))
}

vectorised! {
    fn widen_int8(codes: &[u8], step: f32, into: &mut [f32]) {
        let _ = FMA;
        copy(codes, into, |[code]| f32::from(code as i8) * step);
    }
}

vectorised! {
    /// Converts the first values of `bytes`, which are F32, F16 or BF16.
    pub(super) fn widen(dtype: Dtype, bytes: &[u8], into: &mut [f32]) {
        let _ = FMA;
        match dtype {
            Dtype::F16 => copy(bytes, into, |bytes| half(u16::from_le_bytes(bytes))),
            Dtype::BF16 => copy(bytes, into, |bytes| f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)),
            _ => copy(bytes, into, f32::from_le_bytes),
        }
    }
}

#[inline(always)]
fn copy<const N: usize>(bytes: &[u8], into: &mut [f32], convert: impl Fn([u8; N]) -> f32) {
    for (into, bytes) in into.iter_mut().zip(bytes.as_chunks::<N>().0) {
        *into = convert(*bytes);
    }
}

/// An IEEE half-precision number, exactly.
#[inline(always)]
fn half(bits: u16) -> f32 {
    let sign = u32::from(bits >> 15) << 31;
    let exponent = u32::from(bits >> 10 & 0x1f);
    let fraction = u32::from(bits & 0x3ff);
    match exponent {
        // Zero and subnormal: the fraction counts units of 2^-24.
        0 => f32::from_bits((fraction as f32 / 16_777_216.0).to_bits() | sign),
        0x1f => f32::from_bits(sign | 0x7f80_0000 | fraction << 13),
        _ => f32::from_bits(sign | (exponent + 112) << 23 | fraction << 13),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_the_nearest_levels_of_their_block() {
        // The second block has a scale of 2 and an odd length.
        let mut values = vec![0.0; BLOCK];
        values.extend([-2.0, 0.5, 1.0, 0.07, 1.5]);
        let scales: Vec<u8> = values.chunks(BLOCK).flat_map(|block| scale_of(block).to_le_bytes()).collect();
        let int8 = [-127.0, 32.0, 64.0, 4.0, 95.0].map(|code| code / 127.0);
        let nf4 = [-1.0, 0.246_112_3, 0.440_709_83, 0.0, 0.722_956_84];
        for (quantization, levels) in [(Quantization::Int8, int8), (Quantization::Nf4, nf4)] {
            let mut codes = Vec::new();
            values.chunks(BLOCK).for_each(|block| quantization.encode(block, &mut codes));
            assert_eq!(codes.len() + scales.len(), quantization.bytes(values.len()));
            let mut decoded = [9.0; 6];
            quantization.decode(&codes, &scales, BLOCK - 1, &mut decoded);
            assert_eq!(decoded[0], 0.0);
            assert!(
                decoded[1..].iter().zip(levels).all(|(found, level)| (found - 2.0 * level).abs() < 1e-6),
                "{decoded:?}"
            );
        }
    }

    #[test]
    fn four_bit_codes_are_decoded_from_any_position() {
        let expected: Vec<f32> = (0..BLOCK + 16).map(|at| LEVELS[at * 7 % 16]).collect();
        let (mut codes, scales) = (Vec::new(), [1f32.to_le_bytes(); 2].concat());
        expected.chunks(BLOCK).for_each(|block| Quantization::Nf4.encode(block, &mut codes));
        for start in 0..expected.len() {
            for end in start..=expected.len() {
                let mut decoded = vec![9.0; end - start];
                Quantization::Nf4.decode(&codes, &scales, start, &mut decoded);
                assert_eq!(decoded, expected[start..end]);
            }
        }
    }

    #[test]
    fn halves_are_widened_exactly() {
        for (bits, value) in
            [(0x3c00, 1.0), (0xc000, -2.0), (0x7bff, 65_504.0), (0x0001, 5.960_464_5e-8), (0x8000, -0.0)]
        {
            assert_eq!(half(bits).to_bits(), f32::to_bits(value), "{bits:#x}");
        }
        assert_eq!(half(0x03ff), 1023.0 / 16_777_216.0);
        assert_eq!(half(0x7c00), f32::INFINITY);
        assert!(half(0x7e00).is_nan());
    }
}
