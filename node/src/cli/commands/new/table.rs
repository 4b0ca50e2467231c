//! `driftless new` for tabular data: chooses the model, its training and its length.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use driftless_compute::{Data as Dataset, Table};
use driftless_protocol::agreed::manifest::{
    Data, Gaps, Houses, Manifest, Preset, Rows, STRICT_RULES, Weight,
};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::MethodName;
use driftless_protocol::model::Model;

use super::NewArguments;
use super::founding::{overrides, terms_of};
use super::schema::{ColumnFlags, schema};
use crate::creation::config::{self, NewSession, Overrides, SessionConfig};
use crate::creation::tables::{self, Wanted};
use crate::creation::{step_size, table};
use crate::engine::table::{TableReader, repeats_with};
use crate::engine::validator::train_alone;
use crate::error::CommandError;
use crate::privacy::{Budget, Unit};
use crate::session::node::NodeError;
use crate::terminal::output::Output;

/// A creator with fewer training rows gets a linear model by default, ...
const FEW_ROWS: u64 = 1000;
/// ... unless an MLP has at most this share of its validation loss.
const CLEARLY_BETTER: f64 = 0.8;
/// Without an end, the learning rate schedule lasts at least this many epochs.
const EPOCHS: u64 = 4;
/// A site's weight is capped at this multiple of the creator's row count.
const MOST_TIMES: u64 = 10;

/// Options of `new` for tables.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Tables")]
pub struct TableArguments {
    /// The column to predict [default: a column called label, target, class, y, diagnosis or outcome,
    /// otherwise the last one if it holds classes].
    #[arg(long, value_name = "NAME")]
    pub label: Option<String>,
    /// Additional classes that occur at other sites but not in this table.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub classes: Vec<String>,
    /// A TOML file that describes the columns, in the format that --print-manifest shows under
    /// data.table.schema [default: inferred from the data].
    #[arg(long, value_name = "FILE", conflicts_with = "label")]
    pub schema: Option<PathBuf>,
    /// What to do with rows that have missing values [default: refuse; fill if the table marks them with ?].
    #[arg(long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    pub gaps: Option<GapsName>,
    /// Oversample rare classes, up to twenty times, so that all classes count equally.
    #[arg(long)]
    pub balance: bool,
    /// Create a federated session: the training data stays on this machine, and each peer that joins brings
    /// its own.
    #[arg(long)]
    pub private: bool,
    /// Weight all sites equally instead of by their number of rows.
    #[arg(long = "equal-weights", alias = "equal", requires = "private")]
    pub equal: bool,
    /// Start training only when this many sites have joined. This needs --private or --tensors [default: 2 for a table
    /// without an end, and with a privacy budget; otherwise 1].
    #[arg(long = "min-sites", alias = "start-with", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub start_with: Option<u16>,
}

/// What to do with rows that have missing values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GapsName {
    /// Fail, and report the line number.
    Refuse,
    /// Impute: a missing number becomes the column's mean, and a missing category matches none of the known
    /// ones.
    Fill,
    /// Drop the row.
    Drop,
}

impl From<GapsName> for Gaps {
    fn from(name: GapsName) -> Gaps {
        match name {
            GapsName::Refuse => Gaps::Refused,
            GapsName::Fill => Gaps::Filled,
            GapsName::Drop => Gaps::Dropped,
        }
    }
}

/// Rejects options that apply only to tables.
pub(super) fn refuse_options(options: &NewArguments, flags: &ColumnFlags) -> Result<(), CommandError> {
    let TableArguments { label, classes, schema, gaps, balance, equal, start_with, .. } = &options.table;
    match label.is_some()
        || !classes.is_empty()
        || schema.is_some()
        || gaps.is_some()
        || *balance
        || *equal
        || start_with.is_some()
        || *flags != ColumnFlags::default()
    {
        true => Err(CommandError::Usage(
            "--label, --classes, --schema, --missing, --balance, --equal-weights, --min-sites and the options that name \
             columns or sheets are for tables. If the data is a table that was not recognized, add --model \
             mlp or --model linear"
                .into(),
        )),
        false => Ok(()),
    }
}

/// What `new` was asked for, beside its public options.
pub(super) struct Request<'r> {
    pub flags: &'r ColumnFlags,
    /// It is charged for the statistics of an inferred schema.
    pub budget: &'r mut Option<Budget>,
}

/// Creates a session on tabular data.
pub(super) fn create(
    options: &NewArguments,
    request: &mut Request<'_>,
    signer: &Signer,
    output: Output,
) -> Result<NewSession, CommandError> {
    let usage = |error: &dyn std::fmt::Display| CommandError::Usage(error.to_string());
    let wanted = Wanted::named(options.model.as_deref().unwrap_or("mlp"));
    let wanted = wanted.transpose().map_err(|error| usage(&error))?.unwrap_or(Wanted::Linear);
    let reader = read(options, request, &wanted, options.table.private, config::random_seed()?, output)?;
    let data = reader.open(&options.data)?;
    let model = match wanted.for_table(&reader.schema).map_err(|reason| usage(&reason))? {
        mlp if options.model.is_none() && options.table.private => {
            default_model(mlp, &reader, options, *request.budget, output)?
        }
        model => model,
    };
    let epsilon =
        request.budget.filter(|budget| budget.unit == Unit::Record).map(|budget| budget.terms.budget);
    let epochs = options.epochs.map(|epochs| data.samples().saturating_mul(epochs.into()));
    let mut preset = preset(options, model, &data, epochs, *request.budget)?;
    if let (None, Some(gamma)) = (options.gamma, step_size::of_rows(&preset, &data)) {
        preset = Overrides { gamma: Some(gamma), ..Overrides::default() }.apply(preset)?;
        output.note(&format!(
            "note: EF21 uses step size gamma = {gamma:e}, derived from the smoothness constant of the data"
        ));
    }
    // The creator's budget lasts for one learning rate schedule.
    let stop_at = options.stop_at.or(epochs).or(epsilon.map(|_| preset.training.budget_tokens));
    let has_end = stop_at.or(options.tokens).is_some();
    let rows = rows(options, request.flags, options.table.private, data.samples(), has_end)?;
    if epsilon.is_some() && options.table.start_with.is_none() {
        output.note(
            "note: training begins when a second site has joined, and the session may end a minute later. To wait for all \
             sites, give their number with --min-sites",
        );
    }
    let terms = SessionConfig { stop_at, ..terms_of(options, preset, signer)? };
    Ok(table::create(&terms, reader.schema, rows, reader.seed, signer)?)
}

/// Infers the schema for a manifest file that has none.
pub(super) fn complete(
    manifest: Manifest,
    options: &NewArguments,
    request: &mut Request<'_>,
    private: bool,
    output: Output,
) -> Result<Manifest, CommandError> {
    let wanted = Wanted::Whole(manifest.model);
    let reader = read(options, request, &wanted, private, manifest.seed, output)?;
    wanted.for_table(&reader.schema).map_err(CommandError::Usage)?;
    let rows = rows(options, request.flags, private, reader.open(&options.data)?.samples(), true)?;
    Ok(Manifest { data: Data::Table { schema: reader.schema, rows }, rules: STRICT_RULES, ..manifest })
}

/// Settles the schema, and tells the user what it makes of the table.
fn read(
    options: &NewArguments,
    request: &mut Request<'_>,
    wanted: &Wanted,
    private: bool,
    seed: [u8; 32],
    output: Output,
) -> Result<TableReader, CommandError> {
    let schema = schema(options, request.flags, wanted, private, request.budget.as_mut(), output)?;
    let repeats = repeats_with(request.budget.filter(|_| private).map(|budget| budget.unit));
    let reader = TableReader { schema, reading: request.flags.reading(), seed, repeats };
    let profile = reader.profile(&options.data, true)?;
    // Exact statistics fit the table that they come from.
    let is_exact = options.table.schema.is_none() && request.budget.is_none();
    let warnings = if is_exact { Vec::new() } else { profile.warnings() };
    let lines =
        profile.notes().into_iter().chain(warnings).chain(profile.ungrouped()).chain(profile.rare_class());
    lines.for_each(|line| output.note(&line));
    Ok(reader)
}

/// Small sites, and DP-SGD, usually do better with a linear model than with the `mlp`.
fn default_model(
    mlp: Model,
    reader: &TableReader,
    options: &NewArguments,
    budget: Option<Budget>,
    output: Output,
) -> Result<Model, CommandError> {
    let linear = Wanted::Linear.for_table(&reader.schema).map_err(CommandError::Usage)?;
    let table = || -> Result<Option<Table>, CommandError> {
        let Dataset::Rows(table) = reader.open(&options.data)? else { return Ok(None) };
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
    options: &NewArguments,
    model: Model,
    data: &Dataset,
    epochs: Option<u64>,
    budget: Option<Budget>,
) -> Result<Preset, CommandError> {
    let (usual, typed) = (Manifest::preset_of_rows(model), overrides(options));
    let method = options.method.unwrap_or(MethodName::DEFAULT);
    let is_own_optimizer =
        options.learning_rate.is_some() || options.proximal.is_some() || options.combine.is_some();
    let averages = matches!(method, MethodName::MuLoCo | MethodName::StreamingDiLoCo | MethodName::FedAvg);
    let is_for_sites = options.table.private
        && averages
        && !is_own_optimizer
        && budget.is_none_or(|budget| budget.unit == Unit::Record);
    let long = Some(EPOCHS * data.samples()).filter(|tokens| *tokens > usual.training.budget_tokens);
    let budget_tokens = typed.budget_tokens.or(epochs).or(long.filter(|_| budget.is_none()));
    let codec =
        typed.codec.or(tables::site_codec(&model).filter(|_| is_for_sites && options.method.is_none()));
    let preset = Overrides { method: Some(method), budget_tokens, codec, ..typed }.apply(usual)?;
    let epsilon = budget.map(|budget| budget.terms.budget);
    Ok(if is_for_sites { tables::for_sites(preset, data.samples(), epsilon) } else { preset })
}

/// Whether each site has its own rows, or all share these files.
fn rows(
    options: &NewArguments,
    flags: &ColumnFlags,
    private: bool,
    samples: u64,
    has_end: bool,
) -> Result<Rows, CommandError> {
    let mut sites = site_settings(options, samples);
    if !has_end {
        sites.start_with = options.table.start_with.unwrap_or(2);
    }
    Ok(if private {
        Rows::Houses(sites)
    } else {
        table::shared(&options.data, flags.sheet.as_deref(), samples)?
    })
}

/// The site weighting and start condition, from the options and the creator's row count.
pub(super) fn site_settings(options: &NewArguments, rows: u64) -> Houses {
    let at_most = u32::try_from(rows.saturating_mul(MOST_TIMES)).unwrap_or(u32::MAX);
    let weight = if options.table.equal { Weight::Equal } else { Weight::Rows { at_most } };
    // A site with a privacy budget sends nothing while it is alone.
    let fewest = if options.privacy.terms().is_some() { 2 } else { 1 };
    Houses { weight, start_with: options.table.start_with.unwrap_or(fewest) }
}
