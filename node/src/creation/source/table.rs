//! A session on a table: chooses the model, its training and its length.

use std::path::PathBuf;

use driftless_compute::{Data as Dataset, Table};
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest, Preset, Rows, STRICT_RULES, Schema};
use driftless_protocol::method::{Clip, MethodName};
use driftless_protocol::model::Model;

use super::model::with_step_size;
use super::schema::{TableOptions, schema};
use crate::creation::config::{Overrides, SessionConfig, TermsError, list_files};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::step_size;
use crate::creation::tables::{self, Wanted};
use crate::engine::table::{TableReader, repeats_with};
use crate::engine::validator::train_alone;
use crate::error::CommandError;
use crate::privacy::{Budget, Unit};
use crate::session::node::{NodeError, SessionFiles};
use crate::terminal::output::Output;

/// A creator with fewer training rows gets a linear model by default, ...
const FEW_ROWS: u64 = 1000;
/// ... unless an MLP has at most this share of its validation loss.
const CLEARLY_BETTER: f64 = 0.8;
/// Without an end, the learning rate schedule lasts at least this many epochs.
const EPOCHS: u64 = 4;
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
        let reader = self.read(&request.data, private, seed, budget, output)?;
        let data = reader.open(&request.data)?;
        let model = match self.wanted.for_table(&reader.schema).map_err(CommandError::Usage)? {
            mlp if self.is_default && private => default_model(mlp, &reader, &request.data, *budget, output)?,
            model => model,
        };
        let protects_records = budget.is_some_and(|budget| budget.unit == Unit::Record);
        let epochs = request.epochs.map(|epochs| data.samples().saturating_mul(epochs.into()));
        let mut preset = preset(request, model, &data, epochs, *budget)?;
        if let (None, Some(gamma)) = (request.overrides.gamma, step_size::of_rows(&preset, &data)) {
            preset = with_step_size(preset, gamma, output)?;
        }
        // The creator's budget lasts for one learning rate schedule.
        let stop_at =
            request.stop_at.or(epochs).or(protects_records.then_some(preset.training.budget_tokens));
        let has_end = stop_at.or(request.overrides.budget_tokens).is_some();
        let rows = self.rows(request, private, data.samples(), has_end)?;
        if protects_records && request.sites.minimum.is_none() {
            output.note(
                "note: training begins when a second site has joined, and the session may end a minute later. To wait for all \
                 sites, give their number with --min-sites",
            );
        }
        let config = SessionConfig { stop_at, ..request.config(preset, creator.signer.key())? };
        Ok(draft_with(config, reader.schema, rows, seed)?)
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
        let reader = self.read(&request.data, private, manifest.seed, budget, output)?;
        self.wanted.for_table(&reader.schema).map_err(CommandError::Usage)?;
        let rows = self.rows(request, private, reader.open(&request.data)?.samples(), true)?;
        let data = Data::Table { schema: reader.schema, rows };
        Ok(Manifest { data, rules: manifest.rules.max(STRICT_RULES), ..manifest.clone() })
    }

    /// Settles the schema, and tells the user what it makes of the table.
    fn read(
        &self,
        data: &[PathBuf],
        private: bool,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        output: Output,
    ) -> Result<TableReader, CommandError> {
        let schema = schema(data, &self.options, &self.wanted, private, budget.as_mut(), output)?;
        let repeats = repeats_with(budget.filter(|_| private).map(|budget| budget.unit));
        let reader = TableReader { schema, reading: self.options.reading(), seed, repeats };
        let profile = reader.profile(data, true)?;
        // Exact statistics fit the table that they come from.
        let is_exact = self.options.schema.is_none() && budget.is_none();
        let warnings = if is_exact { Vec::new() } else { profile.warnings() };
        let lines = profile
            .notes()
            .into_iter()
            .chain(warnings)
            .chain(profile.ungrouped())
            .chain(profile.rare_class());
        lines.for_each(|line| output.note(&line));
        Ok(reader)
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
            return shared(&request.data, self.options.sheet.as_deref(), samples);
        }
        let mut sites = request.site_settings(samples);
        if !has_end {
            sites.start_with = request.sites.minimum.unwrap_or(2);
        }
        Ok(Rows::Houses(sites))
    }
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
    manifest.rules = STRICT_RULES;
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

/// Small sites, and DP-SGD, usually do better with a linear model than with the `mlp`.
fn default_model(
    mlp: Model,
    reader: &TableReader,
    data: &[PathBuf],
    budget: Option<Budget>,
    output: Output,
) -> Result<Model, CommandError> {
    let linear = Wanted::Linear.for_table(&reader.schema).map_err(CommandError::Usage)?;
    let table = || -> Result<Option<Table>, CommandError> {
        let Dataset::Rows(table) = reader.open(data)? else { return Ok(None) };
        Ok(Some(table).filter(|table| table.training_rows() < FEW_ROWS))
    };
    let loss = |model| -> Result<Option<f64>, CommandError> {
        let trained = table()?
            .map(|table| train_alone(model, &reader.schema, table))
            .transpose()
            .map_err(NodeError::from)?;
        Ok(trained.map(|measured| measured.loss))
    };
    let reason = match budget.map(|budget| budget.unit) {
        Some(Unit::Record) => "which suffers least from noise",
        Some(Unit::Site) => return Ok(mlp),
        None => match loss(linear)? {
            Some(of_linear) if loss(mlp)?.is_some_and(|of_mlp| of_mlp > CLEARLY_BETTER * of_linear) => {
                "because an MLP is not clearly better on this small table"
            }
            _ => return Ok(mlp),
        },
    };
    output.note(&format!("note: the model is linear, {reason}; --model mlp trains an MLP"));
    Ok(linear)
}

/// The hyperparameters. `epochs` is the value of `--epochs` in tokens.
fn preset(
    request: &Request,
    model: Model,
    data: &Dataset,
    epochs: Option<u64>,
    budget: Option<Budget>,
) -> Result<Preset, CommandError> {
    let (usual, typed) = (Manifest::preset_of_rows(model), request.overrides);
    let method = typed.method.unwrap_or(MethodName::DEFAULT);
    let is_own_optimizer =
        typed.learning_rate.is_some() || typed.proximal.is_some() || typed.combine.is_some();
    let averages = matches!(method, MethodName::MuLoCo | MethodName::StreamingDiLoCo | MethodName::FedAvg);
    let is_for_sites = request.sites.are_private
        && averages
        && !is_own_optimizer
        && budget.is_none_or(|budget| budget.unit == Unit::Record);
    let long = Some(EPOCHS * data.samples()).filter(|tokens| *tokens > usual.training.budget_tokens);
    let budget_tokens = typed.budget_tokens.or(epochs).or(long.filter(|_| budget.is_none()));
    let codec = typed.codec.or(tables::site_codec(&model).filter(|_| is_for_sites && typed.method.is_none()));
    let preset = Overrides { method: Some(method), budget_tokens, codec, ..typed }.apply(usual)?;
    let epsilon = budget.map(|budget| budget.terms.budget);
    Ok(if is_for_sites { tables::for_sites(preset, data.samples(), epsilon) } else { preset })
}
