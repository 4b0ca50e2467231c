//! Recommends the method that reaches a given loss soonest.
//!
//! Time to a token budget alone would always favour the method that sends least. Methods differ in the
//! loss that they reach with the same tokens, and this was measured on one small task only
//! (`MEASURED`).

use super::Plan;

/// Losses in nats per byte at equal tokens, measured on `gpt:tiny` with the presets, four peers,
/// 1,536,000 tokens (our own runs, each with its preset's inner optimizer and learning rate: AdamW for
/// `streaming-diloco` and `co2`, and Muon for the others).
const MEASURED: [(&str, f64); 6] = [
    ("muloco", 1.74),
    ("streaming-diloco", 2.01),
    ("sparse-loco", 1.91),
    ("co2", 2.27),
    ("tern-loco", 1.66),
    ("tern-loco-thin", 1.78),
];

/// A loss r times as high is taken to cost r^7 times the tokens: an assumption, as if loss fell with the 1/7th power of
/// tokens.
const TOKENS_FOR_LOSS: u32 = 7;

/// The measured loss of a method, if it was measured.
fn measured_loss(name: &str) -> Option<f64> {
    MEASURED.iter().find(|(known, _)| *known == name).map(|(_, loss)| *loss)
}

/// The index of the best of the plans that fit, by the names of their methods. None where none does.
pub fn recommend(plans: &[(&str, &Plan)]) -> Option<usize> {
    let lowest = plans.iter().filter_map(|(name, _)| measured_loss(name)).fold(f64::INFINITY, f64::min);
    let weighed = |(name, plan): &(&str, &Plan)| {
        let factor = measured_loss(name).map(|loss| power(loss / lowest, TOKENS_FOR_LOSS));
        // A method without a measured loss is chosen only if there is no other.
        (factor.is_none(), plan.pace.seconds * factor.unwrap_or(1.0))
    };
    let order = |a: &(bool, f64), b: &(bool, f64)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1));
    (0..plans.len()).min_by(|a, b| order(&weighed(&plans[*a]), &weighed(&plans[*b])))
}

/// Uses repeated multiplication, because `powi` is not allowed in this crate.
fn power(base: f64, exponent: u32) -> f64 {
    (0..exponent).fold(1.0, |product, _| product * base)
}
