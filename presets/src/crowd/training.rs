//! The inner hyperparameters for training a language model from scratch, as formulas of its width and of the steps that one
//! peer takes in the whole session. They were fitted at widths 32 and 64 with 200 to 2,000 steps; docs/methods.md has them.

use driftless_protocol::agreed::manifest::{Manifest, Optimizer, Training};
use driftless_protocol::model::{Family, Model};

/// The share of the budget over which the learning rate falls. A crowd has few steps, and needs most of them at the peak rate.
const COOLDOWN: f32 = 0.4;
/// AdamW's momentum. The delay of an exchange acts as momentum too, and the usual 0.9 would oscillate.
const BETA1: f32 = 0.6;
/// Shorter runs get no higher learning rate than one of this many steps.
const FEWEST_STEPS: f64 = 150.0;

/// The width of a language model's residual stream.
pub(super) fn width(model: &Model) -> f64 {
    match model.language().map(|model| model.family) {
        Some(Family::Gpt(shape)) => shape.width.into(),
        Some(Family::Decoder(shape)) => shape.width.into(),
        None => 1.0,
    }
}

/// Sets the initialization, the optimizer and its schedule for peers that each take this many `steps`.
pub fn set_training(manifest: &mut Manifest, steps: f64) {
    let (width, steps) = (width(&manifest.model), steps.max(FEWEST_STEPS));
    let muon = 0.45 / steps.sqrt() * (32.0 / width).powf(0.4);
    let ends = manifest.stop_at.is_some_and(|end| end <= manifest.training.budget_tokens);
    manifest.init_scale = rounded((0.4 / width).sqrt());
    manifest.training = Training {
        optimizer: Optimizer::Muon { learning_rate: rounded(muon) },
        learning_rate: rounded(0.11 / steps.powf(0.25) * (32.0 / width).sqrt()),
        warmup: 0.02,
        // A session that goes on after its schedule should still learn.
        final_share: if ends { 0.0 } else { 0.05 },
        // The weights remember about two runs.
        weight_decay: rounded((0.5 / (muon * steps)).min(0.1)),
        ..manifest.training
    };
    let mut extensions = manifest.extensions();
    (extensions.cooldown, extensions.beta1) = (Some(COOLDOWN), Some(BETA1));
    manifest.set_extensions(extensions);
}

/// Two significant digits, so that a manifest is readable and does not depend on the last bit of `powf`.
fn rounded(value: f64) -> f32 {
    format!("{value:.1e}").parse().unwrap_or(value as f32)
}
