//! The defaults for sessions whose rounds are hardly longer than their round trips, as those of small models on real links are.
//!
//! Exchanges then follow each other without a gap, so an update arrives a whole round late.

use driftless_protocol::agreed::manifest::Optimizer;
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, Method};

use super::search::{Point, needed_fragments};
use super::training::rounded;
use super::{Choice, Search};

/// Rounds are short below this many seconds.
const SHORT: f64 = 4.0;
/// The most bytes per 4,096 values. Four peers do as well with these as with more, and sixteen get twice the rounds.
const MAX_BYTES: u16 = 336;
/// Fragments keep the links busy during round trips.
const FRAGMENTS: u32 = 4;
/// The largest batch, as a multiple of the model's usual one. A slow member's step should not outlast many rounds.
const MAX_BATCHES: u32 = 4;
/// The delay acts as momentum, so these replace AdamW's own, and scale its learning rate and Muon's.
const BETA1: f32 = 0.3;
const ADAMW_FACTOR: f64 = 0.5;
const MUON_FACTOR: f64 = 0.7;

impl Search {
    /// Replaces the `usual` choice if its rounds are short.
    pub(crate) fn for_short_rounds(&self, usual: &Choice) -> Option<Choice> {
        let (given, combine) = (&self.given, usual.manifest.combine);
        let Codec::Ternary(Ternary { bytes }) = usual.manifest.method.codec()? else { return None };
        if !self.crowd.period || usual.plan.pace.period >= SHORT || combine != Combine::Mean {
            return None;
        }
        let mut batch = usual.manifest.training.batch;
        while batch > given.training.batch.saturating_mul(MAX_BATCHES) {
            batch /= 2;
        }
        let point = Point {
            selected: usual.plan.drawn,
            voters: usual.around.peers.voters,
            batch,
            codec: Codec::Ternary(Ternary { bytes: bytes.min(MAX_BYTES) }),
            combine,
            forwarding: false,
            fragments: FRAGMENTS.max(needed_fragments(&given.model)),
        };
        let mut choice = self.completed(self.estimate(point, usual.manifest.method.period().max(FRAGMENTS)));
        // A snapshot must not be outdated by the time that a joiner has it.
        choice.manifest.snapshot_every = given.snapshot_every.saturating_mul(FRAGMENTS);
        let training = &mut choice.manifest.training;
        training.learning_rate = rounded(ADAMW_FACTOR * f64::from(training.learning_rate));
        if let Optimizer::Muon { learning_rate } = &mut training.optimizer {
            *learning_rate = rounded(MUON_FACTOR * f64::from(*learning_rate));
        }
        let mut extensions = choice.manifest.extensions();
        extensions.beta1 = Some(BETA1);
        choice.manifest.set_extensions(extensions);
        // With so much delay, 16 peers do better if each peer keeps half of what it has not sent.
        if let Method::TernLoCo(method) = &mut choice.manifest.method {
            (method.gamma, method.beta) = (0.5, 0.5);
        }
        Some(choice)
    }

    /// The best session with an encoded mean, if the peers' speed is known and it is worth more than the `short` one. That has fewer
    /// rounds than the exact mean with which the search compared it.
    pub(crate) fn better_than_short_rounds(&self, short: &Choice) -> Option<Choice> {
        let encoded =
            self.may_have_reserves.then(|| Search { tries_exact_mean: false, ..self.clone() }.choose())?;
        let is_better =
            encoded.manifest.combine != Combine::Mean && encoded.worth.machines > short.worth.machines;
        is_better.then_some(encoded)
    }
}
