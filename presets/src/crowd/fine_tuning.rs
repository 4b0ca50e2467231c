//! The hyperparameters with which a crowd fine-tunes a pretrained model. The learning rate stays that of one machine.

use driftless_protocol::agreed::manifest::{Manifest, Training};
use driftless_protocol::method::Method;

use super::training::{BETA1, COOLDOWN};
use crate::settings::extend;
use crate::tuning;

/// Sets the inner optimizer and the outer step for this many `peers` that take this many `steps` a round.
pub(super) fn set_training(manifest: &mut Manifest, _peers: u32, _steps: u32) {
    let final_share = if super::training::ends(manifest) { 0.0 } else { 0.1 };
    manifest.training = Training { final_share, ..tuning::with_adamw(&manifest.training) };
    if let Method::TernLoCo(method) = &mut manifest.method {
        (method.eta, method.gamma, method.beta) = (1.4, 0.5, 0.5);
    }
    extend(manifest, |extensions| {
        (extensions.cooldown, extensions.beta1, extensions.tuned_for) =
            (Some(COOLDOWN), Some(BETA1), Some(2));
    });
}
