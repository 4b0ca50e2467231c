//! The clipped mean of open sessions, which bounds where an update goes as well as its norm.
//!
//! With a bound on the norm alone, a dishonest member can put its whole norm into a few sensitive parameters. So each
//! value is also clamped to a multiple of the median contribution's largest magnitude in the same chunk. No chunk's bound
//! is below that of the median chunk, or an embedding row that only one member has trained would never move.
//!
//! Contributions of zeros are left out of the medians and the weights, and missed slots widen no bound.

use super::aggregate::{Aggregate, Contribution, MethodError, SHORTEST, median, shares};
use super::codec::Codec;
use super::threads::Threads;

/// Values that share a bound.
const CHUNK: usize = 4096;

/// The sizes of one contribution.
struct Sizes {
    norm: f32,
    /// The largest magnitude in each chunk.
    largest: Vec<f32>,
}

impl Sizes {
    fn of(codec: Codec, bytes: &[u8], values: usize) -> Result<Sizes, MethodError> {
        let (mut square, mut largest) = (0.0, vec![0.0_f32; values.div_ceil(CHUNK)]);
        codec.read(bytes, values, |at, value| {
            square += f64::from(value) * f64::from(value);
            largest[at / CHUNK] = largest[at / CHUNK].max(value.abs());
        })?;
        let norm = (square as f32).sqrt();
        if norm.is_finite() { Ok(Sizes { norm, largest }) } else { Err(MethodError::Norm) }
    }
}

/// The weighted mean of contributions to a fragment of `values` values, each clipped to `factor` times the medians, and
/// their norms and weights. An error comes with the index of the contribution at fault.
pub(crate) fn mean(
    threads: Threads,
    codec: Codec,
    factor: f32,
    contributions: &[Contribution],
    values: usize,
) -> Result<(Vec<f32>, Aggregate), (usize, MethodError)> {
    let mut nonzero = Vec::new();
    let mut found = Aggregate { norms: Vec::new(), weights: vec![0.0; contributions.len()] };
    let sizes = threads.map(contributions.iter().collect(), |one| Sizes::of(codec, &one.bytes, values));
    for (index, (contribution, sizes)) in contributions.iter().zip(sizes).enumerate() {
        let sizes = sizes.map_err(|error| (index, error))?;
        found.norms.push(sizes.norm);
        nonzero.extend((sizes.norm > SHORTEST).then_some((contribution, sizes)));
    }
    let mut mean = vec![0.0; values];
    let median_of =
        |size: &dyn Fn(&Sizes) -> f32| median(nonzero.iter().map(|(_, sizes)| size(sizes)).collect());
    let Some(usual_norm) = median_of(&|sizes| sizes.norm) else { return Ok((mean, found)) };
    let usual: Vec<f32> =
        (0..values.div_ceil(CHUNK)).flat_map(|chunk| median_of(&|sizes| sizes.largest[chunk])).collect();
    // With a sparse codec, most chunks may be empty in most contributions.
    let floor = median(usual.iter().copied().filter(|size| *size > 0.0).collect()).unwrap_or(usual_norm);
    let bounds: Vec<f32> = usual.iter().map(|size| factor * size.max(floor)).collect();

    let shares = shares(nonzero.iter().map(|(contribution, _)| contribution.tokens))?;
    let scaled = || {
        let scale = |sizes: &Sizes| (factor * usual_norm / sizes.norm).min(1.0);
        nonzero
            .iter()
            .zip(&shares)
            .map(move |((contribution, sizes), share)| (contribution, sizes, share, scale(sizes)))
    };
    threads.sum(codec, &mut mean, |section, sums| {
        let bounds = &bounds[section.values.start / CHUNK..];
        for (contribution, _, share, scale) in scaled() {
            codec.for_each_value(&contribution.bytes[section.bytes.clone()], sums.len(), |at, value| {
                let bound = bounds[at / CHUNK];
                sums[at] += share * (scale * value).clamp(-bound, bound);
            });
        }
    });
    let weights = found.weights.iter_mut().zip(&found.norms).filter(|(_, norm)| **norm > SHORTEST);
    weights.zip(scaled()).for_each(|((weight, _), (.., share, scale))| *weight = share * scale);
    Ok((mean, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clipped(updates: &[Vec<f32>]) -> Vec<f32> {
        let contribution = |values: &Vec<f32>| {
            let mut bytes = Vec::new();
            Codec::F32.encode(values, 0, &mut bytes).unwrap();
            Contribution { bytes, tokens: 1, missed: 7 }
        };
        mean(
            Threads::ONE,
            Codec::F32,
            2.0,
            &updates.iter().map(contribution).collect::<Vec<_>>(),
            updates[0].len(),
        )
        .unwrap()
        .0
    }

    /// The spike has twice the others' norm of 64, which a clip of the norm lets through.
    #[test]
    fn a_spike_is_clamped_to_twice_the_usual_magnitude() {
        let (ones, mut spike) = (vec![1.0; CHUNK], vec![0.0; CHUNK]);
        spike[5] = -128.0;
        let mean = clipped(&[ones.clone(), ones.clone(), ones, spike]);
        assert_eq!((mean[4], mean[5]), (0.75, 0.25));
    }

    #[test]
    fn a_long_update_is_scaled_down_although_its_author_missed_slots() {
        let mean = clipped(&[vec![3.0, 4.0], vec![3.0, 4.0], vec![3.0, 4.0], vec![48.0, 64.0]]);
        assert_eq!(mean, [3.75, 5.0]);
    }

    #[test]
    fn a_majority_of_zeros_changes_nothing() {
        let zeros = vec![0.0; 2];
        assert_eq!(clipped(&[zeros.clone(), vec![3.0, 4.0], zeros.clone()]), [3.0, 4.0]);
        assert_eq!(clipped(&[zeros.clone(), zeros.clone()]), zeros);
    }

    #[test]
    fn a_chunk_that_only_one_member_trained_still_moves() {
        let common = [vec![1.0; 2 * CHUNK], vec![0.0; CHUNK]].concat();
        let mut rare = common.clone();
        rare[2 * CHUNK] = 1.0;
        assert_eq!(clipped(&[common.clone(), common.clone(), common, rare])[2 * CHUNK], 0.25);
    }
}
