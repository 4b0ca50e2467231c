//! The loss that one tuned machine reaches with a number of tokens.
//!
//! It is measured at the crowd's tokens, and at halves of them. Each point is a run of its own, whose schedule ends there. Its batch
//! size, both learning rates, the cooldown and Muon's momentum are tuned by coordinate descent with the first seed. They are offsets from formulas of
//! the run's length, so a run that is too long to be tuned can keep those of a shorter one. At a real speed a point
//! stands for the time of its tokens, in which a larger batch trains more of them.

use std::collections::BTreeMap;

use driftless_presets::crowd::{muon_tokens, set_training};
use driftless_protocol::agreed::manifest::{Extensions, Optimizer};

use super::super::cells::{Choice, mean, run_all};
use super::super::results::{Results, Run};
use super::Finished;
use super::task::Task;
use crate::commands::CommandError;
use crate::fingerprint;
use crate::setup::Setup;
use crate::table::{Progress, runs};

/// The fewest tokens are the crowd's, halved this often.
const HALVINGS: u32 = 8;
/// The search starts from the batch size that gives about this many steps.
const STEPS: f64 = 2000.0;
/// At a real speed it starts from the best batch size if so few steps would need twice the tokens.
const REAL_STEPS: f64 = 200.0;
/// The factor between two learning rates that are tried.
const RATE_FACTOR: f32 = 1.6;

/// The cooldowns that are tried, and Muon's momenta. `None` is the default momentum.
const COOLDOWNS: [f32; 3] = [0.4, 0.7, 1.0];
const MOMENTA: [Option<f32>; 3] = [None, Some(0.9), Some(0.8)];

/// Steps away from the formulas of the batch size, Muon's learning rate and AdamW's, and the indices of a cooldown and a momentum.
type Offsets = [i32; 5];

pub(super) struct Curve<'a> {
    task: &'a Task,
    choice: &'a Choice,
    results: Option<&'a Results<Finished>>,
    /// The mean loss over the seeds, by the number of halvings.
    losses: BTreeMap<u32, f64>,
    /// The best settings of the last point, from which the next search starts.
    best: Offsets,
    /// The halvings of the longest run that is tuned.
    longest_tuned: u32,
}

impl<'a> Curve<'a> {
    pub(super) fn new(
        task: &'a Task,
        choice: &'a Choice,
        results: Option<&'a Results<Finished>>,
        longest_tuned: u32,
    ) -> Curve<'a> {
        Curve { task, choice, results, losses: BTreeMap::new(), best: [-1, 0, -1, 2, 0], longest_tuned }
    }

    /// The tokens that the machine needs for this loss. Beyond the crowd's own tokens it is not extrapolated.
    pub(super) fn tokens_to(&mut self, loss: f64) -> Result<f64, CommandError> {
        // The shortest runs cost least, so the searches begin there.
        let mut halvings = self.longest_tuned.max(3);
        while halvings < HALVINGS && self.loss(halvings)? < loss {
            halvings += 1;
        }
        while halvings > 1 && self.loss(halvings - 1)? > loss {
            halvings -= 1;
        }
        let points = [halvings + 1, halvings, halvings - 1];
        let points = [self.point(points[0])?, self.point(points[1])?, self.point(points[2])?];
        let halvings = through(points, loss.clamp(points[2].0, points[0].0));
        Ok(self.task.tokens as f64 / halvings.exp2())
    }

    fn point(&mut self, halvings: u32) -> Result<(f64, f64), CommandError> {
        Ok((self.loss(halvings)?, halvings.into()))
    }

    fn loss(&mut self, halvings: u32) -> Result<f64, CommandError> {
        if let Some(loss) = self.losses.get(&halvings) {
            return Ok(*loss);
        }
        let (tokens, first) = (self.task.tokens >> halvings, &self.choice.seeds[..1]);
        let mut tried = BTreeMap::from([(self.best, self.measure(tokens, self.best, first)?)]);
        // At a real speed, the crowd has the default momentum too.
        let settings = if self.task.real.is_some() { 4 } else { 5 };
        let dimensions = if halvings >= self.longest_tuned { settings } else { 0 };
        for (dimension, step) in (0..dimensions).flat_map(|dimension| [(dimension, -1), (dimension, 1)]) {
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

    fn setup(
        &self,
        tokens: u64,
        [batch, muon, adamw, cooldown, momentum]: Offsets,
        seed: u64,
    ) -> Result<Setup, String> {
        let mut setup = self.task.alone(tokens, seed)?;
        let manifest = &mut setup.manifest;
        let context = f64::from(manifest.model.context());
        // A step that costs time of its own is worth a larger batch, the more so the longer the run.
        let usual = match self.task.real {
            Some(_) => (tokens as f64 * muon_tokens(&manifest.model) / REAL_STEPS).sqrt(),
            None => tokens as f64 / STEPS,
        };
        let batch = ((usual / context).log2().round() + f64::from(batch)).exp2().max(1.0);
        manifest.training.batch = batch as u32;
        let tokens = self.task.tokens_in_time(manifest, tokens)?;
        (manifest.training.budget_tokens, manifest.stop_at) = (tokens, Some(tokens));
        set_training(manifest, tokens as f64 / context / batch);
        manifest.training.learning_rate *= RATE_FACTOR.powi(adamw);
        if let Optimizer::Muon { learning_rate } = &mut manifest.training.optimizer {
            *learning_rate *= RATE_FACTOR.powi(muon);
        }
        let mut extensions = manifest.extensions();
        // One machine has no delay, so it keeps AdamW's usual momentum.
        (extensions.beta1, extensions.cooldown) = (None, Some(COOLDOWNS[cooldown as usize]));
        extensions.muon_momentum = MOMENTA[momentum as usize];
        manifest.set_extensions(extensions);
        Ok(setup)
    }

    /// The mean loss with these settings.
    fn measure(&self, tokens: u64, offsets: Offsets, seeds: &[u64]) -> Result<f64, CommandError> {
        let choice = Choice { seeds: seeds.to_vec(), rows: Vec::new(), ..*self.choice };
        let progress = Progress::new(tokens * seeds.len() as u64);
        let found = run_all(&[()], &choice, &progress, |(), seed| {
            let setup = self.setup(tokens, offsets, seed)?;
            let (manifest, model) = (&setup.manifest, format!("{:?}", setup.manifest.model));
            // What a lone engine does not read must not invalidate its results.
            let Extensions { cooldown, beta1, beta2, muon_momentum, .. } = manifest.extensions();
            let momentum = muon_momentum.map_or(String::new(), |momentum| momentum.to_string());
            // Stored results are found by this text, so it must not follow the struct's later fields.
            let schedule = format!(
                "Extensions {{ nonce: None, repeatable: false, outer_gain: true, cooldown: {cooldown:?}, beta1: {beta1:?}, \
                 beta2: {beta2:?}, rate_scaling: None, owner: None, class_shares: None, statistics: 0, hub_datasets: None, \
                 forwarding: false }}{momentum}"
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
                self.results.and_then(|results| results.find(session, fingerprint))
            {
                return Ok(outcome.loss);
            }
            let outcome = runs::one_engine(&setup, manifest.training.budget_tokens, &progress)?;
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

/// The value at `x` of the parabola through three points. A line through two would flatter the crowd, since the curve is convex.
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
