//! Default hyperparameters for fine-tuning, chosen so that a pretrained model does not forget.

pub(crate) use driftless_presets::tuning::{EPOCHS, apply, preset};

/// Default length of a session on conversations or completions, in epochs, as in TRL's `SFTTrainer`.
pub(crate) const INSTRUCTION_EPOCHS: u32 = 3;
