//! Zeroth-order training with one byte per sample: gradients are estimated with forward passes only,
//! along random directions that every peer can regenerate.
//!
//! Source: Zelikman et al. 2023, "Just one byte (per gradient)", arXiv 2306.10015, on MeZO (Malladi et
//! al. 2023, arXiv 2305.17333); the estimator `fzoo` is Dang et al. 2025, arXiv 2506.09034.
//!
//! | paper | here |
//! |---|---|
//! | z | [`Direction`]: ±1 (or normal), keyed by what the batch of steps opened with, step, member and sample |
//! | `p = (loss(theta + eps z) - loss(theta - eps z)) / 2 eps` | [`Estimator::Spsa`] |
//! | `(l_i - l_0) / std(l)` | [`Estimator::Fzoo`] |
//! | byte(p) | [`byte`] |
//! | a step's list | the members that a [`Log`] each says were listed |
//!
//! A slot is a batch of steps. While it runs, its steps are sequenced by one peer and applied to copies
//! ([`batch`](crate::session::one_byte::batch)); in the end every contributor signs its own bytes, and
//! the outer parameters move by what was signed: `theta <- theta - rate / sqrt(N) * sum decode(byte) z`
//! in every step, over its N samples in the order of members' keys and samples (`fzoo`: `rate / N`).
//! Values are clipped to three times the step's median. The learning rate decays linearly to 0 at the
//! session's token budget. `StepRule` has what the extension `flexible_steps` changes in this.
//!
//! Every term is one f32 addition, so all machines come to the same bits.

mod audit;
pub mod byte;
mod direction;
mod estimate;
mod log;
mod step;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::MethodNumberError;
use super::numbers::{need, within};
use crate::basics::identity::PeerKey;

pub use audit::Audit;
pub use direction::{Direction, Directions, Opening};
pub use estimate::{Estimator, Measurement};
pub use log::{Log, LogError};
pub(crate) use step::StepRule;

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OneByte {
    /// How a sample's derivative is estimated.
    pub estimator: Estimator,
    /// The distribution of the perturbation directions.
    #[serde(default)]
    pub directions: Directions,
    /// Samples of a member in a step (S), all on one batch of data.
    pub samples: u16,
    /// Steps from one certificate to the next.
    pub batch_steps: u32,
    /// How many steps a peer may run ahead of the lists; 0 waits for each list.
    pub staleness: u32,
    /// The size of the perturbation (eps).
    pub epsilon: f32,
    /// The initial learning rate.
    pub rate: f32,
    /// The fraction of other members' samples that each voter recomputes; 0 disables audits.
    pub audit: f32,
}

impl OneByte {
    /// Replicated arrays: the outer parameters.
    pub(crate) const ARRAYS: usize = 1;
    /// The limit on samples per step across all members. Each costs every peer a pass over the
    /// parameters.
    pub(crate) const MAX_SAMPLES: u32 = 512;
    /// The limit on members in a step's list, which is a 64-bit mask.
    pub const MAX_LISTED: u16 = 64;
    const MAX_STEPS: u32 = 1024;
    const MAX_STALENESS: u32 = 8;

    /// The default hyperparameters with the given learning rate.
    pub fn of(estimator: Estimator, rate: f32) -> OneByte {
        let (directions, samples, batch_steps, staleness) = (Directions::Rademacher, 8, 64, 1);
        let (epsilon, audit) = (1e-3, 1.0 / 64.0);
        OneByte { estimator, directions, samples, batch_steps, staleness, epsilon, rate, audit }
    }

    /// The direction of a member's sample in a step.
    pub(crate) fn direction(&self, opening: &Opening, step: u32, member: PeerKey, sample: u16) -> Direction {
        Direction::new(self.directions, opening, step, member, sample)
    }

    /// The largest size of a contribution: the samples of all steps, and the bitmap of steps.
    pub(crate) fn blob_bytes(&self) -> u64 {
        let samples = u64::from(self.batch_steps) * u64::from(self.samples);
        u64::from(self.batch_steps.div_ceil(8)) + samples
    }

    /// The number of steps in a contribution of this size, if the size is possible.
    pub(crate) fn steps_of(&self, bytes: u64) -> Option<u32> {
        let samples = bytes.checked_sub(u64::from(self.batch_steps.div_ceil(8)))?;
        let whole = samples.is_multiple_of(u64::from(self.samples));
        let steps = u32::try_from(samples / u64::from(self.samples)).ok()?;
        (whole && steps <= self.batch_steps).then_some(steps)
    }

    /// Checks that the hyperparameters are within their bounds.
    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        let Self { estimator, directions: _, samples, batch_steps, staleness, epsilon, rate, audit } = self;
        let fewest = if *estimator == Estimator::Fzoo { 2 } else { 1 };
        let some = (fewest..=Self::MAX_SAMPLES).contains(&u32::from(*samples));
        need(some, "samples", samples, "1 (fzoo: 2) to 512")?;
        need((1..=Self::MAX_STEPS).contains(batch_steps), "batch_steps", batch_steps, "1 to 1024")?;
        need(*staleness <= Self::MAX_STALENESS, "staleness", staleness, "0 to 8")?;
        need(within(1.0e-6, 1.0, *epsilon), "epsilon", epsilon, "0.000001 to 1")?;
        need(within(0.0, 100.0, *rate) && *rate > 0.0, "rate", rate, "above 0 and at most 100")?;
        need(within(0.0, 1.0, *audit), "audit", audit, "0 to 1")
    }

    /// How many training steps take as long as measuring one step. A backward pass counts as two forward passes.
    pub fn step_cost(&self) -> f64 {
        let passes = match self.estimator {
            Estimator::Spsa => 2.0 * f64::from(self.samples),
            Estimator::Fzoo => f64::from(self.samples) + 1.0,
        };
        passes / 3.0
    }

    /// The most members that one step lists.
    pub(crate) fn most_contributors(&self) -> u16 {
        let most = Self::MAX_SAMPLES / u32::from(self.samples.max(1));
        (most as u16).min(Self::MAX_LISTED)
    }
}
