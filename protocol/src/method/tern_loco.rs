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
//! After a certificate theta is `outer - gamma e` plus all steps taken since the contribution.
//! That has two effects:
//! - A fraction `gamma` of the residual stays in the peer's own parameters. With none, the peer learns
//!   the same thing again and overshoots; with all of it, peers drift apart. A fraction `beta` is added
//!   to the next difference, and the rest is dropped.
//! - No step is lost to a late certificate, so peers keep training while they wait for others.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use super::numbers::{need, within};
use super::{MethodNumberError, StreamingDiLoCo, SyncSchedule};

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
    pub const ARRAYS: usize = 1;

    /// The fragments' turns are spread evenly over a period.
    pub fn schedule(&self) -> SyncSchedule {
        SyncSchedule::spread(self.period, self.fragments)
    }

    /// Checks that the hyperparameters are within their bounds.
    pub fn check(&self) -> Result<(), MethodNumberError> {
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
