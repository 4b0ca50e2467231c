//! Aggregates a slot's contributions into one update, with optional norm clipping.
//!
//! The weighted mean is here; the Byzantine-robust rules are in `robust`.
//!
//! Source: the weighted mean of Douillard et al. 2025, arXiv 2501.18512, equation 2. Weighting by
//! tokens, clipping and capped weights are ours.
//!
//! Contributions are decoded and added in the given order, which is that of the members' keys, with
//! weights `tokens as f32 / total as f32`. Norms are computed from the decoded values with a fixed
//! reduction tree. A contribution whose norm is not finite is rejected. Every value is therefore below
//! 1.9e19, and no feasible number of outer steps makes the state infinite.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::{Codec, CodecError};
use super::norm::{decoded_norm, norm};
use super::one_byte::LogError;
use super::robust::{self, Combine};
use super::threads::Threads;

/// Updates with a smaller norm are treated as having no direction: their squares underflow in f32, so
/// the computed norm is too small and dividing by it would inflate them.
pub(crate) const SHORTEST: f32 = 1.0e-12;

/// Norms are clipped to `factor` times their lower median.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clip {
    /// The clipping threshold, as a multiple of the median norm.
    pub factor: f32,
}

/// One counted contribution.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contribution {
    /// The encoded difference.
    pub bytes: Vec<u8>,
    /// Its weight.
    pub tokens: u64,
    /// The number of slots that its author was selected for and missed since it was last counted.
    pub missed: u32,
}

/// What the manifest says about aggregation.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Rules {
    /// How contributions are encoded.
    pub codec: Codec,
    /// The aggregation rule.
    pub combine: Combine,
    /// Whether and how norms are clipped.
    pub clip: Option<Clip>,
    /// The largest number of missed slots that raises a clipping threshold.
    pub max_lag: u32,
}

impl Rules {
    /// The mean without clipping.
    pub const fn plain(codec: Codec) -> Rules {
        Rules { codec, combine: Combine::Mean, clip: None, max_lag: 0 }
    }
}

/// The norm and weight of each contribution, in their order.
#[derive(Clone, PartialEq, Debug)]
pub struct Aggregate {
    /// Norms of the decoded values.
    pub norms: Vec<f32>,
    /// The factor applied to each contribution: for the mean, its clipping factor times its share of the
    /// tokens; for the mean of directions, its share divided by its norm.
    pub weights: Vec<f32>,
}

impl Aggregate {
    /// For a mean: the weighted mean of the clipped norms.
    pub(crate) fn mean_norm(&self) -> f32 {
        self.norms.iter().zip(&self.weights).fold(0.0, |sum, (norm, weight)| sum + weight * norm)
    }
}

/// Why a contribution cannot be aggregated. Errors come with the contribution's index.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MethodError {
    /// The payload does not decode.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The payload is not a valid log of a batch of steps.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The values are so large that their norm is not finite.
    #[error("the update's norm is NaN or infinite")]
    Norm,
    /// The tokens up to this contribution overflow, or those of all add up to zero.
    #[error("the slot's token counts add up to zero or overflow")]
    Tokens,
}

/// Writes the aggregate of `contributions` into `out`, which is as long as the fragment.
///
/// Without contributions the result is zero, and the slot takes no outer step. After an error the
/// contents of `out` are unspecified.
pub fn aggregate(
    threads: Threads,
    rules: Rules,
    contributions: &[Contribution],
    out: &mut [f32],
) -> Result<Aggregate, (usize, MethodError)> {
    if contributions.is_empty() {
        out.fill(0.0);
        return Ok(Aggregate { norms: Vec::new(), weights: Vec::new() });
    }
    let norms = norms(threads, rules.codec, contributions, out.len())?;
    let shares = shares(contributions.iter().map(|one| one.tokens))?;
    let clips = clips(rules.clip, contributions.iter().map(|one| one.missed.min(rules.max_lag)), &norms);
    let weights: Vec<f32> = match rules.combine {
        Combine::Median | Combine::TrimmedMean { .. } => {
            out.fill(0.0);
            robust::combine(rules.combine, rules.codec, contributions, &clips, out);
            return Ok(Aggregate { norms, weights: clips });
        }
        Combine::Mean | Combine::EncodedMean(_) | Combine::FedHyper(_) => {
            shares.iter().zip(&clips).map(|(share, clip)| share * clip).collect()
        }
        // Normalize each update; one of zero length has no direction.
        Combine::RadialDirectional => {
            let unit = |(share, norm): (&f32, &f32)| if *norm > SHORTEST { share / norm } else { 0.0 };
            shares.iter().zip(&norms).map(unit).collect()
        }
    };
    weighted_sum(threads, rules.codec, contributions, &weights, out);
    if rules.combine == Combine::RadialDirectional {
        let lengths = shares.iter().zip(&clips).zip(&norms).map(|((share, clip), norm)| share * clip * norm);
        set_length(out, lengths.fold(0.0, |sum, length| sum + length));
    }
    Ok(Aggregate { norms, weights })
}

/// Writes the weighted sum of checked contributions into `out`.
pub(super) fn weighted_sum(
    threads: Threads,
    codec: Codec,
    contributions: &[Contribution],
    weights: &[f32],
    out: &mut [f32],
) {
    threads.sum(codec, out, |section, sums| {
        sums.fill(0.0);
        for (contribution, weight) in contributions.iter().zip(weights) {
            codec.add_checked(&contribution.bytes[section.bytes.clone()], *weight, sums);
        }
    });
}

/// Rescales a mean of directions to `length`. If the directions cancelled out, it stays 0.
fn set_length(direction: &mut [f32], length: f32) {
    let norm = norm(direction);
    if norm > 0.0 {
        let scale = length / norm;
        direction.iter_mut().for_each(|value| *value *= scale);
    }
}

/// Also checks the payloads.
pub(crate) fn norms(
    threads: Threads,
    codec: Codec,
    contributions: &[Contribution],
    values: usize,
) -> Result<Vec<f32>, (usize, MethodError)> {
    let norm = |(index, contribution): (usize, &Contribution)| {
        let norm = decoded_norm(codec, &contribution.bytes, values);
        let norm = norm.map_err(|error| (index, error.into()))?;
        if norm.is_finite() { Ok(norm) } else { Err((index, MethodError::Norm)) }
    };
    threads.map(contributions.iter().enumerate().collect(), norm).into_iter().collect()
}

/// Each weight as a fraction of their sum.
pub(super) fn shares(weights: impl Iterator<Item = u64> + Clone) -> Result<Vec<f32>, (usize, MethodError)> {
    let mut total = 0u64;
    for (index, weight) in weights.clone().enumerate() {
        total = total.checked_add(weight).ok_or((index, MethodError::Tokens))?;
    }
    if total == 0 {
        return Err((0, MethodError::Tokens));
    }
    Ok(weights.map(|weight| weight as f32 / total as f32).collect())
}

/// The clipping factor of each norm. `wider` raises each threshold by that many medians.
pub(super) fn clips(clip: Option<Clip>, wider: impl Iterator<Item = u32>, norms: &[f32]) -> Vec<f32> {
    let Some(clip) = clip else { return vec![1.0; norms.len()] };
    let median = median(norms.to_vec()).unwrap_or(0.0);
    let scale = |(wider, norm): (u32, &f32)| {
        let bound = clip.factor * median * wider.saturating_add(1) as f32;
        if *norm > bound { bound / *norm } else { 1.0 }
    };
    wider.zip(norms).map(scale).collect()
}

/// The lower median, so that exactly half of the contributors cannot raise the threshold.
pub(super) fn median(mut sizes: Vec<f32>) -> Option<f32> {
    sizes.sort_unstable_by(f32::total_cmp);
    sizes.get(sizes.len().checked_sub(1)? / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(values: &[f32], tokens: u64, missed: u32) -> Contribution {
        let mut bytes = Vec::new();
        Codec::F32.encode(values, 1, &mut bytes).unwrap();
        Contribution { bytes, tokens, missed }
    }

    fn rules(factor: Option<f32>) -> Rules {
        Rules { clip: factor.map(|factor| Clip { factor }), max_lag: 4, ..Rules::plain(Codec::F32) }
    }

    #[test]
    fn the_mean_is_weighted_by_tokens_in_the_given_order() {
        let mut mean = [9.0; 2];
        let parts = [part(&[4.0, 0.0], 1, 0), part(&[0.0, 8.0], 3, 0)];
        let found = aggregate(Threads::ONE, rules(None), &parts, &mut mean).unwrap();
        assert_eq!((mean, found.weights, found.norms), ([1.0, 6.0], vec![0.25, 0.75], vec![4.0, 8.0]));
        // The order matters in the last bit, so it is part of the contract.
        let big = [part(&[1.0e8], 1, 0), part(&[-1.0e8], 1, 0), part(&[3.0], 1, 0)];
        let third = 1.0f32 / 3.0;
        let mut mean = [0.0];
        aggregate(Threads::ONE, rules(None), &big, &mut mean).unwrap();
        assert_eq!(mean[0].to_bits(), (third * 1.0e8 + third * -1.0e8 + third * 3.0).to_bits());
    }

    #[test]
    fn directions_and_lengths_are_averaged_apart() {
        let rules = Rules { combine: Combine::RadialDirectional, ..rules(None) };
        let mut mean = [9.0; 2];
        // East with length 3 and north with length 1, equally weighted, give north-east with length 2.
        aggregate(Threads::ONE, rules, &[part(&[3.0, 0.0], 1, 0), part(&[0.0, 1.0], 1, 0)], &mut mean)
            .unwrap();
        assert!((mean[0] - 2.0f32.sqrt()).abs() < 1e-6 && mean[0].to_bits() == mean[1].to_bits(), "{mean:?}");
        // Parallel updates give their mean, opposite ones give zero, and a zero update has no direction.
        aggregate(Threads::ONE, rules, &[part(&[3.0, 0.0], 3, 0), part(&[1.0, 0.0], 1, 0)], &mut mean)
            .unwrap();
        assert_eq!(mean, [2.5, 0.0]);
        aggregate(Threads::ONE, rules, &[part(&[3.0, 0.0], 1, 0), part(&[-1.0, 0.0], 1, 0)], &mut mean)
            .unwrap();
        assert_eq!(mean, [0.0, 0.0]);
        aggregate(Threads::ONE, rules, &[part(&[3.0, 4.0], 1, 0), part(&[0.0, 0.0], 3, 0)], &mut mean)
            .unwrap();
        assert_eq!(mean, [0.75, 1.0]);
    }

    #[test]
    fn without_contributions_the_mean_is_zero() {
        let mut mean = [9.0; 2];
        assert_eq!(aggregate(Threads::ONE, rules(None), &[], &mut mean).unwrap().weights, []);
        assert_eq!(mean, [0.0; 2]);
    }

    #[test]
    fn norms_are_clipped_to_medians_widened_by_missed_slots() {
        let mut mean = [0.0];
        // The median of 1, 2 and 64 is 2.
        let three = [part(&[1.0], 1, 0), part(&[2.0], 1, 0), part(&[64.0], 2, 0)];
        let weights = aggregate(Threads::ONE, rules(Some(2.0)), &three, &mut mean).unwrap().weights;
        assert_eq!(weights, [0.25, 0.25, 0.5 * (4.0 / 64.0)]);
        assert_eq!(mean, [2.75]);
        let lagging = [part(&[1.0], 1, 0), part(&[2.0], 1, 0), part(&[64.0], 2, 3)];
        let weights = aggregate(Threads::ONE, rules(Some(2.0)), &lagging, &mut mean).unwrap().weights;
        assert_eq!(weights[2], 0.5 * (16.0 / 64.0));
        let long_gone = [part(&[1.0], 1, 0), part(&[2.0], 1, 0), part(&[64.0], 2, 99)];
        let weights = aggregate(Threads::ONE, rules(Some(2.0)), &long_gone, &mut mean).unwrap().weights;
        assert_eq!(weights[2], 0.5 * (20.0 / 64.0));
        // With two or four contributions, half of them cannot raise the median.
        let four = [part(&[1.0], 1, 0), part(&[2.0], 1, 0), part(&[64.0], 1, 0), part(&[64.0], 1, 0)];
        let weights = aggregate(Threads::ONE, rules(Some(2.0)), &four, &mut mean).unwrap().weights;
        assert_eq!(weights, [0.25, 0.25, 0.25 * (4.0 / 64.0), 0.25 * (4.0 / 64.0)]);
        aggregate(Threads::ONE, rules(Some(2.0)), &[part(&[1.0], 1, 0), part(&[1.0e18], 1, 0)], &mut mean)
            .unwrap();
        assert_eq!(mean, [1.5]);
        let idle = [part(&[0.0], 1, 0), part(&[0.0], 1, 0), part(&[5.0], 1, 0)];
        aggregate(Threads::ONE, rules(Some(2.0)), &idle, &mut mean).unwrap();
        assert_eq!(mean, [0.0]);
    }

    #[test]
    fn what_cannot_be_aggregated_is_named_by_index() {
        let mut mean = [0.0];
        let mut refuse =
            |parts: &[Contribution]| aggregate(Threads::ONE, rules(None), parts, &mut mean).unwrap_err();
        let good = part(&[1.0], 1, 0);
        let huge = part(&[1.0e20], 1, 0);
        assert_eq!(refuse(&[good.clone(), huge]), (1, MethodError::Norm));
        assert_eq!(refuse(&[part(&[1.0], 0, 0)]), (0, MethodError::Tokens));
        assert_eq!(refuse(&[part(&[1.0], u64::MAX, 0), good.clone()]), (1, MethodError::Tokens));
        let short = part(&[], 1, 0);
        assert!(matches!(refuse(&[good, short]), (1, MethodError::Codec(CodecError::Length { .. }))));
    }
}
