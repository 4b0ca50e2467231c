//! `driftless new` for tabular data: infers the schema that all sites then share.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Data, Gaps, Houses, Manifest, Rows, Schema, TABLE_RULES, Weight};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::MethodName;
use driftless_tables::{Described, Wishes, describe};

use super::NewArguments;
use super::founding::{overrides, terms_of};
use crate::cli::error::CommandError;
use crate::cli::files;
use crate::cli::output::Output;
use crate::founding::step_size;
use crate::founding::tables::{self, Wanted};
use crate::founding::terms::{self, Founding, Overrides};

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
    /// What to do with rows that have missing values.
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
    /// Start training only when this many sites have joined. This needs --private or --tensors.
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

/// Rejects options that apply only to tables.
pub(super) fn refuse_options(options: &NewArguments) -> Result<(), CommandError> {
    let TableArguments { label, classes, schema, gaps, balance, equal, start_with, .. } = &options.table;
    match label.is_some()
        || !classes.is_empty()
        || schema.is_some()
        || gaps.is_some()
        || *balance
        || *equal
        || start_with.is_some()
    {
        true => Err(CommandError::Usage(
            "--label, --classes, --schema, --missing, --balance, --equal-weights and --min-sites are for \
             tables. If the data is a table without a usual extension such as .csv or .xlsx, add --model \
             mlp or --model linear"
                .into(),
        )),
        false => Ok(()),
    }
}

/// Creates a session on tabular data.
pub(super) fn create(
    options: &NewArguments,
    signer: &Signer,
    output: Output,
) -> Result<Founding, CommandError> {
    let usage = |error: &dyn std::fmt::Display| CommandError::Usage(error.to_string());
    let wanted = Wanted::named(options.model.as_deref().unwrap_or("mlp"));
    let wanted = wanted.transpose().map_err(|error| usage(&error))?.unwrap_or(Wanted::Linear);
    let schema = schema(options, &wanted, options.table.private, output)?;
    let model = wanted.for_table(&schema).map_err(|reason| usage(&reason))?;
    let seed = terms::draw_seed()?;
    let data = tables::open(&options.data, &schema, seed)?;
    let method = Some(options.method.unwrap_or(MethodName::DEFAULT));
    let mut preset = Overrides { method, ..overrides(options) }.apply(Manifest::preset_of_rows(model))?;
    if let (None, Some(gamma)) = (options.gamma, step_size::of_rows(&preset, &data)) {
        preset = Overrides { gamma: Some(gamma), ..Overrides::default() }.apply(preset)?;
        output.note(&format!(
            "note: EF21 uses step size gamma = {gamma:e}, derived from the smoothness constant of the data"
        ));
    }
    let rows = rows(options, options.table.private, data.samples())?;
    let terms = terms_of(options, preset, signer)?;
    Ok(terms::found_on(&terms, Data::Table { schema, rows }, seed, signer)?)
}

/// Infers the schema for a manifest file that has none.
pub(super) fn complete(
    manifest: Manifest,
    options: &NewArguments,
    private: bool,
    output: Output,
) -> Result<Manifest, CommandError> {
    let wanted = Wanted::Whole(manifest.model);
    let schema = schema(options, &wanted, private, output)?;
    wanted.for_table(&schema).map_err(CommandError::Usage)?;
    let samples = tables::open(&options.data, &schema, manifest.seed)?.samples();
    let rows = rows(options, private, samples)?;
    Ok(Manifest { data: Data::Table { schema, rows }, rules: manifest.rules.max(TABLE_RULES), ..manifest })
}

/// The schema from `--schema`, or inferred from the data.
fn schema(
    options: &NewArguments,
    wanted: &Wanted,
    private: bool,
    output: Output,
) -> Result<Schema, CommandError> {
    if let Some(path) = &options.table.schema {
        return read_schema(path);
    }
    let describe = if private { Described::without_rare_values } else { describe };
    let described = describe(&options.data, &schema_options(options, wanted))?;
    print_schema(&described, output);
    Ok(described.schema)
}

/// Whether each site has its own rows, or all share these files.
fn rows(options: &NewArguments, private: bool, samples: u64) -> Result<Rows, CommandError> {
    match private {
        true => Ok(Rows::Houses(site_settings(options, samples))),
        false => Ok(Rows::Shared { files: terms::list_files(&options.data)?, samples_per_epoch: samples }),
    }
}

/// The options for schema inference.
fn schema_options(options: &NewArguments, wanted: &Wanted) -> Wishes {
    let gaps = match options.table.gaps {
        None | Some(GapsName::Refuse) => Gaps::Refused,
        Some(GapsName::Fill) => Gaps::Filled,
        Some(GapsName::Drop) => Gaps::Dropped,
    };
    Wishes {
        label: options.table.label.clone(),
        classes: options.table.classes.clone(),
        gaps,
        outputs: wanted.outputs(),
        scaling: wanted.scaling(),
        balanced: options.table.balance,
    }
}

/// The site weighting and start condition, from the options and the creator's row count.
pub(super) fn site_settings(options: &NewArguments, rows: u64) -> Houses {
    let at_most = u32::try_from(rows.saturating_mul(MOST_TIMES)).unwrap_or(u32::MAX);
    let weight = if options.table.equal { Weight::Equal } else { Weight::Rows { at_most } };
    // A site with a privacy budget sends nothing while it is alone.
    let fewest = if options.privacy.terms().is_some() { 2 } else { 1 };
    Houses { weight, start_with: options.table.start_with.unwrap_or(fewest) }
}

/// A schema has to fit into a manifest; as TOML it takes a few times as much room.
const MAX_SCHEMA_BYTES: u64 = 8 * Manifest::MAX_BYTES as u64;

fn read_schema(path: &Path) -> Result<Schema, CommandError> {
    let text = files::read_text(path, MAX_SCHEMA_BYTES)?;
    let wrong =
        |reason: &dyn std::fmt::Display| CommandError::Failed(format!("{}: {reason}", path.display()));
    let schema: Schema = toml::from_str(&text).map_err(|error| wrong(&explain(&text, &error)))?;
    schema.check().map_err(|error| wrong(&error))?;
    Ok(schema)
}

/// Prints the schema, which every member will see.
fn print_schema(described: &Described, output: Output) {
    output.note(&format!(
        "{} rows. The following goes into the session's manifest, which every peer that joins receives:",
        described.rows
    ));
    tables::lines(&described.schema).iter().for_each(|line| output.note(line));
    for out in &described.left_out {
        output.note(&format!("ignoring column {}: {}", out.name, out.reason));
    }
}
