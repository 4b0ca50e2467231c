//! The gradient of DP-SGD (Abadi et al. 2016, arXiv 1607.00133): Poisson sampling, clipping of each record, and Gaussian noise.
//!
//! Clipping biases a model against the records that it shortens, such as expensive or often readmitted patients. The clipping norm can
//! therefore grow until only a few records are clipped (adaptive clipping). Their number is one more coordinate
//! of the same noisy sum, and takes its share of a clipped record's norm, so it costs no further budget.

use driftless_protocol::session::contribute::worker::{Engine, EngineFailure};
use rand::rngs::StdRng;
use rand_distr::{Distribution, Geometric, StandardNormal};
use serde::{Deserialize, Serialize};

use super::Terms;

/// What a clipped record adds to the coordinate that counts them, in units of the clipping norm.
const COUNT_WEIGHT: f64 = 0.5;
/// The norm settles where the number of clipped records is this many standard deviations of that count over a whole run. At an epsilon of
/// 8, that is one or two records.
const TARGET_DEVIATIONS: f64 = 1.0;
/// The standard deviation that the count's noise gives the norm's logarithm over a whole run. With more, the norm adapts sooner, but
/// one site's can also drift far up, and its noise with it.
const DRIFT: f64 = 0.5;
/// The largest increase of the norm's logarithm in one step.
const MAX_INCREASE: f64 = 0.1;

/// How far the clipping norm has grown beyond its default, and how far it may.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Growth {
    pub factor: f64,
    pub limit: f64,
}

/// One site's DP-SGD.
#[derive(Debug, Clone, Copy)]
pub(super) struct DpSgd {
    pub terms: Terms,
    pub sampling_rate: f64,
    /// The steps that the budget allows.
    pub steps: u64,
    /// `None` if the clipping norm is fixed.
    pub growth: Option<Growth>,
}

impl DpSgd {
    /// Writes a noisy estimate of the mean gradient of the engine's records to `into`. Returns the mean loss of the sampled
    /// records, if there were any. That loss has no noise, and must stay at the site.
    pub(super) fn gradient(
        &mut self,
        engine: &mut impl Engine,
        random: &mut StdRng,
        into: &mut [f32],
    ) -> Result<Option<f32>, EngineFailure> {
        let unsupported = || {
            EngineFailure::Other(
                "--privacy-unit record works only with the built-in engine on a table".into(),
            )
        };
        let records = engine.records().ok_or_else(unsupported)?;
        let gaps =
            Geometric::new(self.sampling_rate).map_err(|error| EngineFailure::Other(error.to_string()))?;
        let (factor, counted) = self.growth.map_or((1.0, 0.0), |growth| (growth.factor, COUNT_WEIGHT));
        let clip = self.terms.clip * factor;
        let (mut sum, mut one) = (vec![0.0_f64; into.len()], vec![0.0; into.len()]);
        let (mut losses, mut sampled, mut clipped) = (0.0, 0_u32, 0_u32);
        // Geometric gaps sample each record independently.
        let mut record = gaps.sample(random);
        while record < records {
            losses += engine.record_gradient(record, &mut one)?;
            let norm = one.iter().map(|value| f64::from(*value) * f64::from(*value)).sum::<f64>().sqrt();
            let scale = if norm <= clip { 1.0 } else { clip / norm * (1.0 - counted * counted).sqrt() };
            (sampled, clipped) = (sampled + 1, clipped + u32::from(norm > clip));
            sum.iter_mut().zip(&one).for_each(|(sum, value)| *sum += scale * f64::from(*value));
            record = (record + 1).saturating_add(gaps.sample(random));
        }
        let mut normal = || -> f64 { StandardNormal.sample(random) };
        // Dividing by the actual number of sampled records would reveal it.
        let expected = self.sampling_rate * records as f64;
        for (value, sum) in into.iter_mut().zip(sum) {
            *value = ((sum + normal() * self.terms.noise * clip) / expected) as f32;
        }
        if let Some(Growth { factor, limit }) = &mut self.growth {
            let (count, steps) =
                (f64::from(clipped) * counted / self.terms.noise + normal(), self.steps.max(1) as f64);
            let change = DRIFT * (count / steps.sqrt() - TARGET_DEVIATIONS / steps);
            *factor = (*factor * change.min(MAX_INCREASE).exp()).min(*limit).max(1.0);
        }
        Ok((sampled > 0).then(|| losses / sampled as f32))
    }
}
