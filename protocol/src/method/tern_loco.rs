//! TernLoCo: frequent exchanges of less than one bit per parameter, overlapped with training.
//!
//! This method is ours. It combines Streaming DiLoCo's fragments, MuLoCo's Muon, and
//! SparseLoCo's outer step and error feedback.
//!
//! ```text
//! contribute:  d = outer - theta + beta e;  sent = C(d);  e <- d - sent;  anchor = theta + gamma e
//! certificate: outer <- outer - eta mean(sent);  theta <- theta + outer - anchor
//! ```
//!
//! These are `contribute` and `correct` below. The schedule is `steps.rs` or `timed.rs` in `session/contribute/training/`.
//!
//! After a certificate theta is `outer - gamma e` plus all steps taken since the contribution.
//! That has two effects:
//! - A fraction `gamma` of the residual stays in the peer's own parameters. With none, the peer learns
//!   the same thing again and overshoots; with all of it, peers drift apart. A fraction `beta` is added
//!   to the next difference, and the rest is dropped.
//! - No step is lost to a late certificate, so peers keep training while they wait for others.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::{Codec, CodecError};
use super::numbers::{need, within};
use super::{MethodNumberError, StreamingDiLoCo};

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TernLoCo {
    /// Parts that are exchanged in turn.
    pub fragments: u16,
    /// Inner steps between two exchanges of a fragment (H); more where its slot opens later.
    pub period: u32,
    /// Outer learning rate.
    pub eta: f32,
    /// The fraction of the residual that stays in the peer's parameters.
    pub gamma: f32,
    /// The fraction of the residual that is added to the next difference.
    pub beta: f32,
    /// Encoding of what is sent.
    pub codec: Codec,
    /// The number of periods that a peer keeps training while a certificate is late.
    pub overrun: u32,
}

impl TernLoCo {
    /// Replicated arrays: the outer parameters.
    pub(crate) const ARRAYS: usize = 1;

    /// Appends the update to the empty `sent`, leaves the rest in `residual`, and turns `theta` into the anchor. `outer` comes in
    /// pages, each with its place. An error clears the residual.
    pub(crate) fn contribute<'a>(
        &self,
        theta: &mut [f32],
        outer: impl Iterator<Item = (Range<usize>, &'a [f32])>,
        residual: &mut [f32],
        codec: Codec,
        noise: u64,
        sent: &mut Vec<u8>,
    ) -> Result<(), CodecError> {
        let &TernLoCo { beta, gamma, .. } = self;
        for (at, outer) in outer {
            for ((rest, theta), outer) in residual[at.clone()].iter_mut().zip(&theta[at]).zip(outer) {
                *rest = outer - theta + beta * *rest;
            }
        }
        codec.encode(residual, noise, sent).inspect_err(|_| residual.fill(0.0))?;
        codec.add_checked(sent, -1.0, residual);
        theta.iter_mut().zip(&*residual).for_each(|(theta, rest)| *theta += gamma * rest);
        Ok(())
    }

    /// Turns the `anchor` into what is added to theta when the outer parameters move from `before` to `now`. That includes
    /// `lookahead` times their step, which the residual takes out of the next update again.
    pub(crate) fn correct(
        &self,
        anchor: &mut [f32],
        before: &[f32],
        now: &[f32],
        lookahead: f32,
        residual: &mut [f32],
    ) {
        let (values, beta) = (anchor.iter_mut().zip(now), self.beta);
        if lookahead > 0.0 {
            for (((anchor, now), before), rest) in values.zip(before).zip(residual) {
                let ahead = lookahead * (now - before);
                (*anchor, *rest) = (now - *anchor + ahead, *rest + ahead / beta);
            }
        } else {
            values.for_each(|(anchor, now)| *anchor = now - *anchor);
        }
    }

    /// Turns the residual into what it was before an update that was `sent` and not counted, up to rounding.
    pub(crate) fn take_back<'a>(
        &self,
        residual: &mut [f32],
        anchor: &[f32],
        outer: impl Iterator<Item = (Range<usize>, &'a [f32])>,
        codec: Codec,
        sent: &[u8],
    ) {
        let &TernLoCo { beta, gamma, .. } = self;
        if beta < f32::MIN_POSITIVE {
            return residual.fill(0.0);
        }
        for (at, outer) in outer {
            for ((rest, anchor), outer) in residual[at.clone()].iter_mut().zip(&anchor[at]).zip(outer) {
                *rest = (1.0 - gamma) * *rest + (anchor - outer);
            }
        }
        codec.add_checked(sent, 1.0, residual);
        residual.iter_mut().for_each(|rest| *rest /= beta);
    }

    /// Checks that the hyperparameters are within their bounds.
    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        need((1..=512).contains(&self.fragments), "fragments", self.fragments, "1 to 512")?;
        let period = (self.fragments.into()..=StreamingDiLoCo::MAX_STEPS).contains(&self.period);
        need(period, "period", self.period, "between the number of fragments and 1048576")?;
        need(within(0.0, 100.0, self.eta) && self.eta > 0.0, "eta", self.eta, "above 0 and at most 100")?;
        need(within(0.0, 1.0, self.gamma), "gamma", self.gamma, "0 to 1")?;
        need(self.beta >= 0.0 && self.beta + self.gamma <= 1.0, "beta", self.beta, "0 to 1 - gamma")?;
        need(self.overrun <= 32, "overrun", self.overrun, "at most 32")?;
        need(self.codec.is_possible(), "codec", self.codec, "a codec with valid parameters")
    }
}
