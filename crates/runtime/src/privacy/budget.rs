//! A privacy budget, and the Gaussian mechanism and accountant of site-level privacy.
//!
//! Each update is clipped and gets noise that is seeded by the operating system, never by the protocol. The accountant composes
//! the updates with Rényi differential privacy at the best order (Mironov 2017, arXiv 1702.07476). Two datasets are neighbors
//! if one has the site as a whole and the other does not.

use driftless_protocol::agreed::manifest::{Manifest, Schema};
use driftless_protocol::session::contribute::worker::EngineFailure;
use rand::SeedableRng;
use rand::rngs::{StdRng, SysRng};
use rand_distr::{Distribution, StandardNormal};
use serde::{Deserialize, Serialize};

use super::PrivacyError;
use super::dp_sgd::Growth;
use super::summaries::Cost;

pub const DEFAULT_DELTA: f64 = 1e-5;
/// An adaptive clipping norm grows at most by this factor.
const MAX_GROWTH: f64 = 1000.0;

/// A site's differential privacy parameters.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Terms {
    /// The noise multiplier: the noise's standard deviation divided by `clip`.
    pub noise: f64,
    /// The L2 clipping norm of an update.
    pub clip: f64,
    /// The epsilon that all updates together may reach.
    pub budget: f64,
    /// The delta of (epsilon, delta)-differential privacy.
    pub delta: f64,
}

/// What an epsilon protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Unit {
    /// Each row, or each group of --group, with DP-SGD. It needs a table.
    Record,
    /// The whole site, with noise on each update. A useful model needs hundreds of sites.
    Site,
}

/// The privacy that a site asks for.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Budget {
    #[serde(flatten)]
    pub terms: Terms,
    pub unit: Unit,
    /// What the noisy statistics of a schema have cost, as the rho of zero-concentrated differential privacy.
    #[serde(skip)]
    pub schema_cost: f64,
    /// What this site's summaries of its table have cost.
    #[serde(skip)]
    pub summaries: Cost,
    /// Whether the user has left the clipping norm open.
    #[serde(skip)]
    pub is_clip_open: bool,
}

impl Budget {
    pub fn new(terms: Terms, unit: Unit) -> Budget {
        Budget { terms, unit, schema_cost: 0.0, summaries: Cost::default(), is_clip_open: false }
    }

    /// Settles an open clipping norm of DP-SGD for this schema.
    pub fn with_clip_for(mut self, schema: Option<&Schema>) -> Budget {
        if let Some(schema) = schema.filter(|_| self.is_clip_open && self.unit == Unit::Record) {
            self.terms.clip = driftless_presets::tables::record_clip(schema);
        }
        self
    }

    /// The same for a session. The learning rates of older rules suit a norm of 1.
    pub fn for_session(self, manifest: &Manifest) -> Budget {
        self.with_clip_for(manifest.data.schema().filter(|_| manifest.features().extensions))
    }

    /// How far the clipping norm may adapt, unless the user has set it. The default is a misclassified row's gradient norm with two classes,
    /// and half of that with more. Nothing bounds the error of a numeric label, or the number of rows in a group.
    pub(super) fn growth(&self, manifest: &Manifest) -> Option<Growth> {
        let schema =
            manifest.data.schema().filter(|_| self.is_clip_open && manifest.features().extensions)?;
        let limit = match schema.outputs() {
            _ if schema.group_column().is_some() => MAX_GROWTH,
            1 => MAX_GROWTH,
            2 => return None,
            _ => 2.0,
        };
        Some(Growth { factor: 1.0, limit })
    }

    /// The flags of `new` and `join` that ask for this epsilon, unit and delta.
    pub fn flags(&self) -> String {
        let Terms { budget, delta, .. } = self.terms;
        let unit = if self.unit == Unit::Record { "record" } else { "site" };
        let delta =
            if delta == DEFAULT_DELTA { String::new() } else { format!(" --privacy-delta {delta:e}") };
        format!("--privacy-budget {budget} --privacy-unit {unit}{delta}")
    }

    /// What all statistics have cost, as rho.
    pub(super) fn statistics_cost(&self) -> f64 {
        self.schema_cost + self.summaries.rho
    }

    /// Checks the parameters, and that the session can honor them.
    pub fn check_for(&self, manifest: &Manifest) -> Result<(), PrivacyError> {
        if manifest.method.is_exact() {
            return Err(PrivacyError::Exact);
        }
        if manifest.statistics > 0 {
            return Err(PrivacyError::Statistics);
        }
        if self.unit == Unit::Site {
            return self.terms.check_for(manifest);
        }
        self.terms.check()?;
        Err(PrivacyError::Unit(match manifest {
            _ if manifest.data.schema().is_none() => {
                "is the default, but only for tables. To protect this site as a whole instead, give --privacy-unit site, with which a useful model needs hundreds of sites"
            }
            _ if !manifest.features().record_privacy => {
                "is the default, but this session reads its table as under rules 5. Create a new one, or give --privacy-unit site"
            }
            _ if manifest.method.is_lockstep() => "does not work with spsa and fzoo",
            _ => return Ok(()),
        }))
    }

    /// The epsilon of one record after this many site-level updates. Changing a record can move an update by two clipping
    /// norms instead of one.
    pub fn record_epsilon(&self, updates: u64) -> f64 {
        let rho = 2.0 * updates as f64 / (self.terms.noise * self.terms.noise) + self.statistics_cost();
        rho + 2.0 * (rho * (1.0 / self.delta()).ln()).sqrt()
    }

    /// The delta that is left beside that of the categories in the schema and the summaries.
    pub(super) fn delta(&self) -> f64 {
        self.terms.delta * if self.schema_cost > 0.0 { 1.0 - super::statistics::DELTA_SHARE } else { 1.0 }
            - self.summaries.delta
    }
}

/// A generator that the operating system seeds.
pub(super) fn secret_random() -> Result<StdRng, String> {
    StdRng::try_from_rng(&mut SysRng).map_err(|error| error.to_string())
}

impl Terms {
    /// The epsilon of this many updates.
    pub fn epsilon(&self, updates: u64) -> f64 {
        let (k, z) = (updates as f64, self.noise);
        k / (2.0 * z * z) + (2.0 * k * (1.0 / self.delta).ln()).sqrt() / z
    }

    /// The number of updates that the budget allows.
    pub fn updates(&self) -> u64 {
        // Epsilon is a quadratic in sqrt(k).
        let (a, b) = (0.5 / (self.noise * self.noise), (2.0 * (1.0 / self.delta).ln()).sqrt() / self.noise);
        let root = ((b * b + 4.0 * a * self.budget).sqrt() - b) / (2.0 * a);
        let about = (root * root) as u64;
        // The root may be rounded differently from `epsilon`.
        (about.saturating_sub(1)..=about + 1).rev().find(|k| self.epsilon(*k) <= self.budget).unwrap_or(0)
    }

    /// Checks the parameters.
    ///
    /// # Errors
    /// A parameter is out of range.
    pub fn check(&self) -> Result<(), PrivacyError> {
        let need = |holds: bool, field, found, allowed| match holds {
            true => Ok(()),
            false => Err(PrivacyError::Field { field, found, allowed }),
        };
        let Terms { noise, clip, budget, delta } = *self;
        need((0.01..=1e6).contains(&noise), "--privacy-noise", noise, "0.01 to 1000000")?;
        need(clip > 0.0 && clip <= 1e6, "--privacy-clip", clip, "above 0 and at most 1000000")?;
        need(budget > 0.0 && budget <= 1e6, "--privacy-budget", budget, "above 0 and at most 1000000")?;
        need(delta > 0.0 && delta < 1.0, "--privacy-delta", delta, "between 0 and 1")
    }

    /// Checks the parameters, and that the accountant covers the session's method.
    ///
    /// # Errors
    /// A parameter is out of range, or the method is not covered.
    pub(crate) fn check_for(&self, manifest: &Manifest) -> Result<(), PrivacyError> {
        self.check()?;
        if manifest.method.allows_noise() { Ok(()) } else { Err(PrivacyError::Method) }
    }

    /// Clips an update and adds noise to it.
    pub(super) fn protect(&self, update: &mut [f32]) -> Result<(), EngineFailure> {
        let mut random = secret_random().map_err(EngineFailure::Other)?;
        let norm = update.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt();
        if !norm.is_finite() {
            return Err(EngineFailure::NotFinite("the update".into()));
        }
        let scale = (self.clip / norm).min(1.0);
        for value in update {
            let normal: f64 = StandardNormal.sample(&mut random);
            *value = (f64::from(*value) * scale + normal * self.noise * self.clip) as f32;
        }
        Ok(())
    }
}
