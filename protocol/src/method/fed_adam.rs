//! FedAdam with one local step: the sites add up their gradients, and all peers take the same Adam step. That equals training on the
//! pooled rows, however the sites differ.
//!
//! Sources: Reddi et al. 2021, arXiv 2003.00295; Adam of Kingma and Ba 2015, arXiv 1412.6980, algorithm 1; the group lasso of Yuan
//! and Lin 2006, on the weights that leave each input.
//!
//! A site takes one step of SGD at a rate of 1, so its update is its mean gradient. The manifest's learning rate is Adam's. The
//! penalty starts strong and fades, so that validation can choose among models from sparse to full.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::MethodNumberError;
use super::codec::Codec;
use super::numbers::{need, within};
use crate::model::EnsembleShape;

const BETAS: (f32, f32) = (0.9, 0.99);
const EPSILON: f32 = 1e-8;
/// The group lasso and the L2 penalty that never fade, times the number of rows.
const LEAST_LASSO: f32 = 6.0;
const RIDGE: f32 = 1.0;
/// The first layer has the plain learning rate with this many inputs. Adam moves all of its weights at once, so more need less.
const USUAL_INPUTS: f32 = 100.0;

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FedAdam {
    /// The group lasso at the start of the schedule, times the square root of the number of rows.
    pub first_penalty: f32,
    /// The group lasso at its end, in the same unit.
    pub last_penalty: f32,
    /// The training rows of all sites. It is used only if the sites do not report theirs.
    pub rows: u64,
    /// The codec of the gradients.
    pub codec: Codec,
}

/// What one step depends on, apart from the gradient.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    /// The number of this step, from 1.
    pub number: u32,
    pub rate: f32,
    /// The share of the schedule that is left.
    pub left: f32,
    /// The training rows of all sites in the sum.
    pub rows: u64,
}

impl FedAdam {
    /// The outer parameters, and Adam's two moments.
    pub(crate) const ARRAYS: usize = 3;

    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        need(within(0.0, 100.0, self.first_penalty), "first_penalty", self.first_penalty, "0 to 100")?;
        need(within(0.0, 100.0, self.last_penalty), "last_penalty", self.last_penalty, "0 to 100")?;
        need((1..=1 << 60).contains(&self.rows), "rows", self.rows, "1 to 2^60")?;
        need(matches!(self.codec, Codec::F32 | Codec::Masked), "codec", self.codec, "f32 or masked")
    }

    /// Moves the replicated arrays by the mean `gradient` of the members' losses.
    pub(crate) fn step(
        &self,
        shape: EnsembleShape,
        arrays: &mut [Vec<f32>],
        mut gradient: Vec<f32>,
        step: Step,
    ) {
        let [outer, first, second] = arrays else { panic!("FedAdam has three arrays") };
        let (rows, members) = (step.rows.max(1) as f32, f32::from(shape.members));
        let fading = (self.first_penalty - self.last_penalty) * step.left * step.left * step.left;
        let lasso = (self.last_penalty + fading) / rows.sqrt() + LEAST_LASSO / rows;
        let weights = shape.weights();
        add_group_lasso(shape, lasso / members, &outer[weights[0].clone()], &mut gradient);
        let mut rates = vec![step.rate; outer.len()];
        for range in &weights {
            range.clone().for_each(|at| gradient[at] += RIDGE / rows / members * outer[at]);
        }
        rates[weights[0].clone()].fill(step.rate * (USUAL_INPUTS / shape.inputs as f32).sqrt().min(2.0));
        // The last layer holds each member's weights divided by the number of members.
        rates[weights[weights.len() - 1].clone()].fill(step.rate / members);
        let [first_share, second_share] = [BETAS.0, BETAS.1].map(|beta| bias_correction(beta, step.number));
        for (at, (gradient, rate)) in gradient.into_iter().zip(rates).enumerate() {
            first[at] = flushed(BETAS.0 * first[at] + (1.0 - BETAS.0) * gradient);
            second[at] = flushed(BETAS.1 * second[at] + (1.0 - BETAS.1) * gradient * gradient);
            let direction = first[at] / first_share / ((second[at] / second_share).sqrt() + EPSILON);
            outer[at] = flushed(outer[at] - rate * direction);
        }
    }
}

/// Adds the gradient of `factor` times the norm of each input's weights in each member. `weights` is the first layer, (units, inputs).
fn add_group_lasso(shape: EnsembleShape, factor: f32, weights: &[f32], gradient: &mut [f32]) {
    let inputs = shape.inputs as usize;
    let member = shape.hidden as usize * inputs;
    for (weights, gradient) in weights.chunks(member).zip(gradient.chunks_mut(member)) {
        let mut scales = vec![0.0_f32; inputs];
        for unit in weights.chunks(inputs) {
            scales.iter_mut().zip(unit).for_each(|(sum, weight)| *sum += weight * weight);
        }
        scales.iter_mut().for_each(|scale| *scale = factor / (scale.sqrt() + EPSILON));
        for (unit, gradient) in weights.chunks(inputs).zip(gradient.chunks_mut(inputs)) {
            for ((gradient, weight), scale) in gradient.iter_mut().zip(unit).zip(&scales) {
                *gradient += scale * weight;
            }
        }
    }
}

/// One minus `beta` to the power of `steps`, without a library's `powi`, which differs between machines.
fn bias_correction(beta: f32, steps: u32) -> f32 {
    1.0 - (0..steps.min(2048)).fold(1.0, |power, _| flushed(power * beta))
}

/// The weights of unused units decay towards subnormal numbers, with which CPUs compute many times more slowly.
fn flushed(value: f32) -> f32 {
    if value.abs() < 1e-18 { 0.0 } else { value }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_steps_are_those_of_torch() {
        let shape = EnsembleShape { inputs: 2, members: 1, hidden: 2, layers: 1, outputs: 1 };
        let method = FedAdam { first_penalty: 0.6, last_penalty: 0.0, rows: 1, codec: Codec::F32 };
        let start = vec![0.3, -0.2, 0.4, 0.1, 0.0, 0.05, 0.7, -0.6, 0.0];
        let mut arrays = [start, vec![0.0; 9], vec![0.0; 9]];
        for (number, left) in [(1, 1.0), (2, 0.75), (3, 0.5)] {
            let gradient = (0..9_u8).map(|at| (f32::from(at) - 3.5) * (2.5 - number as f32) / 50.0).collect();
            method.step(shape, &mut arrays, gradient, Step { number, rate: 0.03, left, rows: 100 });
        }
        // torch.optim.Adam(betas=(0.9, 0.99)) on the gradient of the penalties plus a linear loss.
        let expected = [0.32039, -0.03162, 0.22051, -0.05135, -0.0697, -0.0197, 0.62679, -0.66673, -0.0697];
        assert!(
            arrays[0].iter().zip(expected).all(|(found, exact)| (found - exact).abs() < 1e-5),
            "{:?}",
            arrays[0]
        );
    }
}
