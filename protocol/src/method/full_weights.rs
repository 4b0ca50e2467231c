//! The mean of updates from invited members, whose amounts of work may differ by any factor.
//!
//! ```text
//! mean = sum(t_i c_i u_i) / sum(t_i s_i)
//! ```
//!
//! An update u_i stands for t_i tokens. Its length is compared with that of the *typical* update, which is the upper median by
//! tokens or by members, whichever is longer. So neither many slow members nor one fast and faulty one set the scale.
//! c_i clips it, at a threshold that grows with its tokens. s_i is 1,
//! except for a weak update, where it is its length relative to the typical one. A weak update is thus added without diluting the
//! others, and an empty one changes nothing. Updates of similar lengths give the plain mean.

use super::aggregate::{
    Aggregate, Clip, Contribution, MethodError, Rules, SHORTEST, norms, shares, weighted_sum,
};
use super::norm::norm;
use super::threads::Threads;

/// An update is weak below this share of the typical length.
const WEAK: f32 = 0.5;
/// An update is reported as empty below this share of the longest.
const EMPTY: f32 = 1e-3;

/// Writes the mean of at least one update of the parameters `outer` into `out`. An error has the index of the update that caused it.
pub(crate) fn mean(
    threads: Threads,
    rules: Rules,
    contributions: &[Contribution],
    outer: &[f32],
    out: &mut [f32],
) -> Result<Aggregate, (usize, MethodError)> {
    let norms = norms(threads, rules.codec, contributions, out.len())?;
    let shares = shares(contributions.iter().map(|one| one.tokens))?;
    let weights = match typical(contributions, &norms, norm(outer)) {
        Some(typical) => weights(rules.clip, &shares, &norms, typical),
        None => shares,
    };
    weighted_sum(threads, rules.codec, contributions, &weights, out);
    Ok(Aggregate { norms, weights })
}

/// The indices of the updates that moved the parameters next to nothing for their tokens, while another did.
pub(crate) fn empty(contributions: &[Contribution], norms: &[f32]) -> impl Iterator<Item = usize> {
    // An update is mostly noise, whose length grows with the root of the tokens.
    let sizes = contributions.iter().zip(norms).map(|(one, norm)| norm / (one.tokens as f32).sqrt());
    let largest = sizes.clone().fold(0.0, f32::max);
    sizes.enumerate().filter(move |(_, size)| *size < EMPTY * largest).map(|(index, _)| index)
}

/// The index of the typical update, unless all are empty. One that is longer than the parameters themselves is probably damaged, so
/// it is typical only if most members' updates are that long.
fn typical(contributions: &[Contribution], norms: &[f32], parameters: f32) -> Option<usize> {
    let mut order: Vec<usize> = (0..norms.len()).filter(|index| norms[*index] > SHORTEST).collect();
    order.sort_by(|one, other| norms[*one].total_cmp(&norms[*other]));
    let plausible = order.partition_point(|index| norms[*index] <= parameters);
    order.truncate(plausible.max(order.len().div_ceil(2)));
    let (half, mut tokens) = (order.iter().map(|index| contributions[*index].tokens).sum::<u64>() / 2, 0);
    let by_tokens = order.iter().position(|index| {
        tokens += contributions[*index].tokens;
        tokens > half
    })?;
    Some(order[by_tokens.max(order.len() / 2)])
}

fn weights(clip: Option<Clip>, shares: &[f32], norms: &[f32], typical: usize) -> Vec<f32> {
    let (length, updates) = (norms[typical], shares.iter().zip(norms));
    let strength = |norm: f32| if norm < WEAK * length { norm / length } else { 1.0 };
    let total = updates.clone().fold(0.0, |sum, (share, norm)| sum + share * strength(*norm));
    let weight = |(share, norm): (&f32, &f32)| {
        let bound =
            clip.map_or(f32::INFINITY, |clip| clip.factor * length * (share / shares[typical]).max(1.0));
        share / total * if *norm > bound { bound / norm } else { 1.0 }
    };
    updates.map(weight).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::method::codec::Codec;

    /// The mean of updates of one value, each with its tokens, for a parameter of 1,000.
    fn mean_of(updates: &[(f32, u64)]) -> f32 {
        let contribution = |(value, tokens): &(f32, u64)| Contribution {
            bytes: value.to_le_bytes().into(),
            tokens: *tokens,
            missed: 0,
        };
        let contributions: Vec<_> = updates.iter().map(contribution).collect();
        let (rules, mut out) =
            (Rules { clip: Some(Clip { factor: 2.0 }), ..Rules::plain(Codec::F32) }, [9.0]);
        mean(Threads::ONE, rules, &contributions, &[1000.0], &mut out).unwrap();
        out[0]
    }

    #[test]
    fn similar_updates_give_the_mean_weighted_by_tokens() {
        assert_eq!(mean_of(&[(4.0, 1), (6.0, 3)]), 5.5);
    }

    #[test]
    fn weak_empty_and_slow_partners_do_not_shorten_a_healthy_update() {
        let partners: [&[_]; 5] =
            [&[(0.0, 30)], &[(0.0, 900), (0.0, 30)], &[(1e-7, 30)], &[(0.8, 300)], &[(0.3, 1); 3]];
        for others in partners {
            let mean = mean_of(&[others, &[(8.0, 30)]].concat());
            assert!((mean - 8.0).abs() < 1e-5, "{others:?}: {mean}");
        }
        assert_eq!(mean_of(&[(0.0, 1), (0.0, 1)]), 0.0);
    }

    #[test]
    fn an_update_is_clipped_unless_its_tokens_explain_its_length() {
        assert_eq!(mean_of(&[(1.0, 1), (1.0, 1), (1.0, 1), (64.0, 1)]), (3.0 + 2.0) / 4.0);
        assert_eq!(mean_of(&[&[(1.0, 1); 5][..], &[(3.0, 3)]].concat()), (5.0 + 3.0 * 3.0) / 8.0);
    }

    #[test]
    fn a_damaged_update_of_one_of_two_members_is_clipped() {
        assert_eq!(mean_of(&[(1.0, 1), (1_048_576.0, 1)]), (1.0 + 2.0) / 2.0);
    }
}
