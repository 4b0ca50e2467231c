//! Newton's method on the sum of the sites' log-likelihoods, which gives the fit of the pooled rows (Wu et al. 2012, "Grid binary
//! logistic regression", doi:10.1136/amiajnl-2012-000862).
//!
//! In the first round the sites only vote, so that they can agree on what the ten-record rule allows. In each later one they add up their
//! log-likelihoods, scores and information matrices at the present coefficients. A sum travels as digits, which add up exactly.
//!
//! The first array has the coefficients and the votes. The second has the latest sums with the coefficients that they were taken at,
//! and the third has the first sums.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::MethodNumberError;
use super::cholesky::{Cholesky, packed};
use super::codec::Codec;
use super::numbers::need;
use crate::basics::identity::PeerKey;
use crate::model::RegressionShape;

const BASE: i128 = 1 << 16;
/// Half of the digits come after the point.
const ONE: f64 = (1_u64 << 48) as f64;
/// A log-likelihood that falls by less than this share has only been rounded.
const ROUNDING: f64 = 1e-9;

/// The method's settings.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Newton {
    /// The codec of the digits.
    pub codec: Codec,
}

impl Newton {
    /// The rounds of every fit. About eight suffice, and the others show which coefficients grow without bound.
    pub const ROUNDS: u32 = 25;
    pub(crate) const ARRAYS: usize = 3;

    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        need(matches!(self.codec, Codec::F32 | Codec::Masked), "codec", self.codec, "f32 or masked")
    }

    /// The digits of a site's sum, the lowest first. Returns `None` unless its magnitude is below 2^48.
    pub fn digits(sum: f64) -> Option<[f32; RegressionShape::DIGITS]> {
        let mut rest = (sum.abs() < ONE).then(|| (sum * ONE).round() as i128)?;
        Some(std::array::from_fn(|_| {
            let digit = rest % BASE;
            rest /= BASE;
            digit as f32 / BASE as f32
        }))
    }

    /// The sums that these digits stand for, which may be those of several sites added up.
    pub fn sums(digits: &[f32]) -> Vec<f64> {
        let whole = |digit: &f32| i128::from((digit * BASE as f32) as i32);
        let sum = |digits: &[f32]| digits.iter().rev().fold(0, |sum, digit| sum * BASE + whole(digit));
        digits.chunks(RegressionShape::DIGITS).map(|digits| sum(digits) as f64 / ONE).collect()
    }

    /// What the state keeps of a site's key.
    pub fn key_values(key: &PeerKey) -> [f32; 2] {
        [0, 3].map(|at| u32::from_be_bytes([0, key.0[at], key.0[at + 1], key.0[at + 2]]) as f32)
    }

    /// Moves the replicated arrays by the `total` of the updates of these `sites`.
    pub fn step(shape: RegressionShape, arrays: &mut [Vec<f32>], total: &[f32], sites: &[PeerKey]) {
        let [outer, latest, first] = arrays else { panic!("Newton's method has three arrays") };
        let (at, size) = (shape.layout(), shape.coefficients as usize);
        let (round, keys) =
            (outer[at.rounds] as u32, Vec::from_iter(sites.iter().flat_map(Newton::key_values)));
        if keys.len() != at.keys.len() || round > 0 && outer[at.keys.clone()] != keys {
            return;
        }
        outer[at.rounds] += 1.0;
        if round == 0 {
            outer[at.keys].copy_from_slice(&keys);
            outer[at.votes.clone()].copy_from_slice(&total[at.votes]);
            return;
        }
        let (sums, before) =
            (Newton::sums(&total[at.sums.clone()]), Newton::sums(&latest[at.sums.clone()])[0]);
        if round == 1 {
            first[at.sums.clone()].copy_from_slice(&total[at.sums.clone()]);
        } else if round + 1 < Newton::ROUNDS && sums[0] < before - ROUNDING * (1.0 + before.abs()) {
            // The last step was too long, so it is halved.
            at.coefficients.for_each(|at| outer[at] = (outer[at] + latest[at]) / 2.0);
            return;
        }
        latest[at.sums.clone()].copy_from_slice(&total[at.sums]);
        latest[..size].copy_from_slice(&outer[..size]);
        let step = Cholesky::new(&sums[1 + size..][..packed(size, 0)], size).solve(&sums[1..=size]);
        outer.iter_mut().zip(step).for_each(|(value, step)| *value = (f64::from(*value) + step) as f32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digits_of_many_sites_add_up_exactly() {
        let (large, small) = (1e14, 3.0 / ONE);
        let sites = [large, -0.75, -large, 0.75].repeat(7).into_iter().chain([small; 4]);
        let add = |total: [f32; 6], own: [f32; 6]| std::array::from_fn(|at| total[at] + own[at]);
        assert_eq!(
            Newton::sums(&sites.map(|sum| Newton::digits(sum).unwrap()).fold([0.0; 6], add)),
            [4.0 * small]
        );
        assert_eq!([ONE, f64::NAN].map(Newton::digits), [None; 2]);
    }

    #[test]
    fn a_step_that_lowers_the_likelihood_is_halved_and_other_sites_change_nothing() {
        let shape =
            RegressionShape { inputs: 1, outputs: 1, sites: 1, coefficients: 1, votes: 1, further_sums: 0 };
        let mut arrays = vec![vec![0.0; shape.layout().sums.end]; 3];
        let mut round = |sums: [f64; 3], site: u8| {
            let total = [vec![0.0; 5], sums.map(|sum| Newton::digits(sum).unwrap()).concat()].concat();
            Newton::step(shape, &mut arrays, &total, &[PeerKey([site; 32])]);
            arrays[0][0]
        };
        assert_eq!(round([0.0; 3], 1), 0.0);
        assert_eq!(round([-10.0, 8.0, 2.0], 1), 4.0);
        assert_eq!(round([-11.0, -9.0, 2.0], 1), 2.0);
        assert_eq!(round([-5.0, 1.0, 4.0], 2), 2.0);
        assert_eq!(round([-5.0, 1.0, 4.0], 1), 2.25);
    }
}
