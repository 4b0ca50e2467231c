//! A session on a table: chooses the model, its training and its length.

use std::path::PathBuf;

use driftless_presets::settings::wait_for_sites;
use driftless_protocol::agreed::manifest::{
    Admission, Data, EXTENSIBLE_RULES, Manifest, Preset, Rows, STRICT_RULES, Schema,
};
use driftless_protocol::method::{Clip, MethodName};
use driftless_protocol::model::Model;

use super::default_model::default_model;
use super::model::with_step_size;
use super::schema::{Purpose, TableOptions, schema};
use crate::creation::config::{Overrides, SessionConfig, TermsError, list_files};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::step_size;
use crate::creation::tables::{self, Wanted};
use crate::engine::table::{TableReader, record_delta};
use crate::error::CommandError;
use crate::privacy::{Budget, Unit};
use crate::session::node::SessionFiles;
use crate::terminal::output::Output;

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

/// A model whose sizes follow from a table.
pub(crate) struct TableModel {
    pub wanted: Wanted,
    /// Whether no model was given, so that a private table may get a linear one instead.
    pub is_default: bool,
    pub options: TableOptions,
}

impl TableModel {
    pub(in crate::creation) fn draft(
        &self,
        request: &Request,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        creator: Creator<'_>,
    ) -> Result<Draft, CommandError> {
        let (private, output) = (request.sites.are_private, creator.output);
        let is_newest = request.has_newest_rules();
        // Bins are tuned for the sites' default optimizer, and would make a linear model's weights hard to read.
        let takes_bins = is_newest && is_for_sites(request, *budget) && matches!(self.wanted, Wanted::Mlp(_));
        let (mut reader, shares) =
            self.read(&request.data, Purpose { is_private: private, takes_bins }, seed, budget, output)?;
        let mut class_shares = None;
        if is_newest {
            *budget = budget.map(|budget| budget.with_clip_for(Some(&reader.schema)));
            class_shares = balance(&mut reader.schema, shares, *budget, output);
        }
        let (samples, validated) =
            reader.open(&request.data).map(|data| (data.samples(), data.validation_samples()))?;
        // A tenth of the rows is for validation.
        let per_site =
            self.options.rows_per_site().filter(|_| private && is_newest).map(|rows| rows - rows / 10);
        let model = if self.is_default && private {
            let all_rows =
                per_site.map(|rows| rows.saturating_mul(request.sites.minimum.unwrap_or(2).into()));
            default_model(&self.wanted, &mut reader, &request.data, (samples, all_rows), *budget, output)?
        } else {
            self.wanted.for_table(&reader.schema).map_err(CommandError::Usage)?
        };
        let protects_records = budget.is_some_and(|budget| budget.unit == Unit::Record);
        let epochs = request.epochs.map(|epochs| samples.saturating_mul(epochs.into()));
        let mut preset =
            preset(request, model, &reader.schema, per_site.unwrap_or(samples), epochs, *budget)?;
        if request.overrides.gamma.is_none()
            && preset.method.sends_gradients()
            && let Some(gamma) = step_size::of_rows(&preset, &reader.open(&request.data)?)
        {
            preset = with_step_size(preset, gamma, request, output)?;
        }
        // The creator's budget lasts for one learning rate schedule.
        let stop_at =
            request.stop_at.or(epochs).or(protects_records.then_some(preset.training.budget_tokens));
        let has_end = stop_at.or(request.overrides.budget_tokens).is_some();
        let rows = self.rows(request, private, samples, has_end)?;
        if protects_records && request.sites.minimum.is_none() {
            output.note(
                "note: training begins when a second site has joined, and the session may end a minute later. To wait for all \
                 sites, give their number with --min-sites",
            );
        }
        let config = SessionConfig { stop_at, ..request.config(preset, creator.signer.key())? };
        let dataset_memory = reader.memory(samples + validated);
        let mut draft = draft_with(config, reader.schema, rows, seed)?;
        draft.dataset_memory = dataset_memory;
        wait_for_sites(&mut draft.manifest, &request.requested());
        if class_shares.is_some() {
            let mut extensions = draft.manifest.extensions();
            extensions.class_shares = class_shares;
            draft.manifest.set_extensions(extensions);
            draft.manifest.rules = EXTENSIBLE_RULES;
        }
        Ok(draft)
    }

    /// Infers the schema for a manifest file that has none.
    pub(super) fn complete(
        &self,
        manifest: &Manifest,
        request: &Request,
        private: bool,
        budget: &mut Option<Budget>,
        output: Output,
    ) -> Result<Manifest, CommandError> {
        let purpose = Purpose { is_private: private, takes_bins: false };
        let (reader, _) = self.read(&request.data, purpose, manifest.seed, budget, output)?;
        self.wanted.for_table(&reader.schema).map_err(CommandError::Usage)?;
        let rows = self.rows(request, private, reader.open(&request.data)?.samples(), true)?;
        let data = Data::Table { schema: reader.schema, rows };
        Ok(Manifest { data, rules: manifest.rules.max(STRICT_RULES), ..manifest.clone() })
    }

    /// Settles the schema, and tells the user what it makes of the table. Also returns the frequencies of its classes.
    fn read(
        &self,
        data: &[PathBuf],
        purpose: Purpose,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        output: Output,
    ) -> Result<(TableReader, Option<Vec<f32>>), CommandError> {
        let schema = schema(data, &self.options, &self.wanted, purpose, budget.as_mut(), output)?;
        let record_delta = record_delta(budget.filter(|_| purpose.is_private));
        let reader = TableReader { schema, reading: self.options.reading(), seed, record_delta };
        let profile = reader.profile(data, true)?;
        let mut lines = profile.notes();
        // An inferred schema fits the table that it comes from.
        if self.options.schema.is_some() {
            lines.extend([profile.unused(), profile.warnings()].concat());
        }
        lines.extend(reader.check_records(&profile, data)?.into_iter().chain(profile.rare_class()));
        lines.iter().for_each(|line| output.note(line));
        let shares = profile.class_shares();
        Ok((reader, shares))
    }

    /// Whether each site has its own rows, or all share these files.
    fn rows(
        &self,
        request: &Request,
        private: bool,
        samples: u64,
        has_end: bool,
    ) -> Result<Rows, TermsError> {
        if !private {
            return shared(&request.data, self.options.files.sheet.as_deref(), samples);
        }
        let mut sites = request.site_settings(samples);
        if !has_end {
            sites.start_with = request.sites.minimum.unwrap_or(2);
        }
        Ok(Rows::Houses(sites))
    }
}

/// Turns a schema's wish for balanced classes into the frequencies that move the decision, so that probabilities stay true.
fn balance(
    schema: &mut Schema,
    shares: Option<Vec<f32>>,
    budget: Option<Budget>,
    output: Output,
) -> Option<Vec<f32>> {
    let is_wanted = std::mem::take(&mut schema.balanced);
    let shares = shares.filter(|_| is_wanted)?;
    output.note(&match budget {
        Some(_) => "warning: --balance has no effect with a privacy budget, because it would disclose the classes' frequencies. \
                    Compare the predicted probabilities with a threshold of your own"
            .into(),
        None => format!("note: for --balance, the manifest also has the frequencies of the classes, {shares:?}"),
    });
    budget.is_none().then_some(shares)
}

/// The draft of a session on a table that was read under rules 6, with this seed.
pub(super) fn draft_with(
    config: SessionConfig,
    schema: Schema,
    rows: Rows,
    seed: [u8; 32],
) -> Result<Draft, TermsError> {
    let mut draft = config.draft(Data::Table { schema, rows }, SessionFiles::default(), seed)?;
    let manifest = &mut draft.manifest;
    if manifest.data.is_private() && manifest.admission != Admission::Open {
        manifest.clip = manifest.clip.and(Some(SITE_CLIP));
    }
    manifest.rules = manifest.needed_rules().max(STRICT_RULES);
    Ok(draft)
}

/// The manifest's entry for files that all peers share.
pub(super) fn shared(
    paths: &[PathBuf],
    sheet: Option<&str>,
    samples_per_epoch: u64,
) -> Result<Rows, TermsError> {
    let files = list_files(paths)?;
    Ok(match sheet {
        Some(name) => Rows::Sheet { name: name.into(), files, samples_per_epoch },
        None => Rows::Shared { files, samples_per_epoch },
    })
}

/// The hyperparameters for sites with so many training `rows` each. `epochs` is the value of `--epochs` in tokens.
fn preset(
    request: &Request,
    model: Model,
    schema: &Schema,
    rows: u64,
    epochs: Option<u64>,
    budget: Option<Budget>,
) -> Result<Preset, CommandError> {
    let (usual, mut typed) = (Manifest::preset_of_rows(model), request.overrides);
    let is_for_sites = is_for_sites(request, budget);
    let is_open = typed.method.is_none() && typed.codec.is_none() && request.has_newest_rules();
    let mut long = EPOCHS.saturating_mul(rows);
    if is_for_sites && is_open && budget.is_none() && model.layers() == 1 {
        // Where sites have different classes, unequal numbers of steps and a long period both bias a linear model.
        (typed.method, typed.period) = (
            Some(MethodName::FedAvg),
            typed.period.or(Some(LINEAR_PERIODS[usize::from(schema.outputs() > 1)])),
        );
        // The usual schedule suffices for about ten classes.
        long = long.max(usual.training.budget_tokens * (schema.outputs() as u64 / 10).min(4));
    }
    let method = typed.method.unwrap_or(MethodName::DEFAULT);
    let long = Some(long).filter(|tokens| *tokens > usual.training.budget_tokens);
    let budget_tokens = typed.budget_tokens.or(epochs).or(long.filter(|_| budget.is_none()));
    let codec = typed.codec.or(tables::site_codec(&model).filter(|_| is_for_sites && typed.method.is_none()));
    let preset = Overrides { method: Some(method), budget_tokens, codec, ..typed }.apply(usual)?;
    if !is_for_sites {
        return Ok(preset);
    }
    let is_newest = request.has_newest_rules();
    // A longer clipping norm adds noise as a smaller epsilon would. A part of it is free, since the bias of a rare class needs long
    // steps to arrive.
    let free = if schema.outputs() <= 2 { 2.0 } else { 1.0 };
    let noise = |budget: Budget| if is_newest { (budget.terms.clip / free).max(1.0) } else { 1.0 };
    let epsilon = budget.map(|budget| budget.terms.budget / noise(budget).powi(2));
    let mut preset = tables::for_sites(preset, rows, epsilon);
    if is_newest && budget.is_some_and(|budget| budget.is_clip_open) {
        preset.training.learning_rate *= match schema.outputs() {
            1 => NOISY_REGRESSION,
            _ if schema.group_column().is_some() => NOISY_GROUPS,
            _ => 1.0,
        };
    }
    if is_newest && budget.is_none() {
        if schema.outputs() == 2 && schema.has_bins() && model.layers() > 1 {
            preset.training.learning_rate *= TWO_CLASSES;
        }
        return Ok(tables::with_longer_steps(preset, schema, request.sites.minimum.unwrap_or(1)));
    }
    Ok(preset)
}

/// Whether the session gets the optimizer for sites with their own rows.
fn is_for_sites(request: &Request, budget: Option<Budget>) -> bool {
    let typed = request.overrides;
    let method = typed.method.unwrap_or(MethodName::DEFAULT);
    let is_own_optimizer =
        typed.learning_rate.is_some() || typed.proximal.is_some() || typed.combine.is_some();
    let averages = matches!(method, MethodName::MuLoCo | MethodName::StreamingDiLoCo | MethodName::FedAvg);
    request.sites.are_private
        && averages
        && !is_own_optimizer
        && budget.is_none_or(|budget| budget.unit == Unit::Record)
}
