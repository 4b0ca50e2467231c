//! Default hyperparameters for fine-tuning, chosen so that a pretrained model does not forget.

use driftless_protocol::agreed::manifest::{Optimizer, Preset, Training};
use driftless_protocol::method::MethodName;

use crate::TermsError;
use crate::presets::Overrides;

/// The default method where the planned one does not apply, as with private data: AdamW as the inner optimizer, with plain averaging.
pub const METHOD: MethodName = MethodName::StreamingDiLoCo;
/// Default length of the learning rate schedule, in epochs.
pub const EPOCHS: u32 = 1;

/// The usual learning rate for full fine-tuning of Hugging Face models.
const LEARNING_RATE: f32 = 5e-5;
/// The usual learning rate for LoRA adapters.
const ADAPTERS_RATE: f32 = 2e-4;
/// Maximum batch size, so that a small dataset still gives enough steps.
const BATCH: u32 = 8;
/// The outer momentum of sites with their own data. Without it, their mean moves no further than one of them.
pub(crate) const SITES_MOMENTUM: f32 = 0.6;
/// Minimum number of synchronizations in a schedule, even for a small dataset.
const EXCHANGES: u64 = 20;

/// Adapts a preset to fine-tuning. Outer momentum is off, since it would make the steps ten times as large.
#[must_use]
pub fn preset(mut preset: Preset) -> Preset {
    let has_adapters = preset.model.language().is_some_and(|model| model.adapters.is_some());
    preset.training = Training {
        learning_rate: if has_adapters { ADAPTERS_RATE } else { LEARNING_RATE },
        batch: preset.training.batch.min(BATCH),
        ..with_adamw(&preset.training)
    };
    if let Some((eta, mu)) = preset.method.nesterov_mut() {
        (*eta, *mu) = (1.0, 0.0);
    }
    preset
}

/// The usual optimizer and schedule of fine-tuning.
pub(crate) fn with_adamw(training: &Training) -> Training {
    Training { optimizer: Optimizer::AdamW, warmup: 0.05, final_share: 0.1, weight_decay: 0.01, ..*training }
}

/// Applies the creator's overrides, ignoring the method's learning rates for training from scratch. Muon's
/// steps are as large as AdamW's at the same learning rate, so both use one value.
pub fn apply(requested: Overrides, preset: Preset) -> Result<Preset, TermsError> {
    let rate = requested.learning_rate.unwrap_or(preset.training.learning_rate);
    let mut preset = requested.apply(preset)?;
    preset.training.learning_rate = rate;
    if let Optimizer::Muon { learning_rate } = &mut preset.training.optimizer {
        *learning_rate = rate;
    }
    Ok(preset)
}

/// Chooses H so that training on `tokens` with this many `peers` has enough synchronizations.
pub(crate) fn set_period(preset: &mut Preset, tokens: u64, peers: u32) {
    let Preset { model, method, training } = preset;
    let per_step = u64::from(training.batch) * u64::from(model.context()) * u64::from(peers);
    let period = tokens / per_step.max(1) / EXCHANGES;
    let least = u64::from(method.fragments()).max(5);
    if !method.is_lockstep() {
        method.set_period(period.clamp(least, u64::from(method.period()).max(least)) as u32);
    }
}
