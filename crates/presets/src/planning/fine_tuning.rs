//! The hyperparameters with which several peers fine-tune a pretrained model. The learning rate stays that of one machine.

use driftless_protocol::agreed::manifest::{Manifest, Training};
use driftless_protocol::method::Method;

use super::training::{ends, rounded};
use crate::tuning;

/// AdamW's momentum. The delay of an exchange and the residual act as momentum too.
const BETA1: f32 = 0.4;
/// The outer steps by which members train ahead, for each round of delay.
const LOOKAHEAD: f32 = 0.6;
/// A link is ample if a peer sends one bit per parameter within the first number of steps, and scarce beyond the second.
const STEPS_PER_BIT: [f64; 2] = [12.0, 120.0];

/// Sets the inner optimizer and the outer step for peers that take this many `steps` a round.
///
/// On a scarce link, most of a peer's work waits in its residual. The peer then keeps more of that in its parameters, and lower inner
/// rates with a longer outer step keep it near the others. A longer cooldown leaves time to send the rest. On any link, the two
/// rates multiply to about 0.8 times the given one for a lone peer, and to twice that for four.
pub(super) fn set_training(manifest: &mut Manifest, steps: u32) {
    let final_share = if ends(manifest) { 0.0 } else { 0.1 };
    manifest.training = Training { final_share, ..tuning::with_adamw(&manifest.training) };
    let ([ample, scarce], bits) = (STEPS_PER_BIT, manifest.method.usual_bytes(4096) as f64 / 512.0);
    let scarcity = (f64::from(steps) / bits / ample).log(scarce / ample).clamp(0.0, 1.0);
    let between = |ample: f64, scarce: f64| ample + scarcity * (scarce - ample);
    let tuned_for = between(2.0, 6.0).round();
    if let Method::TernLoCo(method) = &mut manifest.method {
        // Sixteenths add up to exactly 1.
        let gamma = between(4.0, 14.0).round() as f32 / 16.0;
        (method.eta, method.gamma, method.beta) =
            (rounded(between(0.85, 0.78) * tuned_for.sqrt()), gamma, 1.0 - gamma);
    }
    (manifest.cooldown, manifest.beta1) = (Some(rounded(between(0.7, 1.0))), Some(BETA1));
    (manifest.tuned_for, manifest.lookahead) = (Some(tuned_for as u16), Some(LOOKAHEAD));
}
