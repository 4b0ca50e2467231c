//! The commands that a session sends to its engine, and their results.

use super::engine::{EngineFailure, Evaluation, Samples};
use crate::agreed::block::Slot;
use crate::agreed::state::Array;
use crate::basics::identity::PeerKey;
use crate::method::codec::Codec;
use crate::method::one_byte::{Measurement, Opening};
use crate::session::machines::batch::Step;

/// A command to the engine.
#[derive(Debug, Clone)]
pub enum Work {
    /// Inner steps, one per entry of `progress`; where theta stays at the outer parameters, the gradients of as
    /// many batches are added to those before.
    Train {
        /// What to train on.
        samples: Samples,
        /// Share of the token budget at each step.
        progress: Vec<f32>,
    },
    /// Encode a fragment's pseudo-gradient relative to `outer` or, with EF21, the gradient relative to
    /// its estimate.
    Encode {
        /// For which slot.
        slot: Slot,
        /// The fragment's outer parameters.
        outer: Array,
        /// With EF21, the estimate of this peer's gradient, once a contribution was counted.
        estimate: Option<Array>,
        /// The codec, in a slot that does not use the method's.
        codec: Option<Codec>,
        /// The seed of the encoding's randomness.
        noise: u64,
    },
    /// The fragment's last contribution was counted: theta <- alpha theta + (1 - alpha) outer, and its
    /// pending residual is committed.
    Merge {
        /// The fragment.
        fragment: usize,
        /// Its outer parameters.
        outer: Array,
        /// Share of the local parameters kept.
        alpha: f32,
        /// With TernLoCo, the multiple of the outer step by which theta then runs ahead.
        lookahead: f32,
    },
    /// theta += now - base: carries uncounted work over to newer outer parameters.
    Rebase {
        /// The fragment.
        fragment: usize,
        /// Outer parameters that theta is relative to.
        base: Array,
        /// Outer parameters that it shall be relative to.
        now: Array,
    },
    /// theta <- outer: a slot that starts at parameters of its own begins.
    Begin {
        /// The fragment.
        fragment: usize,
        /// Its outer parameters.
        outer: Array,
    },
    /// Adapt FedHyper's learning rates to the last round, before the next round's steps.
    Follow {
        /// The replicated history of the rounds, by fragment.
        rounds: Vec<Array>,
    },
    /// theta -= what was sent for a slot of the method's window that closed without it.
    PutBack {
        /// The slot.
        slot: Slot,
    },
    /// theta <- outer, everywhere. The inner optimizer stays, unless an update was dropped as damaged.
    Reset {
        /// Outer parameters by fragment.
        outer: Vec<Array>,
        /// Clear the residual too, because a contribution was counted that it does not reflect.
        forget: bool,
    },
    /// Replace the inner optimizer's state by a fresh one; theta is untouched.
    ResetOptimizer,
    /// Apply these lists to theta, then measure this step's samples at it.
    Measure {
        /// What the batch of steps opened with.
        opening: Opening,
        /// The step.
        step: u32,
        /// Whose samples.
        member: PeerKey,
        /// The lists that have not been applied to theta yet.
        lists: Vec<Step>,
        /// What to measure on.
        samples: Samples,
    },
    /// Validation loss of the outer parameters; theta is untouched.
    Evaluate {
        /// Outer parameters by fragment.
        outer: Vec<Array>,
        /// The most samples, for a measurement during training. `None` takes the whole validation set.
        samples: Option<u64>,
    },
    /// Save theta, the inner optimizer and the residual.
    Save,
    /// Restore what `Save` returned.
    Restore(Vec<u8>),
    /// Score another member's update by its effect on the loss; theta is untouched.
    SpotCheck {
        /// The fragment.
        fragment: usize,
        /// The outer parameters that the update is relative to.
        outer: Array,
        /// The encoded update.
        update: Vec<u8>,
        /// One batch.
        samples: Samples,
    },
    /// From now on, the inner learning rates are the schedule's times this factor.
    ScaleRates(f32),
}

/// The result of a command.
#[derive(Debug, Clone)]
pub enum WorkDone {
    /// `Train`: the loss of each step.
    Trained(Vec<f32>),
    /// `Encode`: the payload.
    Encoded {
        /// The slot.
        slot: Slot,
        /// The codec's payload.
        bytes: Vec<u8>,
    },
    /// `Measure`.
    Measured {
        /// The step.
        step: u32,
        /// Whose samples.
        member: PeerKey,
        /// What was found.
        found: Measurement,
    },
    /// `Merge`, `Rebase`, `Begin`, `Follow`, `PutBack`, `Reset`, `ResetOptimizer`, `Restore`, and `Evaluate` without a validation set.
    /// After `Train` or `SpotCheck`, it means that nothing was done, because the samples have not arrived yet. After `Encode` or
    /// `Save`, it means that the engine is free, and that the result follows.
    Applied,
    /// `Evaluate`.
    Evaluated(Evaluation),
    /// `Save`.
    Saved(Vec<u8>),
    /// It failed; theta is as it was, or as after the last good step.
    Failed(EngineFailure),
    /// `SpotCheck`: the score, or NaN if the update is all zeros.
    SpotChecked(f32),
}
