//! The method and the hyperparameters of a session on a table, which `new` and the simulator pass on to
//! [`decide`](crate::settings::decide).

use driftless_protocol::agreed::manifest::{Admission, Manifest, Preset, Schema};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::fedhyper::Follows;
use driftless_protocol::method::{Clip, Combine, MethodName};
use driftless_protocol::model::Model;

use super::{Wanted, for_sites, pooled, site_codec, with_longer_steps};
use crate::TermsError;
use crate::defaults::clip_for;
use crate::presets::Overrides;

/// Without an end, the learning rate schedule lasts at least this many epochs.
const EPOCHS: u64 = 4;
/// The period of a linear model between sites, for a numeric label and for classes.
const LINEAR_PERIODS: [u32; 2] = [24, 6];
/// With DP-SGD, the learning rate of a numeric label is multiplied by this. A squared error converges soon, and shorter steps average more noise.
const NOISY_REGRESSION: f32 = 0.2;
/// That of classes with groups is multiplied by this. Large groups are clipped at first, so a rare class's risk would not fall far enough.
const NOISY_GROUPS: f32 = 2.5;
/// Without noise, the learning rate of a network with bins and two classes is multiplied by this tuned factor.
const TWO_CLASSES: f32 = 2.0;
/// The updates of sites with different patients differ in length, and the usual clip would bias their mean.
const SITE_CLIP: Clip = Clip { factor: 8.0 };

/// What the creator of a session on a table has asked for.
#[derive(Debug, Clone, Copy)]
pub struct TableRequest {
    /// The hyperparameters that were given.
    pub overrides: Overrides,
    /// The creator's differential privacy.
    pub privacy: Option<Privacy>,
    /// The number of sites that must join.
    pub min_sites: u16,
    /// Whether the session has rules below 7, as only a scenario can ask.
    pub has_older_rules: bool,
    /// Whether a pacing was given.
    pub has_pacing: bool,
    is_private: bool,
}

/// What a privacy budget protects.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Privacy {
    /// A whole site, with noise on its updates.
    Site,
    /// Each record, with DP-SGD.
    Record {
        /// The budget.
        epsilon: f64,
        /// The clipping norm of a record's gradient.
        clip: f64,
        /// Whether that norm was left to its default.
        is_clip_open: bool,
    },
}

impl TableRequest {
    /// A request without differential privacy.
    #[must_use]
    pub fn new(overrides: Overrides, is_private: bool) -> TableRequest {
        TableRequest {
            overrides,
            privacy: None,
            min_sites: 1,
            is_private,
            has_older_rules: false,
            has_pacing: false,
        }
    }

    /// Whether numeric columns get bins. They are tuned for the sites' optimizer, and would make a linear model's weights hard to read.
    #[must_use]
    pub fn takes_bins(&self, model: &Wanted) -> bool {
        !self.has_older_rules && self.is_for_sites() && matches!(model, Wanted::Mlp(_))
    }

    /// The model for a table. It fails if the sizes that were given do not fit.
    pub fn model(&self, wanted: &Wanted, schema: &Schema) -> Result<Model, String> {
        match *wanted {
            Wanted::Mlp(hidden) if self.sums_gradients() => Ok(pooled::model(schema, hidden)),
            _ => wanted.for_table(schema),
        }
    }

    /// Whether an MLP gets FedAdam. It has no local steps, compression or noise, so an option for those asks for another method.
    fn sums_gradients(&self) -> bool {
        let Overrides { method, period, codec, gamma, proximal, combine, .. } = self.overrides;
        let is_open = method.is_none()
            && period.is_none()
            && gamma.is_none()
            && proximal.is_none()
            && !self.overrides.has_outer_step()
            && combine.unwrap_or_default() == Combine::Mean;
        let is_exact = matches!(codec, None | Some(Codec::F32 | Codec::Masked)) && self.privacy.is_none();
        self.is_private && is_open && is_exact && !self.has_pacing && !self.has_older_rules
    }

    /// The method that was given, or else the default for this model.
    #[must_use]
    pub fn method(&self, model: &Model) -> MethodName {
        let takes_mean = matches!(model, Model::Ensemble(_)) || self.overrides.codec == Some(Codec::Masked);
        let default = if takes_mean || self.defaults_to_fedavg(model) {
            MethodName::FedAvg
        } else {
            MethodName::DEFAULT
        };
        self.overrides.method.unwrap_or(default)
    }

    /// The same request without its method, if the `wanted` model gets that method anyway.
    #[must_use]
    pub fn without_default_method(self, wanted: &Wanted, schema: &Schema) -> TableRequest {
        let unnamed = TableRequest { overrides: Overrides { method: None, ..self.overrides }, ..self };
        // FedAdam has no name.
        let model = unnamed.model(wanted, schema).ok().filter(|model| !matches!(model, Model::Ensemble(_)));
        if model.map(|model| unnamed.method(&model)) == self.overrides.method { unnamed } else { self }
    }

    /// The hyperparameters for sites with so many training `rows` each. It fails if the method has no use for an override.
    pub fn preset(&self, model: Model, schema: &Schema, rows: u64) -> Result<Preset, TermsError> {
        if let Model::Ensemble(_) = model {
            return Ok(pooled::preset(model, rows.saturating_mul(self.min_sites.into()), self.overrides));
        }
        let (usual, mut given) = (Manifest::preset_of_rows(model), self.overrides);
        let mut long = EPOCHS.saturating_mul(rows);
        if self.defaults_to_fedavg(&model) {
            given.period.get_or_insert(LINEAR_PERIODS[usize::from(schema.outputs() > 1)]);
            // The usual schedule suffices for about ten classes.
            long = long.max(usual.training.budget_tokens * (schema.outputs() as u64 / 10).min(4));
        } else if self.is_for_sites() && given.method.is_none() {
            given.codec = given.codec.or(site_codec(&model));
        }
        if long > usual.training.budget_tokens && self.privacy.is_none() {
            given.budget_tokens.get_or_insert(long);
        }
        let mut preset = Overrides { method: Some(self.method(&model)), ..given }.apply(usual)?;
        if self.is_for_sites() {
            preset = self.with_sgd(preset, schema, rows);
            preset.training.learning_rate = given.learning_rate.unwrap_or(preset.training.learning_rate);
        }
        Ok(preset)
    }

    /// A warning if the learning rate of a [`preset`](Self::preset) is less than half of what the sites' SGD needs, as one that was
    /// meant for AdamW would be.
    #[must_use]
    pub fn rate_warning(&self, preset: &Preset, schema: &Schema, rows: u64) -> Option<String> {
        let given = preset.training.learning_rate;
        let usual = self.with_sgd(preset.clone(), schema, rows).training.learning_rate;
        (self.is_for_sites() && !preset.method.sums_gradients() && 2.0 * given < usual).then(|| {
            format!(
                "warning: the model may learn little at a learning rate of {given}. Sites train a table with SGD, which needs a \
                 higher rate than AdamW. Leave the rate out to get {usual}, the default for this table"
            )
        })
    }

    /// Whether the session gets the optimizer for sites with their own rows. FedProx and FedHyper's per-step rates bring their own.
    fn is_for_sites(&self) -> bool {
        let Overrides { method, proximal, combine, .. } = self.overrides;
        let has_own_optimizer =
            proximal.is_some() || combine.and_then(Combine::follows).is_some_and(Follows::has_own_rates);
        let averages = matches!(
            method.unwrap_or(MethodName::DEFAULT),
            MethodName::MuLoCo | MethodName::StreamingDiLoCo | MethodName::FedAvg
        );
        self.is_private && averages && !has_own_optimizer && self.privacy != Some(Privacy::Site)
    }

    /// Where sites have different classes, unequal numbers of steps and a long period both bias a linear model.
    fn defaults_to_fedavg(&self, model: &Model) -> bool {
        let is_open = self.overrides.method.is_none() && !self.has_older_rules;
        is_open && self.is_for_sites() && self.privacy.is_none() && model.layers() == 1
    }

    /// Gives a preset the sites' optimizer, at its default learning rate.
    fn with_sgd(&self, preset: Preset, schema: &Schema, rows: u64) -> Preset {
        match (self.privacy, !self.has_older_rules) {
            (Some(Privacy::Record { epsilon, clip, is_clip_open }), true) => {
                // A longer clipping norm adds noise as a smaller epsilon would. A part of it is free, since the bias of a rare class
                // needs long steps to arrive.
                let free = if schema.outputs() <= 2 { 2.0 } else { 1.0 };
                let mut preset = for_sites(preset, rows, Some(epsilon / (clip / free).max(1.0).powi(2)));
                if is_clip_open && schema.outputs() == 1 {
                    preset.training.learning_rate *= NOISY_REGRESSION;
                } else if is_clip_open && schema.group_column().is_some() {
                    preset.training.learning_rate *= NOISY_GROUPS;
                }
                preset
            }
            (Some(Privacy::Record { epsilon, .. }), false) => for_sites(preset, rows, Some(epsilon)),
            (_, true) => {
                let mut preset = for_sites(preset, rows, None);
                if schema.outputs() == 2 && schema.has_bins() && preset.model.layers() > 1 {
                    preset.training.learning_rate *= TWO_CLASSES;
                }
                with_longer_steps(preset, schema, self.min_sites)
            }
            (_, false) => for_sites(preset, rows, None),
        }
    }
}

/// The clip of a session's updates, which is wider between invited sites with their own tables.
#[must_use]
pub fn update_clip(manifest: &Manifest) -> Option<Clip> {
    let Manifest { committee, admission, method, data, .. } = manifest;
    let is_between_sites = data.schema().is_some() && data.is_private() && *admission != Admission::Open;
    clip_for(committee, *admission, method).map(|usual| if is_between_sites { SITE_CLIP } else { usual })
}
