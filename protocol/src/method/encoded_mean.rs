//! The encoded mean: voters compress the mean of a slot's contributions once more, and all peers apply that *result*.
//!
//! ```text
//! voter:     x = mean / scale;  result = (gain, C(x));  gain = scale |x|^2 / <x, C(x)>
//! all peers: outer <- step(outer, gain C(x))
//! ```
//!
//! A biased codec shortens the mean. The gain restores its length, so the error is orthogonal to the mean and acts as
//! noise. That replaces error feedback, whose residual every new or lagging voter would have to download.
//!
//! The result is cut into pieces of equal length. Each is a blob, so a peer can pass one on before it has the others. A
//! piece is its index (one byte), the gain (f32, little-endian) and its part of the codec's payload, padded with zeros.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::{Codec, CodecError, largest_magnitude};
use super::threads::Threads;

/// Bytes of a piece's index and gain.
const HEADER: usize = 5;
/// The largest value is scaled to this, which keeps small means within the range of the codecs' 16-bit floats.
const RANGE: f32 = 256.0;

/// How the voters encode a slot's mean.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EncodedMean {
    /// The codec of the result.
    pub codec: Codec,
    /// The number of blobs into which the result is cut.
    pub pieces: u8,
}

impl Default for EncodedMean {
    fn default() -> EncodedMean {
        EncodedMean { codec: Codec::Statistical, pieces: 16 }
    }
}

impl EncodedMean {
    pub(crate) const MAX_PIECES: u8 = 32;

    pub(crate) fn is_possible(self) -> bool {
        let is_plain = self.codec.is_possible() && self.codec != Codec::Masked;
        is_plain && (1..=EncodedMean::MAX_PIECES).contains(&self.pieces)
    }

    /// The bytes of one piece of the result for a fragment of `values` values.
    pub fn piece_bytes(self, values: usize) -> u64 {
        HEADER as u64 + self.codec.encoded_len(values).div_ceil(self.pieces.into())
    }

    /// The bytes of all pieces.
    pub(crate) fn bytes(self, values: usize) -> u64 {
        self.piece_bytes(values) * u64::from(self.pieces)
    }

    /// Encodes a mean. `seed` decides any stochastic rounding.
    pub(crate) fn encode(
        self,
        threads: Threads,
        mut mean: Vec<f32>,
        seed: u64,
    ) -> Result<Vec<Vec<u8>>, CodecError> {
        let scale = (largest_magnitude(&mean) / RANGE).max(f32::MIN_POSITIVE);
        mean.iter_mut().for_each(|value| *value /= scale);
        let mut payload = threads.encode(self.codec, &mean, seed)?;

        let square = mean.iter().fold(0.0, |sum, value| sum + f64::from(*value) * f64::from(*value));
        let mut kept = 0.0;
        self.codec
            .for_each_value(&payload, mean.len(), |at, value| kept += f64::from(mean[at]) * f64::from(value));
        let gain = if kept > 0.0 { (f64::from(scale) * square / kept) as f32 } else { 0.0 };

        let part = self.piece_bytes(mean.len()) as usize - HEADER;
        payload.resize(part * usize::from(self.pieces), 0);
        let piece = |(index, part): (u8, &[u8])| [&[index][..], &gain.to_le_bytes(), part].concat();
        Ok((0..).zip(payload.chunks(part)).map(piece).collect())
    }

    /// The `values` values that the pieces of a result stand for.
    pub(crate) fn decode(
        self,
        threads: Threads,
        pieces: &[Vec<u8>],
        values: usize,
    ) -> Result<Vec<f32>, CodecError> {
        let (expected, mut gain, mut payload) = (self.piece_bytes(values), 0.0, Vec::new());
        for piece in pieces {
            match piece.split_first_chunk::<HEADER>() {
                Some(([_, bits @ ..], part)) if piece.len() as u64 == expected => {
                    gain = f32::from_le_bytes(*bits);
                    payload.extend_from_slice(part);
                }
                _ => return Err(CodecError::Length { expected, found: piece.len() as u64 }),
            }
        }
        payload.truncate(self.codec.encoded_len(values) as usize);
        self.codec.check(&payload, values)?;
        let mut mean = vec![0.0; values];
        threads.sum(self.codec, &mut mean, |section, sums| {
            self.codec.add_checked(&payload[section.bytes.clone()], gain, sums);
        });
        Ok(mean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(codec: &str, pieces: u8, mean: &[f32]) -> Vec<f32> {
        let encoding = EncodedMean { codec: codec.parse().unwrap(), pieces };
        let pieces = encoding.encode(Threads::ONE, mean.to_vec(), 7).unwrap();
        assert_eq!(pieces.iter().map(|piece| piece.len() as u64).sum::<u64>(), encoding.bytes(mean.len()));
        encoding.decode(Threads::ONE, &pieces, mean.len()).unwrap()
    }

    /// By hand: the signs times the mean magnitude 2 have a product of 8 with (3, -1), whose square is 10.
    #[test]
    fn the_gain_restores_what_the_codec_shortens() {
        assert_eq!(
            round_trip("sign", 2, &[3.0, -1.0]).iter().map(|value| (value * 1e3).round()).collect::<Vec<_>>(),
            [2500.0, -2500.0]
        );
    }

    #[test]
    fn the_error_is_orthogonal_to_the_mean_at_any_scale() {
        for codec in ["stat2", "e3m0", "int4", "ternary-768", "top-64/4096-stat2", "f32"] {
            for (scale, pieces) in [(1e-12, 1), (1e-3, 8), (1e15, 32)] {
                let mean: Vec<f32> =
                    (0..5000).map(|at| scale * ((at * 7919 % 1013) as f32 - 500.0)).collect();
                let decoded = round_trip(codec, pieces, &mean);
                let dot = |other: &[f32]| {
                    mean.iter().zip(other).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum::<f64>()
                };
                assert!((dot(&decoded) / dot(&mean) - 1.0).abs() < 1e-5, "{codec} at {scale}");
            }
        }
    }

    #[test]
    fn zeros_stay_zeros_and_a_short_piece_is_refused() {
        assert_eq!(round_trip("stat2", 32, &[0.0; 3]), [0.0; 3]);
        let encoding = EncodedMean::default();
        let mut pieces = encoding.encode(Threads::ONE, vec![1.0; 100], 0).unwrap();
        pieces[3].pop();
        assert!(encoding.decode(Threads::ONE, &pieces, 100).is_err());
        assert!(encoding.decode(Threads::ONE, &pieces[..2], 100).is_err());
    }
}
