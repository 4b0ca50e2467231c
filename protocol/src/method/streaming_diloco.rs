//! Streaming DiLoCo: local training that synchronizes one fragment of the model at a time, overlapped
//! with computation.
//!
//! Source: Douillard et al. 2025, "Streaming DiLoCo with overlapping communication: towards a
//! distributed free lunch", arXiv 2501.18512, algorithm 2 and equations 1 to 3.
//!
//! | paper | here |
//! |---|---|
//! | theta (local parameters) | `theta`, the engine's |
//! | theta at the last synchronization | `outer`, replicated |
//! | Delta = old minus new | [`to_difference`] |
//! | OuterOpt | [`OuterOptimizer`] |
//! | H, tau, alpha | `period`, `tau`, `alpha` |
//! | fragment p of P, its offset t_p | stream of `fragments`, [`SyncSchedule`] |
//!
//! When fragment p is due, a peer publishes `delta = outer - theta` and keeps training. `tau` steps
//! later the agreed mean has moved `outer`, and theta is pulled towards it:
//! `theta <- alpha theta + (1 - alpha) outer`. The difference is taken against the *outer copy*, not
//! against the local parameters H steps ago. Inner optimizer state is never sent or reset.
//!
//! The schedule is `steps.rs` or `timed.rs` in `session/contribute/training/`.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use super::numbers::{need, within};
use super::{MethodNumberError, OuterOptimizer};

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StreamingDiLoCo {
    /// Parts that are synchronized in turn (P).
    pub fragments: u16,
    /// Inner steps between two synchronizations of a fragment (H).
    pub period: u32,
    /// Inner steps between publishing a difference and using the agreed result.
    pub tau: u32,
    /// The fraction of the local parameters that a merge keeps: 0 takes the outer ones, 1 ignores them.
    pub alpha: f32,
    /// Outer learning rate.
    pub eta: f32,
    /// Outer momentum.
    pub mu: f32,
    /// Encoding of the differences.
    pub codec: Codec,
    /// The decay factor of the error-feedback residual (MuLoCo, arXiv 2505.23725); 1 keeps all of it.
    /// `None` disables error feedback, as in the Streaming DiLoCo paper.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feedback: Option<f32>,
    /// How long a peer keeps training while the result that it waits for is late.
    pub max_overrun: Overrun,
}

/// How many steps past `tau` a peer trains while a result is missing; then it pauses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overrun {
    /// None: the paper's rule.
    Strict,
    /// One slot's steps.
    Slot,
    /// A fixed number.
    Steps(u32),
}

/// When fragments are due, in local steps. It is a separate type so that tests can set it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncSchedule {
    /// Steps before fragment 0 is due for the first time.
    pub first: u32,
    /// Steps between two neighbouring fragments.
    pub stagger: u32,
    /// Steps between two synchronizations of one fragment.
    pub period: u32,
}

impl SyncSchedule {
    /// Every fragment's first round is a whole period, and their turns are spread evenly over it.
    pub(crate) fn spread(period: u32, fragments: u16) -> SyncSchedule {
        SyncSchedule { first: period, stagger: period / u32::from(fragments.max(1)), period }
    }

    /// The local step after which `fragment` is due for the `ordinal`-th time, counted from 0.
    pub fn due(&self, fragment: u16, ordinal: u32) -> u64 {
        let offset = u64::from(self.first) + u64::from(fragment) * u64::from(self.stagger);
        offset.saturating_add(u64::from(ordinal) * u64::from(self.period))
    }
}

impl StreamingDiLoCo {
    /// Replicated arrays per fragment: outer parameters, outer momentum.
    pub(crate) const ARRAYS: usize = 2;
    /// The longest period and the largest number of steps anywhere in the method.
    pub const MAX_STEPS: u32 = 1 << 20;

    /// The outer optimizer.
    pub(crate) fn outer_optimizer(&self) -> OuterOptimizer {
        OuterOptimizer::Nesterov { eta: self.eta, mu: self.mu }
    }

    /// `max_overrun` in steps.
    pub(crate) fn overrun_steps(&self) -> u32 {
        match self.max_overrun {
            Overrun::Strict => 0,
            Overrun::Slot => self.period,
            Overrun::Steps(steps) => steps,
        }
    }

    /// Whether steps are taken between a contribution and its merge, which keeps less of them than the paper's half.
    pub(crate) fn overwrites_steps(&self) -> bool {
        self.alpha < 0.5 && (self.tau > 0 || self.overrun_steps() > 0)
    }

    /// Checks that the hyperparameters are within their bounds.
    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        need((1..=512).contains(&self.fragments), "fragments", self.fragments, "1 to 512")?;
        need((1..=Self::MAX_STEPS).contains(&self.period), "period", self.period, "1 to 1048576")?;
        let turns = self.period >= u32::from(self.fragments);
        need(turns, "period", self.period, "at least the number of fragments")?;
        need(self.tau < self.period, "tau", self.tau, "less than period")?;
        need(within(0.0, 1.0, self.alpha), "alpha", self.alpha, "0 to 1")?;
        need(within(0.0, 100.0, self.eta) && self.eta > 0.0, "eta", self.eta, "above 0 and at most 100")?;
        need(within(0.0, 0.999, self.mu), "mu", self.mu, "0 to 0.999")?;
        need(self.codec.is_possible(), "codec", self.codec, "a codec with valid parameters")?;
        let lossy =
            "a dense codec (f32, e3m0, stat2, int2 to int8) unless error feedback (`feedback`) is enabled";
        let whole = self.feedback.is_some_and(|kept| kept > 0.0) || !self.codec.wants_error_feedback();
        need(whole, "codec", self.codec, lossy)?;
        let feedback = self.feedback.unwrap_or_default();
        need(within(0.0, 1.0, feedback), "feedback", feedback, "0 to 1")?;
        match self.max_overrun {
            Overrun::Steps(steps) => {
                need(steps <= Self::MAX_STEPS, "max_overrun.steps", steps, "at most 1048576")
            }
            Overrun::Strict | Overrun::Slot => Ok(()),
        }
    }
}

/// Turns a copy of theta into `outer - theta`: the difference, old minus new, which is a descent direction.
pub(crate) fn to_difference(theta: &mut [f32], outer: &[f32]) {
    assert_eq!(theta.len(), outer.len());
    theta.iter_mut().zip(outer).for_each(|(theta, outer)| *theta = outer - *theta);
}

/// `theta <- alpha theta + (1 - alpha) outer`; 1 leaves theta and 0 copies outer, bit for bit.
pub(crate) fn merge(theta: &mut [f32], outer: &[f32], alpha: f32) {
    assert_eq!(theta.len(), outer.len());
    if alpha == 1.0 {
        return;
    }
    if alpha == 0.0 {
        return theta.copy_from_slice(outer);
    }
    let beta = 1.0 - alpha;
    for (theta, outer) in theta.iter_mut().zip(outer) {
        *theta = alpha * *theta + beta * outer;
    }
}

/// Turns theta as it was `sent` into what [`merge`] would have added to it then. Adding that to the present theta keeps all steps
/// since, of which the paper's merge discards a share.
pub(crate) fn to_correction(sent: &mut [f32], outer: &[f32], alpha: f32) {
    sent.iter_mut().zip(outer).for_each(|(sent, outer)| *sent = outer - (*sent + alpha * (outer - *sent)));
}

/// `correction <- now - base`. Adding it to theta carries uncounted work over to newer outer parameters, so that
/// the next difference holds all of it, once.
pub(crate) fn rebase(correction: &mut [f32], now: &[f32], base: &[f32]) {
    correction.iter_mut().zip(now.iter().zip(base)).for_each(|(value, (now, base))| *value = now - base);
}
