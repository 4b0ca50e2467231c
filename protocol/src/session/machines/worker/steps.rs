//! Methods that adjust each inner step after the engine has taken it.
//!
//! **FedProx** (Li et al. 2020, arXiv 1812.06127) pulls the parameters back towards those at the start
//! of the round, so that sites with different data do not drift too far apart. Its term
//! `mu / 2 |w - w_t|^2` is added to the loss. Like AdamW's weight decay, it is decoupled from the
//! optimizer here: after each step `w <- w - rate mu (w - w_t)`.
//!
//! **FedHyper** (Wang et al. 2024, arXiv 2310.03156) adapts learning rates to the agreement between
//! rounds (SL) and between a member's steps (CL), by scaling each step.

use std::ops::Range;

use super::engine::{Engine, EngineFailure, Samples, read};
use crate::agreed::manifest::{Manifest, Optimizer};
use crate::agreed::state::Array;
use crate::method::fedhyper::{Follows, OwnRate, Signal, rate};

/// What is done to each step.
#[derive(Debug)]
pub(super) struct Steps {
    batch: usize,
    /// FedProx's proximal coefficient.
    mu: f32,
    /// By fragment, the parameters at the start of the round, once one has begun.
    outer: Vec<Vec<f32>>,
    rates: Option<Rates>,
}

impl Steps {
    /// The adjustments of a session, if its method has any.
    pub(super) fn of(manifest: &Manifest, fragments: usize) -> Option<Steps> {
        let mu = match manifest.training.optimizer {
            Optimizer::FedProx { mu } => mu,
            _ => 0.0,
        };
        let follows = manifest.combine.follows().filter(|follows| follows.concerns_members());
        let rates = follows.map(|follows| Rates::new(follows, vec![Vec::new(); fragments]));
        let batch = manifest.training.batch as usize;
        (mu > 0.0 || rates.is_some()).then(|| Steps { batch, mu, outer: vec![Vec::new(); fragments], rates })
    }

    /// A round begins at these parameters.
    pub(super) fn begin(&mut self, fragment: usize, outer: &[f32]) {
        if self.mu > 0.0 {
            outer.clone_into(&mut self.outer[fragment]);
        }
    }

    /// Sets the history of the previous rounds, by fragment.
    pub(super) fn follow(&mut self, rounds: &[Array]) {
        if let Some(rates) = &mut self.rates {
            *rates = Rates::new(rates.follows, rounds.iter().map(Array::to_vec).collect());
        }
    }

    /// One step for each entry of `progress`.
    pub(super) fn train(
        &mut self,
        engine: &mut impl Engine,
        ranges: &[Vec<Range<usize>>],
        samples: &Samples,
        progress: &[f32],
    ) -> Result<Vec<f32>, EngineFailure> {
        let mut losses = Vec::with_capacity(progress.len());
        for (step, progress) in progress.iter().enumerate() {
            let samples = match samples {
                Samples::Own => Samples::Own,
                Samples::Leased(all) => Samples::Leased(all[step * self.batch..][..self.batch].to_vec()),
            };
            let factors = match &mut self.rates {
                Some(rates) => {
                    let before = read_all(engine, ranges)?;
                    losses.extend(engine.train(&samples, &[*progress])?);
                    let factors = rates.next(&before, &read_all(engine, ranges)?);
                    for ((ranges, before), factor) in ranges.iter().zip(&before).zip(&factors) {
                        engine.merge(ranges, before, *factor)?;
                    }
                    factors
                }
                None => {
                    losses.extend(engine.train(&samples, &[*progress])?);
                    vec![1.0; ranges.len()]
                }
            };
            self.pull_back(engine, ranges, *progress, &factors)?;
        }
        Ok(losses)
    }

    fn pull_back(
        &self,
        engine: &mut impl Engine,
        ranges: &[Vec<Range<usize>>],
        progress: f32,
        factors: &[f32],
    ) -> Result<(), EngineFailure> {
        if self.mu == 0.0 {
            return Ok(());
        }
        let rate = engine.learning_rate(progress);
        let rate =
            rate.ok_or_else(|| EngineFailure::Other("this engine does not report a learning rate".into()))?;
        let all = ranges.iter().zip(&self.outer).zip(factors);
        // After a restart in the middle of a round, its starting point is unknown.
        for ((ranges, outer), factor) in all.filter(|((_, outer), _)| !outer.is_empty()) {
            engine.merge(ranges, outer, (1.0 - factor * rate * self.mu).max(0.0))?;
        }
        Ok(())
    }
}

fn read_all(engine: &mut impl Engine, ranges: &[Vec<Range<usize>>]) -> Result<Vec<Vec<f32>>, EngineFailure> {
    ranges.iter().map(|ranges| read(engine, ranges)).collect()
}

/// The factors by which this round's steps are scaled.
#[derive(Debug)]
struct Rates {
    follows: Follows,
    /// By fragment, the members' learning rate, relative to the schedule's.
    common: Vec<f64>,
    /// This member's, relative to that.
    own: OwnRate,
    /// The direction of the last round's update, old minus new.
    last: Vec<f32>,
}

impl Rates {
    fn new(follows: Follows, rounds: Vec<Vec<f32>>) -> Rates {
        let common = |rounds: &Vec<f32>| if follows == Follows::ServerLocal { rate(rounds) } else { 1.0 };
        let common = rounds.iter().map(common).collect();
        Rates { follows, common, own: OwnRate::new(Signal::Cosine, 1.0), last: rounds.concat() }
    }

    /// The factor by which the step between these parameters is scaled. With SGD, a step is parallel to
    /// its gradient.
    fn next(&mut self, before: &[Vec<f32>], after: &[Vec<f32>]) -> Vec<f32> {
        let own = if self.follows.has_own_rates() {
            let all = before.iter().flatten().zip(after.iter().flatten());
            let step: Vec<f32> = all.map(|(before, after)| before - after).collect();
            self.own.follow(&step, Some((&self.last, 1)))
        } else {
            1.0
        };
        self.common.iter().map(|common| (common * own) as f32).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn factors(follows: Follows, rounds: &[f32], steps: &[[f32; 2]]) -> Vec<f32> {
        let mut rates = Rates::new(follows, vec![rounds.to_vec()]);
        let next = |step: &[f32; 2]| rates.next(&[step.to_vec()], &[vec![0.0; 2]])[0];
        steps.iter().map(next).collect()
    }

    /// `1 + .05 (cos(g, last g) - .1 cos(g, last round))`, by hand.
    #[test]
    fn rates_follow_rounds_and_single_steps() {
        assert_eq!(factors(Follows::ServerLocal, &[0.0, 2.0], &[[1.0, 0.0], [0.0, 3.0]]), [2.0, 2.0]);
        assert_eq!(factors(Follows::ServerLocal, &[0.0, 0.0], &[[1.0, 0.0]]), [1.0]);
        let east = [[1.0, 0.0], [5.0, 0.0], [0.0, 1.0]];
        let found = factors(Follows::ClientLocal, &[0.0, 1.0], &east);
        let expected = [1.0, 1.05, 1.05 * 0.995];
        assert!(
            found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() < 1e-6),
            "{found:?}"
        );
    }
}
