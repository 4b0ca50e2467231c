//! Fine-tuning: terms for a model that was trained before, so that it keeps what it knows.

use driftless_protocol::agreed::manifest::{Optimizer, Preset, Training};
use driftless_protocol::method::{Method, MethodName};

use super::terms::{Overrides, Terms, TermsError};

/// How the peers train together unless the founder says otherwise: by AdamW, and plain means.
pub const METHOD: MethodName = MethodName::StreamingDiLoCo;
/// How often the learning rate's plan goes through the texts.
pub const EPOCHS: u32 = 1;

/// The rate at which models of Hugging Face are usually tuned.
const LEARNING_RATE: f32 = 5e-5;
/// The same of adapters, which begin as nothing.
const ADAPTERS_RATE: f32 = 2e-4;
/// Samples of a step, at most: few texts are to be more than a few steps.
const BATCH: u32 = 8;
/// Exchanges in a plan, at least: few texts are a few steps.
const EXCHANGES: u64 = 20;

/// The same with small steps. An outer momentum would make them ten times as long.
#[must_use]
pub fn preset(mut preset: Preset) -> Preset {
    let has_adapters = preset.model.language().is_some_and(|model| model.adapters.is_some());
    preset.training = Training {
        optimizer: Optimizer::AdamW,
        learning_rate: if has_adapters { ADAPTERS_RATE } else { LEARNING_RATE },
        warmup: 0.05,
        final_share: 0.1,
        weight_decay: 0.01,
        batch: preset.training.batch.min(BATCH),
        ..preset.training
    };
    if let Method::StreamingDiLoCo(method) = &mut preset.method {
        (method.eta, method.mu) = (1.0, 0.0);
    }
    preset
}

/// What a founder wishes of such a preset. A method's rates for training from nothing are not taken; Muon's steps are as long as
/// AdamW's at the same rate, so both have one.
pub fn apply(wished: Overrides, preset: Preset) -> Result<Preset, TermsError> {
    let rate = wished.learning_rate.unwrap_or(preset.training.learning_rate);
    let mut preset = wished.apply(preset)?;
    preset.training.learning_rate = rate;
    if let Optimizer::Muon { learning_rate } = &mut preset.training.optimizer {
        *learning_rate = rate;
    }
    Ok(preset)
}

/// Exchanges as often as so many tokens of all `peers` need it.
pub fn set_period(terms: &mut Terms, tokens: u64, peers: u32) {
    let Preset { model, method, training } = &mut terms.preset;
    let per_step = u64::from(training.batch) * u64::from(model.context()) * u64::from(peers);
    let period = tokens / per_step.max(1) / EXCHANGES;
    let least = u64::from(method.fragments()).max(5);
    if method.one_byte().is_none() {
        method.set_period(period.clamp(least, u64::from(method.period()).max(least)) as u32);
    }
}
