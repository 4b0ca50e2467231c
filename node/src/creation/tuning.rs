//! Default hyperparameters for fine-tuning, chosen so that a pretrained model does not forget.

pub(crate) use driftless_presets::tuning::{EPOCHS, apply, preset};

use super::config::SessionConfig;

/// Default length of a session on conversations or completions, in epochs, as in TRL's `SFTTrainer`.
pub(crate) const INSTRUCTION_EPOCHS: u32 = 3;

/// Chooses H so that training on `tokens` with this many `peers` has enough synchronizations.
pub(crate) fn set_period(config: &mut SessionConfig, tokens: u64, peers: u32) {
    driftless_presets::tuning::set_period(&mut config.preset, tokens, peers);
}
