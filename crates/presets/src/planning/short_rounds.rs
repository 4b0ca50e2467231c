//! The defaults for sessions whose rounds are hardly longer than their round trips, as those of small models on real links are.
//!
//! Exchanges then follow each other without a gap, so an update arrives a whole round late.

use driftless_protocol::agreed::manifest::{Manifest, Optimizer};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::{Combine, Method};
use driftless_protocol::planner::{Circumstances, Plan};

use super::rounds::timed;
use super::search::{Point, needed_fragments};
use super::training::rounded;
use super::{Choice, Recipe, Search};

/// Rounds are short below this many seconds.
const SHORT: f64 = 4.0;
/// The most bytes per 4,096 values. Four peers do as well with these as with more, and sixteen get twice the rounds.
const MAX_BYTES: u64 = 336;
/// Fragments keep the links busy during round trips.
const FRAGMENTS: u32 = 4;
/// The largest batch, as a multiple of the model's usual one. A slow member's step should not outlast many rounds.
const MAX_BATCHES: u32 = 4;
/// Uplinks are busy for at most this share of a short round, and idle during its round trips.
const BUSY: f64 = 0.7;
/// The delay acts as momentum, so these replace AdamW's own, and scale its learning rate and Muon's.
const BETA1: f32 = 0.3;
const ADAMW_FACTOR: f64 = 0.5;
const MUON_FACTOR: f64 = 0.7;

impl Search {
    pub(super) fn has_short_rounds(&self, manifest: &Manifest, plan: &Plan) -> bool {
        let applies = self.recipe == Recipe::Scratch && self.space.period && self.space.counts_optimizer;
        applies && manifest.combine == Combine::Mean && plan.pace.period < SHORT
    }

    /// The best session with short rounds near this `point`. Its fragments overlap, so a round may have fewer steps than fragments.
    pub(super) fn with_short_rounds(&self, point: Point) -> Option<Choice> {
        let fragments = FRAGMENTS.max(needed_fragments(&self.given.model));
        let largest = point.batch.min(self.given.training.batch.saturating_mul(MAX_BATCHES));
        let batches =
            self.batch_sizes(point).into_iter().filter(|batch| (largest / 4..=largest).contains(batch));
        let points =
            batches.flat_map(|batch| self.codecs(Point { batch, fragments, ..point }, &[Combine::Mean]));
        let points =
            points.filter(|point| !self.has_open_codec || point.codec.encoded_len(4096) <= MAX_BYTES);
        let choices = points.map(|point| {
            let Choice { mut manifest, around, .. } = self.estimate(point, fragments);
            let timed = self.evaluate(timed(manifest.clone(), self.least_seconds(), 1), around);
            manifest.method.set_period(timed.plan.steps.max(fragments));
            Choice { manifest, ..timed }
        });
        let choices = choices.filter(|choice| self.has_short_rounds(&choice.manifest, &choice.plan));
        choices.max_by(|a, b| a.speedup.machines.total_cmp(&b.speedup.machines))
    }
}

/// The same peers with the bandwidth that short rounds can use.
pub(super) fn with_idle_links(mut around: Circumstances) -> Circumstances {
    for up in [&mut around.lines.voter.up, &mut around.lines.contributor.up] {
        *up = up.limit().map_or(*up, |limit| Rate::bytes_per_second((BUSY * limit as f64).ceil() as u64));
    }
    around
}

/// Adjusts the formulas for training from scratch.
pub(super) fn adjust(manifest: &mut Manifest) {
    // A snapshot must not be outdated by the time that a joiner has it.
    manifest.snapshot_every = manifest.snapshot_every.saturating_mul(FRAGMENTS);
    let training = &mut manifest.training;
    training.learning_rate = rounded(ADAMW_FACTOR * f64::from(training.learning_rate));
    if let Optimizer::Muon { learning_rate } = &mut training.optimizer {
        *learning_rate = rounded(MUON_FACTOR * f64::from(*learning_rate));
    }
    manifest.beta1 = Some(BETA1);
    // With so much delay, 16 peers do better if each peer keeps half of what it has not sent.
    if let Method::TernLoCo(method) = &mut manifest.method {
        (method.gamma, method.beta) = (0.5, 0.5);
    }
}
