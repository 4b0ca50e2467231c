//! EF21: compressed gradient descent with error feedback, in which every peer keeps an estimate of each
//! member's gradient.
//!
//! Source: Richtarik et al. 2021, arXiv 2106.05203, in the form of Richtarik et al. 2024, "Error
//! Feedback Reloaded", arXiv 2402.10774 (algorithms 1 and 4); momentum of Fatkhullin et al. 2023, arXiv
//! 2305.15155.
//!
//! | paper | here |
//! |---|---|
//! | x | `outer`, replicated; theta, the engine's, is never anything else |
//! | g_i | [`State::estimates`](crate::agreed::state::State), replicated, pages of their own |
//! | grad f_i(x) | the mean gradient of `batches` batches at x |
//! | c_i = C(grad f_i(x) - g_i) | the contribution; the first, of a member without g_i, is its gradient itself |
//! | gamma, eta (of SGDM) | `gamma`, `eta` |
//!
//! At the certificate `g_i <- g_i + c_i` for those who were counted, then `x <- x - gamma mean g_j` over
//! all members that have a g_j: a member that was not counted takes part with its previous estimate
//! (partial participation). The mean is recomputed each time, in the order of the members' keys, so lost
//! updates and departed members leave no trace in it.
//!
//! Clipping applies to the norms of the g_j when the mean is taken; the stored estimates are not
//! clipped.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::aggregate::clips;
use super::codec::{Codec, CodecError, TopK};
use super::norm::norm;
use super::numbers::{need, within};
use super::{Clip, MethodError, MethodNumberError, StreamingDiLoCo};

pub mod step_size;

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ef21 {
    /// Batches whose mean gradient is one contribution.
    pub batches: u32,
    /// Step size.
    pub gamma: f32,
    /// The weight of the new gradient in the momentum; 1 means no momentum, which is plain EF21.
    pub eta: f32,
    /// The largest number of members. Every peer stores 4 bytes per parameter for each member.
    pub members: u16,
    /// The compressor, which must be contractive.
    pub codec: Codec,
}

impl Ef21 {
    /// Replicated arrays beside the g_j: the outer parameters.
    pub(crate) const ARRAYS: usize = 1;
    /// Keeps one value in 64, unquantized.
    pub(crate) const CODEC: Codec =
        Codec::TopK(TopK { keep: 64, of: 4096, whole: false, statistical: false });
    /// The default limit on members.
    pub const MEMBERS: u16 = 32;
    /// The codec of a member's first contribution, for which there is no estimate yet.
    pub const FIRST: Codec = Codec::F32;

    /// Checks that the hyperparameters are within their bounds.
    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        let batches = (1..=StreamingDiLoCo::MAX_STEPS).contains(&self.batches);
        need(batches, "batches", self.batches, "1 to 1048576")?;
        let gamma = within(0.0, 1.0e6, self.gamma) && self.gamma > 0.0;
        need(gamma, "gamma", self.gamma, "above 0 and at most 1000000")?;
        need(within(0.0, 1.0, self.eta) && self.eta > 0.0, "eta", self.eta, "above 0 and at most 1")?;
        need((1..=4096).contains(&self.members), "members", self.members, "1 to 4096")?;
        need(self.codec.is_possible(), "codec", self.codec, "a codec with valid parameters")?;
        let allowed = "a contractive compressor (top-k, rand-k, sign, stat2, e3m0, f32): the stochastic rounding \
             error of int2 to int8 can exceed the input, so the estimate g_j would not converge to the \
             gradient";
        need(self.codec.is_contraction(), "codec", self.codec, allowed)
    }
}

/// The unweighted mean of the members' g_j after clipping, added in the order of their keys.
pub fn mean(estimates: &[Vec<f32>], clip: Option<Clip>, out: &mut [f32]) {
    out.fill(0.0);
    let norms: Vec<f32> = estimates.iter().map(|values| norm(values)).collect();
    let share = 1.0 / estimates.len().max(1) as f32;
    for (values, clip) in estimates.iter().zip(clips(clip, std::iter::repeat(0), &norms)) {
        let weight = share * clip;
        out.iter_mut().zip(values).for_each(|(sum, value)| *sum += weight * value);
    }
}

/// `v <- (1 - eta) v + eta g`.
pub fn momentum(eta: f32, v: &mut [f32], gradient: &[f32]) {
    v.iter_mut().zip(gradient).for_each(|(v, g)| *v = (1.0 - eta) * *v + eta * g);
}

/// Encodes `C(v - g_i)` if the member's g_i is known, and otherwise v itself. `noise` seeds any
/// randomness.
pub fn encode(codec: Codec, v: &[f32], estimate: Option<&[f32]>, noise: u64) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    match estimate {
        None => Ef21::FIRST.encode(v, noise, &mut bytes)?,
        Some(known) => {
            let change: Vec<f32> = v.iter().zip(known).map(|(v, known)| v - known).collect();
            codec.encode(&change, noise, &mut bytes)?;
        }
    }
    Ok(bytes)
}

/// `g_i <- g_i + c_i`. A member without an estimate gets its first contribution as one.
pub fn learn(
    codec: Codec,
    known: Option<Vec<f32>>,
    bytes: &[u8],
    values: usize,
) -> Result<Vec<f32>, MethodError> {
    let learned = match known {
        Some(mut known) => {
            codec.decode_add(bytes, 1.0, &mut known)?;
            known
        }
        None => {
            let mut first = vec![0.0; values];
            Ef21::FIRST.decode_into(bytes, &mut first)?;
            first
        }
    };
    if norm(&learned).is_finite() { Ok(learned) } else { Err(MethodError::Norm) }
}

#[cfg(test)]
mod tests;
