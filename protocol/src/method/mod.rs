//! Training methods: what a peer computes between slots, how updates are compressed and aggregated, and
//! how the outer step is taken. One file per paper; everything here is arithmetic over slices.
//!
//! Replicated values come from plain f32 multiplication, addition, division and square root in a fixed
//! order: no fused multiply-add and nothing transcendental, so that all machines agree.

pub mod aggregate;
pub mod buffers;
mod capabilities;
pub mod cholesky;
pub(crate) mod chunk_clip;
pub mod co2;
pub mod codec;
pub(crate) mod drift;
pub mod ef21;
mod encoded_mean;
pub mod error_feedback;
pub(crate) mod fed_adam;
pub mod fedcompass;
pub mod fedhyper;
pub(crate) mod full_weights;
pub mod masking;
mod name;
mod newton;
pub mod norm;
mod numbers;
pub mod one_byte;
pub(crate) mod outer_gain;
pub(crate) mod outer_optimizer;
mod outer_step;
pub mod payload;
pub(crate) mod robust;
pub(crate) mod sparse_loco;
pub(crate) mod streaming_diloco;
pub(crate) mod tern_loco;
pub mod threads;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use codec::Codec;

pub use aggregate::{Aggregate, Clip, Contribution, MethodError, Rules};
pub use co2::{Co2, Unstable};
pub use drift::LONGEST_GRADIENT;
pub use ef21::Ef21;
pub use encoded_mean::EncodedMean;
pub use error_feedback::Residual;
pub use fed_adam::FedAdam;
pub use fedcompass::FedCompass;
pub use name::{MethodName, UnknownMethod};
pub use newton::Newton;
pub use numbers::MethodNumberError;
pub use one_byte::OneByte;
pub(crate) use outer_optimizer::OuterOptimizer;
pub use robust::{Combine, UnknownCombine};
pub use sparse_loco::SparseLoCo;
pub use streaming_diloco::{Overrun, StreamingDiLoCo, SyncSchedule};
pub use tern_loco::TernLoCo;

/// The method of a session.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Method {
    /// Douillard et al. 2025, arXiv 2501.18512.
    #[serde(rename = "streaming-diloco")]
    StreamingDiLoCo(StreamingDiLoCo),
    /// Sarfi et al. 2025, arXiv 2508.15706.
    #[serde(rename = "sparse-loco")]
    SparseLoCo(SparseLoCo),
    /// Sun et al. 2024, arXiv 2401.16265.
    #[serde(rename = "co2")]
    Co2(Co2),
    /// Richtarik et al. 2024, arXiv 2402.10774.
    #[serde(rename = "ef21")]
    Ef21(Ef21),
    /// Zelikman et al. 2023, arXiv 2306.10015.
    OneByte(OneByte),
    /// Li et al. 2024, arXiv 2309.14675.
    #[serde(rename = "fedcompass")]
    FedCompass(FedCompass),
    /// Ours: `tern_loco`.
    #[serde(rename = "tern-loco")]
    TernLoCo(TernLoCo),
    /// Reddi et al. 2021, arXiv 2003.00295, with one local step.
    #[serde(rename = "fedadam")]
    FedAdam(FedAdam),
    /// Newton's method on the sum of the sites' log-likelihoods.
    Newton(Newton),
}

impl Method {
    /// Slots of one stream that may be open at once.
    pub fn window(&self) -> u32 {
        match self {
            Method::StreamingDiLoCo(_)
            | Method::SparseLoCo(_)
            | Method::Ef21(_)
            | Method::OneByte(_)
            | Method::TernLoCo(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => 1,
            Method::Co2(_) => Co2::WINDOW,
            // Updates are asynchronous, so there are no slots.
            Method::FedCompass(_) => 0,
        }
    }

    /// Parts into which the parameters are cut.
    pub fn fragments(&self) -> u16 {
        match self {
            Method::StreamingDiLoCo(method) => method.fragments,
            Method::TernLoCo(method) => method.fragments,
            Method::SparseLoCo(_)
            | Method::Co2(_)
            | Method::Ef21(_)
            | Method::OneByte(_)
            | Method::FedCompass(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => 1,
        }
    }

    /// Replicated arrays of each fragment; the first is the outer parameters.
    pub(crate) fn arrays(&self) -> usize {
        match self {
            Method::StreamingDiLoCo(_) => StreamingDiLoCo::ARRAYS,
            Method::SparseLoCo(_) => SparseLoCo::ARRAYS,
            Method::TernLoCo(_) => TernLoCo::ARRAYS,
            Method::Co2(_) => Co2::ARRAYS,
            Method::Ef21(_) => Ef21::ARRAYS,
            Method::OneByte(_) => OneByte::ARRAYS,
            Method::FedCompass(_) => FedCompass::ARRAYS,
            Method::FedAdam(_) => FedAdam::ARRAYS,
            Method::Newton(_) => Newton::ARRAYS,
        }
    }

    /// The codec of contributions; `None` if they are not parameter differences.
    pub fn codec(&self) -> Option<Codec> {
        match self {
            Method::StreamingDiLoCo(method) => Some(method.codec),
            Method::SparseLoCo(method) => Some(method.codec),
            Method::TernLoCo(method) => Some(method.codec),
            Method::Co2(method) => Some(method.codec),
            Method::Ef21(method) => Some(method.codec),
            Method::FedCompass(method) => Some(method.codec),
            Method::FedAdam(method) => Some(method.codec),
            Method::Newton(method) => Some(method.codec),
            Method::OneByte(_) => None,
        }
    }

    /// The codec of a member's next contribution, given how many of its contributions were counted.
    pub fn codec_after(&self, counted: u32) -> Option<Codec> {
        match self {
            Method::Ef21(_) if counted == 0 => Some(Ef21::FIRST),
            _ => self.codec(),
        }
    }

    /// How contributions are encoded, in words.
    pub fn encoding(&self) -> String {
        self.codec().map_or_else(|| "a byte a sample".into(), |codec| codec.to_string())
    }

    /// The hyperparameters if this is a one-byte method, whose slots are batches of steps that all
    /// members take together.
    pub fn one_byte(&self) -> Option<&OneByte> {
        match self {
            Method::OneByte(method) => Some(method),
            _ => None,
        }
    }

    /// The hyperparameters if this is FedCompass.
    pub fn fedcompass(&self) -> Option<&FedCompass> {
        match self {
            Method::FedCompass(method) => Some(method),
            _ => None,
        }
    }

    /// The largest size in bytes of a contribution to a fragment of `values` values.
    pub fn blob_bytes(&self, values: usize) -> u64 {
        if let Method::OneByte(method) = self {
            return method.blob_bytes();
        }
        let codecs = [self.codec(), self.codec_after(0)].into_iter().flatten();
        codecs.map(|codec| codec.encoded_len(values)).max().unwrap_or(0)
    }

    /// The usual size in bytes of a contribution to a fragment of `values` values. A member's first may
    /// differ.
    pub fn usual_bytes(&self, values: usize) -> u64 {
        self.codec().map_or_else(|| self.blob_bytes(values), |codec| codec.encoded_len(values))
    }

    /// The largest number of members whose gradient estimates are replicated; `None` if the method has
    /// no estimates.
    pub(crate) fn estimates(&self) -> Option<u16> {
        match self {
            Method::Ef21(method) => Some(method.members),
            _ => None,
        }
    }

    /// The decay factor of the error-feedback residual; `None` without error feedback.
    pub fn feedback(&self) -> Option<f32> {
        match self {
            Method::StreamingDiLoCo(method) => method.feedback,
            Method::SparseLoCo(method) => Some(method.beta),
            Method::TernLoCo(method) => Some(method.beta),
            Method::Co2(_)
            | Method::Ef21(_)
            | Method::OneByte(_)
            | Method::FedCompass(_)
            | Method::FedAdam(_)
            | Method::Newton(_) => None,
        }
    }

    /// Steps between two synchronizations of a fragment (H).
    pub fn period(&self) -> u32 {
        match self {
            Method::StreamingDiLoCo(method) => method.period,
            Method::SparseLoCo(method) => method.period,
            Method::TernLoCo(method) => method.period,
            Method::Co2(method) => method.period,
            Method::Ef21(method) => method.batches,
            Method::OneByte(method) => method.batch_steps,
            Method::FedCompass(method) => method.most_steps,
            Method::FedAdam(_) | Method::Newton(_) => 1,
        }
    }

    /// When the streams are due.
    pub fn schedule(&self) -> SyncSchedule {
        SyncSchedule::spread(self.period(), self.fragments())
    }

    /// Steps between sending a contribution and merging the aggregated result.
    pub fn tau(&self) -> u32 {
        match self {
            Method::StreamingDiLoCo(method) => method.tau,
            _ => 0,
        }
    }

    /// Share of the local parameters that a merge keeps.
    pub fn alpha(&self) -> f32 {
        match self {
            Method::StreamingDiLoCo(method) => method.alpha,
            _ => 0.0,
        }
    }

    /// Steps past `tau` that a peer keeps training while it waits for a certificate.
    pub fn overrun_steps(&self) -> u32 {
        match self {
            Method::StreamingDiLoCo(method) => method.overrun_steps(),
            Method::TernLoCo(method) => method.overrun.saturating_mul(method.period),
            // The next difference needs the parameters that the certificate brings.
            _ => 0,
        }
    }

    /// Whether a peer keeps training while a due contribution cannot be made yet. This requires a merge
    /// that preserves all steps since the last one.
    pub fn trains_on(&self) -> bool {
        matches!(self, Method::TernLoCo(method) if method.overrun > 0)
    }

    /// The number of slots for which a member leases samples: those in flight, and those it may train
    /// for while they are decided.
    pub(crate) fn leased_slots(&self) -> u32 {
        match self {
            Method::TernLoCo(method) => 1 + method.overrun.max(1),
            _ => 1 + self.window(),
        }
    }

    /// The fraction of the residual that stays in the contributor's parameters, if the method keeps any
    /// there.
    pub fn kept_in_theta(&self) -> Option<f32> {
        match self {
            Method::TernLoCo(method) => Some(method.gamma),
            _ => None,
        }
    }

    /// Sets the steps between two synchronizations.
    pub fn set_period(&mut self, steps: u32) {
        match self {
            Method::StreamingDiLoCo(method) => method.period = steps,
            Method::SparseLoCo(method) => method.period = steps,
            Method::TernLoCo(method) => method.period = steps,
            Method::Co2(method) => method.period = steps,
            Method::Ef21(method) => method.batches = steps,
            Method::OneByte(method) => method.batch_steps = steps,
            Method::FedCompass(method) => method.most_steps = steps,
            Method::FedAdam(_) | Method::Newton(_) => {}
        }
    }

    /// Sets the encoding of contributions, where they have one.
    pub fn set_codec(&mut self, to: Codec) {
        match self {
            Method::StreamingDiLoCo(method) => method.codec = to,
            Method::SparseLoCo(method) => method.codec = to,
            Method::TernLoCo(method) => method.codec = to,
            Method::Co2(method) => method.codec = to,
            Method::Ef21(method) => method.codec = to,
            Method::FedCompass(method) => method.codec = to,
            Method::FedAdam(method) => method.codec = to,
            Method::Newton(method) => method.codec = to,
            Method::OneByte(_) => {}
        }
    }

    /// Makes peers pause when a certificate is late, instead of training ahead.
    pub fn set_strict(&mut self) {
        match self {
            Method::StreamingDiLoCo(method) => method.max_overrun = Overrun::Strict,
            Method::TernLoCo(method) => method.overrun = 0,
            _ => {}
        }
    }

    /// Rejects hyperparameters with which the outer step may diverge on any model.
    pub fn check_stability(&self) -> Result<(), Unstable> {
        match self {
            Method::Co2(method) => method.check_stability(),
            _ => Ok(()),
        }
    }

    /// Checks that the hyperparameters are within their bounds.
    pub(crate) fn check(&self) -> Result<(), MethodNumberError> {
        match self {
            Method::StreamingDiLoCo(method) => method.check(),
            Method::SparseLoCo(method) => method.check(),
            Method::TernLoCo(method) => method.check(),
            Method::Co2(method) => method.check(),
            Method::Ef21(method) => method.check(),
            Method::OneByte(method) => method.check(),
            Method::FedCompass(method) => method.check(),
            Method::FedAdam(method) => method.check(),
            Method::Newton(method) => method.check(),
        }
    }
}

/// Whether this thread's arithmetic is IEEE 754's default: subnormals are neither flushed nor
/// read as zero, and results are rounded to the nearest.
///
/// A library that sets flush-to-zero on a thread would make its replica differ from all others;
/// a driver asks this on the thread that steps the outer state, before it does.
pub(crate) fn float_environment_is_standard() -> bool {
    let opaque = std::hint::black_box::<f32>;
    let smallest_normal = opaque(f32::MIN_POSITIVE);
    let subnormal = opaque(smallest_normal * 0.5);
    let ulp_half = opaque(f32::EPSILON * 0.5);
    // Results: not flushed. Operands: not read as zero. Rounding: to the nearest, ties to even.
    subnormal.to_bits() == 1 << 22
        && opaque(subnormal + subnormal).to_bits() == smallest_normal.to_bits()
        && opaque(opaque(1.0) + ulp_half) == 1.0
        && opaque(opaque(1.0 + f32::EPSILON) + ulp_half) == 1.0 + 2.0 * f32::EPSILON
        && opaque(opaque(-1.0) - ulp_half) == -1.0
}

#[cfg(test)]
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests compare with libm and measure speed"
)]
mod tests;
