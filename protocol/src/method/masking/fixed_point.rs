//! The fixed-point form of a session's masked updates.
//!
//! Masks are added to words of 64 bits. A weight takes one word, as in [`Codec::Masked`]. Gradients and statistics are in the units
//! of the data, so each takes several words, which are its digits. A digit leaves room for the sum of all sites, so no carry has to
//! pass from one word to the next.

use super::{Mask, unmasked_sum};
use crate::method::codec::{self, Codec};

/// The largest site weight that keeps a sum within its words.
pub(crate) const MAX_SITE_WEIGHT: u64 = 1 << 24;

/// Below 2^50 for up to 16 sites, in steps of 2^-44.
const GRADIENT: Wide = Wide { words: 2, fraction_bits: 44, digit_bits: 59 };
/// Every finite f32 for up to 16 sites, in steps of 2^-143.
const STATISTIC: Wide = Wide { words: 5, fraction_bits: 143, digit_bits: 59 };

/// How many values of each format an update has, in their order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FixedPoint {
    pub weights: usize,
    pub gradients: usize,
    pub statistics: usize,
    /// The most updates in a sum.
    pub sites: usize,
}

/// A value that its format cannot represent.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct OutOfRange {
    pub index: usize,
    pub limit: f32,
}

impl FixedPoint {
    /// The bytes by which an update is longer than one word per value.
    pub(crate) fn wide_bytes(self) -> u64 {
        let extra = |values: usize, wide: Wide| (values as u64).saturating_mul(8 * (wide.words as u64 - 1));
        extra(self.gradients, GRADIENT).saturating_add(extra(self.statistics, STATISTIC))
    }

    pub(crate) fn words(self) -> usize {
        self.weights + self.gradients * GRADIENT.words + self.statistics * STATISTIC.words
    }

    /// The format of each value after the weights, and the index of its first word.
    fn wide(self) -> impl Iterator<Item = (Wide, usize)> {
        let digit_bits = 63 - self.sites.next_power_of_two().ilog2() as i32;
        let run = |wide: Wide, values: usize, start: usize| {
            let wide = Wide { digit_bits, ..wide };
            (0..values).map(move |index| (wide, start + index * wide.words))
        };
        let statistics = run(STATISTIC, self.statistics, self.weights + self.gradients * GRADIENT.words);
        run(GRADIENT, self.gradients, self.weights).chain(statistics)
    }

    /// Encodes an update, or names its first value that does not fit.
    pub(crate) fn encode(self, values: &[f32]) -> Result<Vec<u8>, OutOfRange> {
        let limits = std::iter::repeat_n(codec::MAX_MASKED, self.weights)
            .chain(self.wide().map(|(wide, _)| wide.limit()));
        for (index, (value, limit)) in values.iter().zip(limits).enumerate() {
            if !(-limit..=limit).contains(value) {
                return Err(OutOfRange { index, limit });
            }
        }
        let (weights, rest) = values.split_at(self.weights);
        let mut bytes = Vec::with_capacity(8 * self.words());
        Codec::Masked.encode(weights, 0, &mut bytes).expect("values within their limits are finite");
        bytes.resize(8 * self.words(), 0);
        let words = bytes.as_chunks_mut().0;
        self.wide().zip(rest).for_each(|((wide, at), value)| wide.write(f64::from(*value), &mut words[at..]));
        Ok(bytes)
    }

    /// Multiplies an encoded update by its site's weight. That is exact, since both factors have at most 24 significant bits.
    pub(crate) fn multiply(self, bytes: &mut [u8], weight: u64) {
        let words = bytes.as_chunks_mut::<8>().0;
        for word in words.iter_mut().take(self.weights) {
            *word = u64::from_le_bytes(*word).wrapping_mul(weight).to_le_bytes();
        }
        for (wide, at) in self.wide() {
            wide.write(wide.read(&words[at..]) * weight as f64, &mut words[at..]);
        }
    }

    /// The weighted mean of masked updates whose weights add up to `weight`.
    pub(crate) fn mean<'a>(
        self,
        blobs: impl Iterator<Item = &'a [u8]>,
        masks: &[Mask],
        weight: u64,
    ) -> Vec<f32> {
        let sum = unmasked_sum(blobs, masks, self.words());
        let words = sum.as_chunks::<8>().0;
        let weights =
            words[..self.weights].iter().map(|word| codec::masked_mean(i64::from_le_bytes(*word), weight));
        weights
            .chain(self.wide().map(|(wide, at)| (wide.read(&words[at..]) / weight as f64) as f32))
            .collect()
    }
}

/// A number of several words: signed digits, the lowest first.
#[derive(Clone, Copy)]
struct Wide {
    words: usize,
    fraction_bits: i32,
    digit_bits: i32,
}

impl Wide {
    /// The largest magnitude that fits with any site weight.
    fn limit(self) -> f32 {
        ((self.unit(self.words) / MAX_SITE_WEIGHT as f64) as f32).next_down()
    }

    /// The value of a 1 in this digit, which is a power of two.
    fn unit(self, digit: usize) -> f64 {
        f64::from_bits(((1023 + self.digit_bits * digit as i32 - self.fraction_bits) as u64) << 52)
    }

    fn write(self, value: f64, words: &mut [[u8; 8]]) {
        let mut rest = (value / self.unit(0)).round() * self.unit(0);
        for index in (0..self.words).rev() {
            let digit = (rest / self.unit(index)) as i64;
            rest -= digit as f64 * self.unit(index);
            words[index] = digit.to_le_bytes();
        }
    }

    fn read(self, words: &[[u8; 8]]) -> f64 {
        (0..self.words)
            .rev()
            .fold(0.0, |sum, index| sum + i64::from_le_bytes(words[index]) as f64 * self.unit(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: FixedPoint = FixedPoint { weights: 1, gradients: 1, statistics: 1, sites: 10 };

    fn mean(sites: &[([f32; 3], u64)]) -> Vec<f32> {
        let weighted = |(values, weight): &([f32; 3], u64)| {
            let mut bytes = FORMAT.encode(values).unwrap();
            FORMAT.multiply(&mut bytes, *weight);
            bytes
        };
        let blobs: Vec<Vec<u8>> = sites.iter().map(weighted).collect();
        FORMAT.mean(blobs.iter().map(Vec::as_slice), &[], sites.iter().map(|site| site.1).sum())
    }

    #[test]
    fn the_words_are_those_of_the_wire_format() {
        let words: [i64; 8] = [1 << 24, -(1 << 43), -1, 0, 0, 3 << 25, 0, 0];
        assert_eq!(FORMAT.encode(&[1.0, -32_768.5, 3.0]).unwrap(), words.map(i64::to_le_bytes).concat());
        assert_eq!(FORMAT.wide_bytes(), 40);
    }

    #[test]
    fn values_in_raw_units_keep_their_precision() {
        for (gradient, statistic) in [(1e-8, 1e-30), (1e-3, 1e-12), (1e6, 4e8), (3e4, 1e14), (1e14, 1e37)] {
            let site = |factor: f32| [factor, factor * gradient, factor * statistic];
            // (3 * 100 - 700 + 8 * 200) / 1000 = 1.2
            let found = mean(&[(site(3.0), 100), (site(-1.0), 700), (site(8.0), 200)]);
            assert!(
                found.iter().zip(site(1.2)).all(|(found, exact)| (found / exact - 1.0).abs() < 3e-6),
                "{found:?}"
            );
        }
    }

    #[test]
    fn the_largest_values_of_the_heaviest_sites_fit_and_larger_ones_are_refused() {
        let largest = [1024.0, ((1u64 << 50) as f32).next_down(), f32::MAX];
        for values in [largest, largest.map(|value| -value)] {
            assert_eq!(mean(&[(values, MAX_SITE_WEIGHT); 10]), values);
        }
        let (format, values) = (FixedPoint { sites: 32, ..FORMAT }, [1023.0, 2.8e14, 1.06e37]);
        let mut bytes = format.encode(&values).unwrap();
        format.multiply(&mut bytes, MAX_SITE_WEIGHT - 1);
        assert_eq!(format.mean([&bytes[..]; 32].into_iter(), &[], 32 * (MAX_SITE_WEIGHT - 1)), values);
        for (index, limit) in largest.into_iter().enumerate() {
            for value in [limit.next_up(), -limit.next_up(), f32::NAN] {
                let mut values = [0.0; 3];
                values[index] = value;
                assert_eq!(FORMAT.encode(&values), Err(OutOfRange { index, limit }));
            }
        }
    }
}
