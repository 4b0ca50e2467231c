//! What a [TernLoCo](crate::method::tern_loco) peer keeps of a contribution until its certificate arrives.
//!
//! The merge needs the new residual and the anchor. Both follow from theta as it was, so one array is kept instead of two.

use crate::agreed::state::Array;
use crate::method::codec::{Codec, CodecError};
use crate::method::{Residual, streaming_diloco};

/// The inputs and the output of one fragment's encoding.
pub(super) struct InFlight {
    pub theta: Vec<f32>,
    /// It shares its pages with the session's state until the slot closes.
    pub outer: Array,
    pub bytes: Vec<u8>,
    pub codec: Codec,
    pub beta: f32,
    pub gamma: f32,
}

impl InFlight {
    /// Restores the pending residual, and returns what the new outer parameters replace in theta.
    pub(super) fn anchor(self, residual: &mut Residual) -> Result<Vec<f32>, CodecError> {
        let InFlight { mut theta, outer, bytes, codec, beta, gamma } = self;
        let mut delta = outer.to_vec();
        streaming_diloco::subtract(&mut delta, &theta);
        let pending = residual.recompute_pending(beta, delta, codec, &bytes)?;
        theta.iter_mut().zip(pending).for_each(|(theta, rest)| *theta += gamma * rest);
        Ok(theta)
    }
}
