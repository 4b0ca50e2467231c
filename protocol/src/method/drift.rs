//! The mean of updates that also carry their sites' gradients, for SCAFFOLD's correction (Karimireddy et al. 2020, arXiv 1910.06378).
//!
//! The parts of such an update have unrelated units, so each is bounded by itself. The weights are clipped as usual. A small site
//! whose data differ rightly has a long gradient, since the weighted gradients cancel at the optimum. So the bound is on its part
//! in the mean: no site adds more than the clipping factor times the median gradient's length. Statistics are not bounded.
//!
//! That lets a small site with a wrong unit pull the model as far as pooled training would. With the extension `bounded_gradients`, a
//! gradient therefore also counts with at most [`LONGEST_GRADIENT`] times the median's length.

use std::ops::Range;

use super::aggregate::{Aggregate, Contribution, MethodError, Rules, clips, median, norms, shares};
use super::norm::norm;
use super::threads::Threads;

/// A site with up to a twelfth of the rows then adds at most half a typical gradient, which the others outweigh.
pub const LONGEST_GRADIENT: f32 = 6.0;

/// Writes the mean of at least one update of the values `outer` into `out`. Returns the norms and factors of their weights, and
/// for each whether its gradient is too long for a session that `is_bounded`.
pub(crate) fn mean(
    threads: Threads,
    rules: Rules,
    (gradients, is_bounded): (Range<usize>, bool),
    contributions: &[Contribution],
    outer: &[f32],
    out: &mut [f32],
) -> Result<(Aggregate, Vec<bool>), (usize, MethodError)> {
    norms(threads, rules.codec, contributions, out.len())?;
    let shares = shares(contributions.iter().map(|one| one.tokens))?;
    let (mut update, common) = (vec![0.0; out.len()], &outer[gradients.clone()]);
    let decode = |one: &Contribution, update: &mut [f32]| {
        update.fill(0.0);
        rules.codec.add_checked(&one.bytes, 1.0, update);
    };
    let measure = |one: &Contribution| {
        decode(one, &mut update);
        let (weights, own) = update[..gradients.end].split_at_mut(gradients.start);
        // A site that keeps its gradient to itself sends zeros.
        let is_sent = own.iter().any(|value| *value != 0.0);
        own.iter_mut().zip(common).for_each(|(own, common)| *own = common - *own);
        (norm(weights), is_sent.then(|| norm(own)))
    };
    let (norms, lengths): (Vec<f32>, Vec<Option<f32>>) = contributions.iter().map(measure).unzip();
    let clips = clips(rules.clip, contributions.iter().map(|one| one.missed.min(rules.max_lag)), &norms);
    let weights: Vec<f32> = shares.iter().zip(clips).map(|(share, clip)| share * clip).collect();
    let typical = median(lengths.iter().flatten().copied().collect());
    let bound = rules.clip.zip(typical).map_or(f32::INFINITY, |(clip, typical)| clip.factor * typical);
    let longest = typical.filter(|_| is_bounded).map_or(f32::INFINITY, |typical| LONGEST_GRADIENT * typical);

    out.fill(0.0);
    for (at, one) in contributions.iter().enumerate() {
        let bound = if is_bounded { bound.min(shares[at] * longest) } else { bound };
        decode(one, &mut update);
        if let Some(part) = lengths[at].map(|length| shares[at] * length).filter(|part| *part > bound) {
            let values = update[gradients.clone()].iter_mut().zip(common);
            values.for_each(|(value, common)| *value = common - bound / part * (common - *value));
        }
        for (range, factor) in [(0..gradients.start, weights[at]), (gradients.start..out.len(), shares[at])] {
            out[range.clone()].iter_mut().zip(&update[range]).for_each(|(sum, value)| *sum += factor * value);
        }
    }
    Ok((Aggregate { norms, weights }, lengths.iter().map(|length| *length > Some(longest)).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method::Clip;
    use crate::method::codec::Codec;

    /// A weight, a gradient and a statistic after a round that starts from ones, given each site's values and rows.
    fn after(sites: &[([f32; 3], u64)]) -> [f32; 3] {
        after_with(sites, false).0
    }

    fn after_with(sites: &[([f32; 3], u64)], is_bounded: bool) -> ([f32; 3], Vec<bool>) {
        let contribution = |(values, tokens): &([f32; 3], u64)| Contribution {
            bytes: values.iter().flat_map(|value| (1.0 - value).to_le_bytes()).collect(),
            tokens: *tokens,
            missed: 0,
        };
        let contributions: Vec<_> = sites.iter().map(contribution).collect();
        let (rules, mut out) =
            (Rules { clip: Some(Clip { factor: 2.0 }), ..Rules::plain(Codec::F32) }, [9.0; 3]);
        let (_, are_long) =
            mean(Threads::ONE, rules, (1..2, is_bounded), &contributions, &[1.0; 3], &mut out).unwrap();
        (out.map(|mean| 1.0 - mean), are_long)
    }

    #[test]
    fn a_bounded_gradient_counts_with_six_times_the_median() {
        let ([_, gradient, _], are_long) = after_with(&[([2.0, -1.0, 0.0], 31), ([2.0, 24.0, 0.0], 1)], true);
        assert_eq!((gradient, are_long), ((6.0 - 31.0) / 32.0, vec![false, true]));
    }

    #[test]
    fn the_long_gradient_and_the_large_statistic_of_a_small_site_count_in_full() {
        assert_eq!(after(&[([2.0, -1.0, 0.0], 31), ([2.0, 31.0, 3200.0], 1)]), [2.0, 0.0, 100.0]);
    }

    #[test]
    fn a_damaged_weight_and_a_damaged_gradient_are_bounded_separately() {
        let sound = ([2.0, 4.0, 1.0], 1);
        let sites = [sound, sound, ([1025.0, 4.0, 1.0], 1), ([2.0, 65536.0, 1.0], 1)];
        assert_eq!(after(&sites), [1.0 + (3.0 + 2.0) / 4.0, 3.0 + 2.0 * 4.0, 1.0]);
    }

    #[test]
    fn a_site_without_a_gradient_does_not_lower_the_bound() {
        assert_eq!(after(&[([2.0, 1.0, 1.0], 1), ([2.0, 99.0, 1.0], 1)])[1], 50.0);
    }
}
