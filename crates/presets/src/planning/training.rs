//! The inner hyperparameters for training a language model from scratch, as formulas of its width and of the steps that one
//! peer takes in the whole session. They were fitted at widths 32 and 64 with 200 to 2,000 steps.

use driftless_protocol::agreed::manifest::{Manifest, Optimizer, Training};
use driftless_protocol::method::Method;
use driftless_protocol::model::{Family, Model};

/// The share of the budget over which the learning rate falls. Many peers have few steps, and need most of them at the peak rate.
pub(crate) const COOLDOWN: f32 = 0.4;
/// AdamW's momentum. The delay of an exchange acts as momentum too, and the usual 0.9 would oscillate.
const BETA1: f32 = 0.6;
/// AdamW's second moment remembers at least this many tokens. With fewer, a rare token's gradient is divided by little but
/// itself. That is a bias, which no number of peers averages away.
const REMEMBERED_TOKENS: f64 = 32_768.0;
/// The outer steps by which many members train ahead, for each round of delay.
const LOOKAHEAD: f64 = 0.8;
/// In rounds of more steps than this, a member's own steps make up for more of the delay, and the lookahead shrinks. More than 16
/// peers also overshoot, unless Muon's rate is lower.
const SHORT_PERIOD: f64 = 3.0;
/// Shorter runs get no higher learning rate than one of this many steps.
const FEWEST_STEPS: f64 = 150.0;

/// The width of a language model's residual stream.
pub(crate) fn width(model: &Model) -> f64 {
    match model.language().map(|model| model.family) {
        Some(Family::Gpt(shape)) => shape.width.into(),
        Some(Family::Decoder(shape)) => shape.width.into(),
        None => 1.0,
    }
}

/// The standard deviation of a language model's initial weights.
pub(crate) fn init_scale(model: &Model) -> f32 {
    rounded((0.4 / width(model)).sqrt())
}

/// Whether the session ends with its schedule.
pub(super) fn ends(manifest: &Manifest) -> bool {
    manifest.stop_at.is_some_and(|end| end <= manifest.training.budget_tokens)
}

/// Sets the initialization, the optimizer and its schedule for peers that each take this many `steps`.
pub fn set_training(manifest: &mut Manifest, steps: f64) {
    let (width, steps) = (width(&manifest.model), steps.max(FEWEST_STEPS));
    let muon = 0.45 / steps.sqrt() * (32.0 / width).powf(0.4);
    manifest.init_scale = init_scale(&manifest.model);
    manifest.training = Training {
        optimizer: Optimizer::Muon { learning_rate: rounded(muon) },
        learning_rate: rounded(0.11 / steps.powf(0.25) * (32.0 / width).sqrt()),
        warmup: 0.02,
        // A session that goes on after its schedule should still learn.
        final_share: if ends(manifest) { 0.0 } else { 0.05 },
        // The weights remember about two runs.
        weight_decay: rounded((0.5 / (muon * steps)).min(0.1)),
        ..manifest.training
    };
    (manifest.cooldown, manifest.beta1) = (Some(COOLDOWN), Some(BETA1));
    let batch = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
    let forgotten = rounded(batch / REMEMBERED_TOKENS).max(1e-3);
    manifest.beta2 = (forgotten < 0.01).then_some(1.0 - forgotten);
}

/// Adjusts the settings of [`set_training`], which are for up to four peers, to this many `peers` that take this many `steps` a round.
///
/// The mean of many peers has little noise. A longer outer step with lower inner rates moves it as far, and keeps each peer nearer to
/// it. Weight decay is part of every update, so that step multiplies it too.
pub(super) fn adjust_to_peers(manifest: &mut Manifest, peers: u32, steps: u32) {
    if peers <= 4 {
        return;
    }
    // From 0 at `few` peers to 1 at four times as many.
    let beyond = |few: f64| (f64::from(peers) / few).log(4.0).clamp(0.0, 1.0);
    let scale = |value: &mut f32, factor: f64| {
        *value = rounded(f64::from(*value) * (1.0 + beyond(4.0) * (factor - 1.0)));
    };
    let brevity = (SHORT_PERIOD / f64::from(steps)).min(1.0);
    let training = &mut manifest.training;
    scale(&mut training.learning_rate, 0.45);
    scale(&mut training.weight_decay, 0.4);
    scale(&mut training.warmup, 2.0);
    if let Optimizer::Muon { learning_rate } = &mut training.optimizer {
        scale(learning_rate, 0.85 * if peers > 16 { brevity.max(0.5).sqrt() } else { 1.0 });
    }
    if let Method::TernLoCo(method) = &mut manifest.method {
        scale(&mut method.eta, 1.3);
    }
    manifest.muon_momentum = (peers > 16).then(|| rounded(0.95 - 0.03 * beyond(16.0)));
    manifest.lookahead = Some(rounded(LOOKAHEAD * brevity));
}

/// Two significant digits, so that a manifest is readable and does not depend on the last bit of `powf`.
pub(crate) fn rounded(value: f64) -> f32 {
    format!("{value:.1e}").parse().unwrap_or(value as f32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::Hash;
    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::Data;
    use driftless_protocol::basics::identity::PeerKey;

    #[test]
    fn the_second_moment_of_a_small_batch_remembers_more_steps() {
        let (committee, data) = (
            Committee::SoleVoter { key: PeerKey(Hash::of(b"").0) },
            Data::Private { max_tokens_per_slot: 1 },
        );
        let mut manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
        // A sample has 64 tokens, and 512 / 32,768 is above the usual 0.01.
        for (batch, beta2) in [(1, Some(1.0 - 0.002)), (4, Some(1.0 - 0.0078)), (8, None)] {
            manifest.training.batch = batch;
            set_training(&mut manifest, 1000.0);
            assert_eq!(manifest.beta2, beta2);
        }
    }
}
