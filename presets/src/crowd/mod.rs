//! The default session for training a language model from scratch: TernLoCo, with the batch size, the period and the codecs
//! that reach a loss soonest with the expected peers and links.

mod fast_rounds;
mod scripts;
mod search;
mod short_rounds;
#[cfg(test)]
mod tests;
mod training;
mod worth;

use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, Manifest};
use driftless_protocol::method::Combine;
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Plan};

pub(crate) use scripts::{script_rounds, with_best_codec};
pub(crate) use search::Search;
pub use training::set_training;
pub use worth::Worth;

use crate::presets::Overrides;

/// Whether a model that is trained from scratch on a shared dataset gets these defaults. The settings that they choose together
/// must be open, and the requested `rules` must have extensions.
#[must_use]
pub fn suits(model: &Model, given: &Overrides, rules: Option<u32>) -> bool {
    let is_mean = matches!(given.combine, None | Some(Combine::Mean | Combine::EncodedMean(_)));
    let is_open =
        given.method.is_none() && given.codec.is_none() && given.learning_rate.is_none() && !given.strict;
    model.is_of_texts() && is_open && is_mean && rules.is_none_or(|rules| rules >= EXTENSIBLE_RULES)
}

/// The number of tokens that take as long as one step of Muon at most. Its plain form has 300 width^3 operations per layer, and a token
/// 72 width^2. The built-in engines save up to half of those, and PyTorch does not.
#[doc(hidden)]
#[must_use]
pub fn muon_tokens(model: &Model) -> f64 {
    4.0 * training::width(model)
}

/// The expected peers, and which settings the creator has left open.
#[derive(Debug, Clone, Copy)]
pub struct Crowd {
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
    /// What it is worth.
    pub worth: Worth,
}

impl Crowd {
    /// Completes a manifest of a language model, whose token budget is final.
    #[must_use]
    pub fn choose(&self, given: &Manifest) -> Choice {
        Search::new(*self, given.clone()).choose()
    }

    /// The number of peers beyond which twice as many would be worth less than a fifth more.
    #[must_use]
    pub fn useful_peers(&self, given: &Manifest) -> u32 {
        Search::new(*self, given.clone()).useful_peers()
    }
}
