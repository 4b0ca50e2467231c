//! A manifest's inner optimizer and learning rate schedule, as an engine takes them.

use driftless_compute::{AdamW, Muon, Optimizer, Schedule, Sgd};
use driftless_protocol::agreed::manifest::{self, Manifest, Training};

/// The inner optimizer of a method that takes optimizer steps.
#[must_use]
pub fn optimizer_of(manifest: &Manifest) -> Optimizer {
    let Training { optimizer, learning_rate, weight_decay, clip, .. } = manifest.training;
    match optimizer {
        // FedProx's term comes after the step.
        manifest::Optimizer::AdamW | manifest::Optimizer::FedProx { .. } => {
            Optimizer::AdamW(adamw_of(manifest))
        }
        manifest::Optimizer::Muon { learning_rate: peak } => {
            let usual = Muon::new(peak / learning_rate);
            let momentum = manifest.muon_momentum.unwrap_or(usual.momentum);
            Optimizer::Muon { muon: Muon { momentum, ..usual }, adamw: adamw_of(manifest) }
        }
        manifest::Optimizer::Sgd => Optimizer::Sgd(Sgd { weight_decay, clip }),
    }
}

/// AdamW's hyperparameters.
#[must_use]
pub fn adamw_of(manifest: &Manifest) -> AdamW {
    let (Training { weight_decay, clip, .. }, usual) = (&manifest.training, AdamW::default());
    let (beta1, beta2) = (manifest.beta1.unwrap_or(usual.beta1), manifest.beta2.unwrap_or(usual.beta2));
    AdamW { weight_decay: *weight_decay, clip: *clip, beta1, beta2, ..usual }
}

/// The learning rate over a session's token budget.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LearningRates {
    cosine: Schedule,
    cooldown: Option<f32>,
    factor: f32,
    /// Whether the schedule is the outer step's, so that an update is the plain gradient.
    is_outer: bool,
}

impl LearningRates {
    /// Those of a session.
    #[must_use]
    pub fn of(manifest: &Manifest) -> LearningRates {
        let Training { learning_rate, warmup, final_share, .. } = manifest.training;
        let cosine = Schedule { peak: learning_rate, warm_up: warmup, floor: final_share };
        LearningRates {
            cosine,
            cooldown: manifest.cooldown,
            factor: 1.0,
            is_outer: manifest.method.sums_gradients(),
        }
    }

    /// From now on, the rates are the manifest's times `factor`.
    pub fn scale(&mut self, factor: f32) {
        self.factor = factor;
    }

    /// The learning rate at this share of the budget.
    #[must_use]
    pub fn learning_rate(&self, progress: f64) -> f32 {
        if self.is_outer {
            return 1.0;
        }
        let Schedule { peak, warm_up, floor } = self.cosine;
        let rate = match self.cooldown {
            Some(cooldown) if progress >= f64::from(warm_up) => {
                let left = (1.0 - progress as f32) / (cooldown * (1.0 - warm_up)).max(f32::MIN_POSITIVE);
                peak * (floor + (1.0 - floor) * left.clamp(0.0, 1.0))
            }
            _ => self.cosine.learning_rate(progress),
        };
        self.factor * rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_cooldown_the_rate_stays_at_its_peak_and_then_falls_in_a_line() {
        let cosine = Schedule { peak: 2.0, warm_up: 0.5, floor: 0.25 };
        let rates = LearningRates { cosine, cooldown: Some(0.5), factor: 1.0, is_outer: false };
        let found = [0.25, 0.5, 0.75, 0.875, 1.0, 3.0].map(|progress| rates.learning_rate(progress));
        assert_eq!(found, [1.0, 2.0, 2.0, 1.25, 0.5, 0.5]);
    }
}
