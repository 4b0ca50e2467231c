//! The search for the batch size, the period, the codecs and the aggregation that reach a loss soonest with the expected peers and
//! links, and the formulas for the other hyperparameters.

mod candidate;
mod fast_rounds;
mod fine_tuning;
mod rounds;
mod search;
mod short_rounds;
mod speedup;
#[cfg(test)]
mod tests;
pub(crate) mod training;

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, Method, TernLoCo};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Plan};

pub(crate) use search::Search;
pub use speedup::Speedup;
pub use training::set_training;

use crate::presets::Overrides;

/// Whether a model on a shared dataset gets the planned method, TernLoCo. It does not if another method is named, or is implied by a
/// dense codec, an outer step or a robust aggregation.
#[must_use]
pub(crate) fn suits(model: &Model, given: &Overrides) -> bool {
    (model.is_of_texts() || model.is_external())
        && given.method.is_none()
        && !given.has_outer_step()
        && given.codec.is_none_or(|codec| !codec.is_dense() && codec != Codec::Masked)
        && matches!(given.combine, None | Some(Combine::Mean | Combine::EncodedMean(_)))
}

/// The planned method for this many `peers`, with the period and the fragments of the `usual` one.
pub(crate) fn method(usual: &Method, peers: u32, overrun: u32) -> Method {
    // The more peers there are, the less of what one of them has not sent is worth keeping in its parameters.
    let (gamma, codec) = (2.0 / peers.max(4) as f32, search::ternary(640));
    let (fragments, period) = (usual.fragments(), usual.period());
    Method::TernLoCo(TernLoCo { fragments, period, eta: 1.0, gamma, beta: 1.0 - gamma, codec, overrun })
}

/// Whether the voters take the exact or the encoded mean of updates that they can read. Other sessions leave nothing to search.
pub(crate) fn takes_mean(manifest: &Manifest) -> bool {
    matches!(manifest.combine, Combine::Mean | Combine::EncodedMean(_))
        && manifest.method.averaged_codec().is_some()
}

/// The number of tokens that take as long as one step of Muon. Its plain form has 300 width^3 operations per layer, of which the
/// built-in engines save half, and a token has 72 width^2.
#[must_use]
pub fn muon_tokens(model: &Model) -> f64 {
    2.0 * training::width(model)
}

/// Where the hyperparameters come from that are not searched.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Recipe {
    /// TernLoCo with the formulas for Muon.
    Scratch,
    /// TernLoCo with those for AdamW.
    Pretrained,
    /// TernLoCo with a script's own optimizer.
    Script,
    /// The preset of a method, whose period is the shortest that the session may have.
    Preset,
}

/// The expected peers, and which settings the creator has left open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SearchSpace {
    /// Its speed is that at the given manifest's batch size.
    pub around: Circumstances,
    /// Whether a step also takes time for Muon's matrix products, as it does on real hardware.
    pub counts_optimizer: bool,
    /// Plans a session.
    pub plan: fn(&Manifest, &Circumstances) -> Plan,
    /// Whether the batch size is open.
    pub batch: bool,
    /// Whether the period is.
    pub period: bool,
    /// Whether the aggregation is.
    pub aggregation: bool,
}

/// A manifest with its estimates.
#[derive(Debug, Clone)]
pub struct Choice {
    /// The manifest.
    pub manifest: Manifest,
    /// The peers, with their speed at its batch size.
    pub around: Circumstances,
    /// Its plan.
    pub plan: Plan,
    /// Its speedup.
    pub speedup: Speedup,
}
