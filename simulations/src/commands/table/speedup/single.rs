//! The loss that one tuned machine reaches with a number of tokens.
//!
//! It is measured at the peers' tokens, and at halves of them. Each point is a run of its own, whose schedule ends there. Its batch
//! size, both learning rates, the cooldown and Muon's momentum are tuned by coordinate descent with the first seed. They are offsets from formulas of
//! the run's length, so a run that is too long to be tuned can keep those of a shorter one. At a real speed a point
//! stands for the time of its tokens, in which a larger batch trains more of them. Fine-tuning keeps the peers' batch size, and
//! tunes AdamW's learning rate and momentum, and the cooldown.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Manifest;

use super::super::cells::{Choice, mean, run_all};
use super::super::results::{Results, Run};
use super::Finished;
use super::task::Task;
use crate::commands::CommandError;
use crate::fingerprint;
use crate::table::{Progress, runs};

/// The fewest tokens are the peers', halved this often.
const HALVINGS: u32 = 8;
/// The factor between two learning rates that are tried.
pub(super) const RATE_FACTOR: f32 = 1.6;

/// The cooldowns that are tried.
pub(super) const COOLDOWNS: [f32; 3] = [0.4, 0.7, 1.0];

/// Steps away from the formulas of the batch size, Muon's learning rate and AdamW's, and the indices of a cooldown and a momentum.
pub(super) type Offsets = [i32; 5];

pub(super) struct Curve<'a> {
    task: &'a dyn Task,
    choice: &'a Choice,
    results: Option<&'a Results<Finished>>,
    /// The mean loss over the seeds, by the number of halvings.
    losses: BTreeMap<u32, f64>,
    /// The best settings of the last point, from which the next search starts.
    best: Offsets,
    /// The halvings of the longest run that is tuned.
    longest_tuned: u32,
    /// The halvings at which the search for a loss begins. Short runs cost least, unless longer ones are known already.
    first: u32,
}

impl<'a> Curve<'a> {
    pub(super) fn new(
        task: &'a dyn Task,
        choice: &'a Choice,
        results: Option<&'a Results<Finished>>,
        longest_tuned: u32,
    ) -> Curve<'a> {
        Curve {
            task,
            choice,
            results,
            losses: BTreeMap::new(),
            best: task.search().0,
            longest_tuned,
            first: longest_tuned.max(3),
        }
    }

    /// Finds the best settings of the longest run that is tuned. This must be the first use of the curve.
    pub(super) fn tune(&mut self) -> Result<Offsets, CommandError> {
        self.loss(self.longest_tuned)?;
        self.first = self.longest_tuned.max(1);
        Ok(self.best)
    }

    /// The tokens that the machine needs for this loss. Beyond the peers' own tokens it is not extrapolated.
    pub(super) fn tokens_to(&mut self, loss: f64) -> Result<f64, CommandError> {
        let mut halvings = self.first;
        while halvings < HALVINGS && self.loss(halvings)? < loss {
            halvings += 1;
        }
        while halvings > 1 && self.loss(halvings - 1)? > loss {
            halvings -= 1;
        }
        let points = [halvings + 1, halvings, halvings - 1];
        let points = [self.point(points[0])?, self.point(points[1])?, self.point(points[2])?];
        let halvings = through(points, loss.clamp(points[2].0, points[0].0));
        Ok(self.task.tokens() as f64 / halvings.exp2())
    }

    fn point(&mut self, halvings: u32) -> Result<(f64, f64), CommandError> {
        Ok((self.loss(halvings)?, halvings.into()))
    }

    fn loss(&mut self, halvings: u32) -> Result<f64, CommandError> {
        if let Some(loss) = self.losses.get(&halvings) {
            return Ok(*loss);
        }
        let (tokens, first) = (self.task.tokens() >> halvings, &self.choice.seeds[..1]);
        let is_tuned = halvings >= self.longest_tuned;
        let mut tried = BTreeMap::from([(self.best, self.measure(tokens, self.best, first)?)]);
        let dimensions = self.task.search().1.filter(|_| is_tuned);
        for (dimension, step) in dimensions.flat_map(|dimension| [(dimension, -1), (dimension, 1)]) {
            loop {
                let mut next = self.best;
                next[dimension] += step;
                if tried.contains_key(&next) || next[3..].iter().any(|index| !(0..=2).contains(index)) {
                    break;
                }
                tried.insert(next, self.measure(tokens, next, first)?);
                if tried[&next] >= tried[&self.best] {
                    break;
                }
                self.best = next;
            }
        }
        let others = &self.choice.seeds[1..];
        let rest = if others.is_empty() {
            0.0
        } else {
            self.measure(tokens, self.best, others)? * others.len() as f64
        };
        let loss = (tried[&self.best] + rest) / self.choice.seeds.len() as f64;
        eprintln!(
            "one machine reaches {loss:.4} with {tokens} tokens, as the best of {} settings",
            tried.len()
        );
        self.losses.insert(halvings, loss);
        Ok(loss)
    }

    /// The mean loss with these settings.
    fn measure(&self, tokens: u64, offsets: Offsets, seeds: &[u64]) -> Result<f64, CommandError> {
        let choice = Choice { seeds: seeds.to_vec(), rows: Vec::new(), ..*self.choice };
        let progress = Progress::new(tokens * seeds.len() as u64);
        let found = run_all(&[()], &choice, &progress, |(), seed| {
            let setup = self.task.alone(tokens, offsets, seed)?;
            let (manifest, model) = (&setup.manifest, format!("{:?}", setup.manifest.model));
            // What a lone engine does not read must not invalidate its results.
            let Manifest { cooldown, beta1, beta2, muon_momentum, .. } = manifest;
            let momentum = muon_momentum.map_or(String::new(), |momentum| momentum.to_string());
            let windows = self.task.validation_windows();
            let validation = windows.map_or(String::new(), |windows| format!(", {windows} windows"));
            // Stored results are found by this text, so it must not follow the struct's later fields.
            let schedule = format!(
                "Extensions {{ nonce: None, repeatable: false, outer_gain: true, cooldown: {cooldown:?}, beta1: {beta1:?}, \
                 beta2: {beta2:?}, rate_scaling: None, owner: None, class_shares: None, statistics: 0, hub_datasets: None, \
                 forwarding: false }}{momentum}{validation}"
            );
            let settings = (
                &model,
                &manifest.data,
                &manifest.training,
                format_args!("{schedule}"),
                manifest.init_scale,
                seed,
            );
            let session = driftless_protocol::Hash::of(format!("{settings:?}").as_bytes());
            let fingerprint = fingerprint::of_engine(&setup)?;
            if let Some(Finished::Single(outcome)) =
                self.results.map_or(Ok(None), |results| results.find(session, fingerprint))?
            {
                return Ok(outcome.loss);
            }
            let outcome = runs::one_engine_with(&setup, manifest.training.budget_tokens, windows, &progress)?;
            let run = Run {
                row: format!("{offsets:?}"),
                model,
                seed,
                outcome: Finished::Single(outcome),
                session,
                fingerprint: Some(fingerprint),
            };
            self.results
                .iter()
                .try_for_each(|results| results.add(&run))
                .map_err(|error| error.to_string())?;
            Ok(outcome.loss)
        })?;
        Ok(mean(found[0].1.iter().copied()))
    }
}

/// The value at `x` of the parabola through three points. A line through two would flatter the peers, since the curve is convex.
fn through(points: [(f64, f64); 3], x: f64) -> f64 {
    let term = |(at, (own, y)): (usize, (f64, f64))| {
        [1, 2]
            .map(|next| points[(at + next) % 3].0)
            .iter()
            .fold(y, |term, other| term * (x - other) / (own - other))
    };
    points.into_iter().enumerate().map(term).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parabola_is_found_from_three_of_its_points() {
        assert!((through([(3.0, 9.0), (1.0, 1.0), (0.0, 0.0)], 2.0) - 4.0).abs() < 1e-12);
    }
}
