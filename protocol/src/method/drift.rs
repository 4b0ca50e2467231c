//! The mean of updates that also carry their sites' gradients, for SCAFFOLD's correction (Karimireddy et al. 2020, arXiv 1910.06378).
//!
//! The parts of such an update have unrelated units, so each is bounded by itself. The weights are clipped as usual. A small site
//! whose data differ rightly has a long gradient, since the weighted gradients cancel at the optimum. So the bound is on its part
//! in the mean: no site adds more than the clipping factor times the median gradient's length. Statistics are not bounded.

use std::ops::Range;

use super::aggregate::{Aggregate, Contribution, MethodError, Rules, clips, median, norms, shares};
use super::norm::norm;
use super::threads::Threads;

/// Writes the mean of at least one update of the values `outer` into `out`. Returns the norms and factors of their weights.
pub(crate) fn mean(
    threads: Threads,
    rules: Rules,
    gradients: Range<usize>,
    contributions: &[Contribution],
    outer: &[f32],
    out: &mut [f32],
) -> Result<Aggregate, (usize, MethodError)> {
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

    out.fill(0.0);
    for (at, one) in contributions.iter().enumerate() {
        decode(one, &mut update);
        if let Some(part) = lengths[at].map(|length| shares[at] * length).filter(|part| *part > bound) {
            let values = update[gradients.clone()].iter_mut().zip(common);
            values.for_each(|(value, common)| *value = common - bound / part * (common - *value));
        }
        for (range, factor) in [(0..gradients.start, weights[at]), (gradients.start..out.len(), shares[at])] {
            out[range.clone()].iter_mut().zip(&update[range]).for_each(|(sum, value)| *sum += factor * value);
        }
    }
    Ok(Aggregate { norms, weights })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method::Clip;
    use crate::method::codec::Codec;

    /// A weight, a gradient and a statistic after a round that starts from ones, given each site's values and rows.
    fn after(sites: &[([f32; 3], u64)]) -> [f32; 3] {
        let contribution = |(values, tokens): &([f32; 3], u64)| Contribution {
            bytes: values.iter().flat_map(|value| (1.0 - value).to_le_bytes()).collect(),
            tokens: *tokens,
            missed: 0,
        };
        let contributions: Vec<_> = sites.iter().map(contribution).collect();
        let (rules, mut out) =
            (Rules { clip: Some(Clip { factor: 2.0 }), ..Rules::plain(Codec::F32) }, [9.0; 3]);
        mean(Threads::ONE, rules, 1..2, &contributions, &[1.0; 3], &mut out).unwrap();
        out.map(|mean| 1.0 - mean)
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
