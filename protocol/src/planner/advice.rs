//! Recommends the method that reaches a given loss soonest.
//!
//! Time to a token budget alone would always favour the method that sends least. Methods differ in the
//! loss that they reach with the same tokens, and this was measured on one small task only
//! ([`MEASURED`]). The advice rests on that measurement and says so.

use super::Plan;

/// Losses in nats per byte at equal tokens, measured on `gpt:tiny` with the presets, four peers,
/// 1,536,000 tokens (our own runs, each with its preset's inner optimizer and learning rate: AdamW for
/// `streaming-diloco` and `co2`, and Muon for the others).
pub const MEASURED: [(&str, f64); 6] = [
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

/// What the advice rests on.
const BASIS: &str = ". The losses were measured on gpt:tiny, in a run so short that a round of delay costs a lot; a loss \
     r times as high is assumed to cost r^7 times the tokens";

/// What is recommended.
#[derive(Clone, PartialEq, Debug)]
pub struct Advice {
    /// Which of the plans.
    pub index: usize,
    /// Why, in a sentence.
    pub reason: String,
}

/// The measured loss of a method, if it was measured.
pub fn measured_loss(name: &str) -> Option<f64> {
    MEASURED.iter().find(|(known, _)| *known == name).map(|(_, loss)| *loss)
}

/// Chooses among plans that fit, by the names of their methods. None where none does.
pub fn recommend(plans: &[(&str, &Plan)]) -> Option<Advice> {
    let lowest = plans.iter().filter_map(|(name, _)| measured_loss(name)).fold(f64::INFINITY, f64::min);
    let weighed = |(name, plan): &(&str, &Plan)| {
        let factor = measured_loss(name).map(|loss| power(loss / lowest, TOKENS_FOR_LOSS));
        // A method without a measured loss is chosen only if there is no other.
        (factor.is_none(), plan.pace.seconds * factor.unwrap_or(1.0))
    };
    let order = |a: &(bool, f64), b: &(bool, f64)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1));
    let index = (0..plans.len()).min_by(|a, b| order(&weighed(&plans[*a]), &weighed(&plans[*b])))?;
    let fastest = plans.iter().map(|(_, plan)| plan.pace.seconds).fold(f64::INFINITY, f64::min);
    let (name, plan) = plans[index];
    let slower = plan.pace.seconds / fastest;
    let time = match slower {
        ..1.02 => "it reaches the token budget as fast as any other method that fits".to_owned(),
        _ => format!("it takes {slower:.2} times as long as the fastest method to reach the token budget"),
    };
    let learns = match measured_loss(name) {
        None => "its loss at equal tokens has not been measured".to_owned(),
        Some(_) if plans.len() == 1 => "no other planned method fits".to_owned(),
        Some(loss) if loss <= lowest => {
            format!("it has the lowest loss at equal tokens ({loss:.2} nats per byte)")
        }
        Some(loss) => format!(
            "its speed makes up for its higher loss at equal tokens ({loss:.2} nats per byte against \
             {lowest:.2})"
        ),
    };
    let measured = measured_loss(name).filter(|_| plans.len() > 1).map_or("", |_| BASIS);
    let reason = format!("{time}; {learns}{measured}");
    Some(Advice { index, reason })
}

/// Uses repeated multiplication, because `powi` is not allowed in this crate.
fn power(base: f64, exponent: u32) -> f64 {
    (0..exponent).fold(1.0, |product, _| product * base)
}
