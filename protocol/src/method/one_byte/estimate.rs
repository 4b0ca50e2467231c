//! Zeroth-order gradient estimators, which turn measured losses into the derivative that a byte encodes.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::byte;

/// The allowed difference between two machines' forward passes, for a loss of 1 plus the rounding of the
/// logits. The GPU engine differed from the CPU engine by 1e-6, on a software renderer with a small
/// model; no real GPU was measured.
const ROUNDING: f64 = 64.0 * f32::EPSILON as f64;

/// What was measured in a step.
#[derive(Clone, PartialEq, Debug)]
pub struct Measurement {
    /// A byte for each sample; none where a loss is not finite, which is never encoded.
    pub bytes: Vec<u8>,
    /// The mean of the losses.
    pub loss: f32,
    /// The allowed difference of a derivative between machines, in the units that a byte encodes.
    pub noise: f32,
}

/// How a sample's derivative is estimated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Estimator {
    /// A two-sided finite difference: two forward passes per sample.
    Spsa,
    /// A one-sided difference, divided by the standard deviation of the step's differences: one forward
    /// pass per sample and one shared. The learning rate does not depend on the scale of the loss.
    Fzoo,
}

impl Estimator {
    /// The bytes of a step's samples. `loss` evaluates the parameters perturbed by a distance along a
    /// sample's direction; with distance 0 the sample is irrelevant.
    pub(crate) fn measure<E>(
        self,
        samples: u16,
        epsilon: f32,
        mut loss: impl FnMut(u16, f32) -> Result<f32, E>,
    ) -> Result<Measurement, E> {
        let mut here = 0.0;
        let mut derivatives = Vec::with_capacity(usize::from(samples));
        // The loss difference that corresponds to a derivative of 1.
        let unit = match self {
            Estimator::Spsa => {
                for sample in 0..samples {
                    let (up, down) = (f64::from(loss(sample, epsilon)?), f64::from(loss(sample, -epsilon)?));
                    here += 0.5 * (up + down) / f64::from(samples);
                    derivatives.push((up - down) / (2.0 * f64::from(epsilon)));
                }
                2.0 * f64::from(epsilon)
            }
            Estimator::Fzoo => {
                here = f64::from(loss(0, 0.0)?);
                for sample in 0..samples {
                    derivatives.push(f64::from(loss(sample, epsilon)?) - here);
                }
                scale(&mut derivatives)
            }
        };
        let sound = derivatives.iter().all(|derivative| derivative.is_finite());
        let bytes =
            derivatives.iter().filter(|_| sound).map(|derivative| byte::encode(*derivative)).collect();
        Ok(Measurement { bytes, loss: here as f32, noise: (ROUNDING * (1.0 + here.abs()) / unit) as f32 })
    }
}

/// Divides the values by their standard deviation, and returns it. If they are all equal, they become 0.
fn scale(derivatives: &mut [f64]) -> f64 {
    let count = derivatives.len() as f64;
    let mean = derivatives.iter().sum::<f64>() / count;
    let variance =
        derivatives.iter().map(|derivative| (derivative - mean) * (derivative - mean)).sum::<f64>() / count;
    let deviation = variance.sqrt();
    derivatives.iter_mut().for_each(|derivative| {
        *derivative = if deviation > 0.0 { *derivative / deviation } else { 0.0 * *derivative }
    });
    deviation
}
