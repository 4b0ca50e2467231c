//! `driftless summarize` and `driftless schema`: sites agree on their columns before they train.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_datasets::{Cohort, Described, SchemaOptions, Summary, describe, merge};
use driftless_output::{Inputs, OutputFile, Page, without_formula};
use driftless_protocol::agreed::manifest::{Gaps, Kind};
use serde::Serialize;
use serde_json::json;

use crate::cli::flags::{SurvivalFlags, TableFileFlags};
use crate::creation::source::schema::{self, ROWS_PER_SITE, SITES};
use crate::creation::tables;
use crate::error::{CommandError, no_privacy};
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::study_page::add_cohort;
use driftless_runtime::privacy::stated::{SOME_BUDGET, Stated};
use driftless_runtime::privacy::summaries::{self, Written};
use driftless_runtime::privacy::{Budget, SiteRules, Terms, Unit};
use driftless_runtime::store::Folder;

const EXACT: &str = "\
# A summary of one site's table, for `driftless schema`. It has the number of rows and the columns' names and types.
# A numeric column has a centre (middle), a scale (spread), and quantiles that are each a mean of ten values.
# These leave out outliers, and the exceptions in a column that is nearly constant.
# The cohort has counts, means and standard deviations for each outcome.
# No category, class or statistic is shown that fewer than ten rows or groups have. It has no noise.
";
const WITH_NOISE: &str = "\
# A summary of one site's table, for `driftless schema`. The centres (middle), scales (spread) and lists of categories have
# noise, which is charged to this site's privacy budget. The number of rows, the columns' names and types, which columns are
# left out, and the names of the classes that ten rows or groups have are without noise.
";

/// Write a summary of this site's table, which `driftless schema` merges with those of the other sites.
///
/// It has the columns, their scales and their categories, and nothing that fewer than ten rows have. It is a text file that a
/// privacy officer can read.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless summarize patients.csv --label readmitted --out north.toml")]
pub(crate) struct SummarizeOptions {
    /// The files of this site's table.
    #[arg(required = true, value_name = "FILE")]
    data: Vec<PathBuf>,
    /// The file to write.
    #[arg(long, value_name = "FILE", required_unless_present = "preview")]
    out: Option<PathBuf>,
    /// Only show what the summary would have. Nothing is written or charged, so do not pass the output on.
    #[arg(long)]
    preview: bool,
    /// The column to predict [default: as for `new`].
    #[arg(long, value_name = "NAME")]
    label: Option<String>,
    /// The label is a measurement, even if it has few different values here.
    #[arg(long)]
    regression: bool,
    /// Classes to name even if fewer than ten rows have them.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "regression")]
    classes: Vec<String>,
    /// Columns that the session must not use.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    ignore: Vec<String>,
    /// Columns that hold categories or codes, even if they look like numbers or identifiers.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    categorical: Vec<String>,
    /// Columns that hold measurements, even if they look like identifiers or codes.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    numeric: Vec<String>,
    /// The column that names each row's subject, such as a patient. Its values stay on this machine. Give none if each row is another
    /// subject [default: a column such as patient_id, if its values repeat].
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    #[command(flatten)]
    survival: SurvivalFlags,
    #[command(flatten)]
    files: TableFileFlags,
    /// Add noise, for a session with this record-level budget. Each summary takes 3% to 30% of it, and all of them at most half. They are
    /// charged to every session on a similar table in this data folder.
    #[arg(help_heading = "Differential privacy", long, value_name = "EPSILON")]
    privacy_budget: Option<f64>,
    /// The delta of that budget [default: as for `new`].
    #[arg(help_heading = "Differential privacy", long, value_name = "DELTA", requires = "privacy_budget")]
    privacy_delta: Option<f64>,
    /// Add no noise, although this data folder has stated a privacy budget before.
    #[arg(help_heading = "Differential privacy", long, conflicts_with = "privacy_budget")]
    no_privacy_budget: bool,
}

/// Merge the sites' summaries into a schema for `new --schema`, and report where the sites differ.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless schema north.toml south.toml east.toml --out schema.toml")]
pub(crate) struct MergeOptions {
    /// One file of `driftless summarize` from each site.
    #[arg(required = true, value_name = "SUMMARY")]
    summaries: Vec<PathBuf>,
    /// The file to write.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Also write the description of the cohort, for all sites and for each, as an HTML page.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Also write that description as a CSV file.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Merge the columns even if a site seems to have another unit.
    #[arg(long)]
    accept_values: bool,
}

pub(crate) fn summarize(options: &SummarizeOptions, dir: &Path, output: Output) -> Result<(), CommandError> {
    let terms = options.privacy_budget.map(|budget| Terms {
        noise: 1.0,
        clip: 1.0,
        budget,
        delta: options.privacy_delta.unwrap_or_else(|| options.files.settings().default_delta(&options.data)),
    });
    let mut budget = terms.map(|terms| Budget::new(terms, Unit::Record));
    let Some(out) = options.out.as_ref().filter(|_| !options.preview) else {
        let (summary, lines) = summary_of(options, budget.as_mut())?;
        lines.iter().for_each(|line| output.note(line));
        output.result(&json!({ "event": "previewed", "summary": summary }), || {
            "this is a preview for this site alone: nothing was written or charged".into()
        });
        return Ok(());
    };
    // A summary that cannot be written must not be charged.
    let file = OutputFile::new(out, &Inputs::new(&options.data)).map_err(files::failed(out))?;
    let folder = Folder::create(dir)?;
    SiteRules::read(dir).and_then(|rules| rules.check_budget(terms)).map_err(no_privacy)?;
    if budget.is_none() && !options.no_privacy_budget {
        Stated::read(&folder).and_then(Stated::check_none).map_err(no_privacy)?;
    }
    let (summary, mut lines) = summary_of(options, budget.as_mut())?;
    let share = summaries::record(&folder, &Written::new(&summary.schema, &options.data, out, budget), terms)
        .map_err(no_privacy)?;
    lines.extend(budget.map(|budget| {
        format!(
            "note: this table's summaries have taken {:.0}% of the budget. Give `new` or `join` {}",
            100.0 * share,
            budget.flags()
        )
    }));
    lines.iter().for_each(|line| output.note(line));
    file.write(toml_of(if summary.noise { WITH_NOISE } else { EXACT }, &summary)?.as_bytes())
        .map_err(files::failed(out))?;
    output.result(
        &json!({ "event": "summarized", "out": out.to_string_lossy(), "summary": summary }),
        || {
            format!(
                "wrote {}, a summary of {} rows. Read it, and send it to the site that creates the session",
                out.display(),
                summary.rows
            )
        },
    );
    Ok(())
}

/// The summary, and what to tell the user. With a `budget` it has noise, whose cost is noted there.
fn summary_of(
    options: &SummarizeOptions,
    budget: Option<&mut Budget>,
) -> Result<(Summary, Vec<String>), CommandError> {
    let SummarizeOptions { data, label, classes, ignore, categorical, numeric, group, .. } = options.clone();
    let settings = options.files.settings();
    let (gaps, outputs) = (settings.missing.unwrap_or(Gaps::Filled), options.regression.then_some(1));
    let wanted = SchemaOptions {
        label,
        classes,
        gaps,
        outputs,
        ignored: ignore,
        categorical,
        numeric,
        group,
        private: true,
        is_summary: true,
        accepts_values: settings.accepts_values,
        ..SchemaOptions::default()
    };
    let reading = settings.reading();
    let (mut described, mut advice) = describe(&data, &options.survival.apply(wanted)?, &reading)?;
    let noise = budget.is_some();
    if let Some(budget) = budget {
        described.quantiles.clear();
        advice.extend(schema::add_noise(&data, &mut described, &reading, budget)?);
        let Described { schema, left_out, .. } = &mut described;
        let is_left_out = |name: &String| left_out.iter().any(|out| out.name == *name);
        schema.columns.retain(|column| column.holds != Kind::Ignored || !is_left_out(&column.name));
    }
    let lines = [schema::lines(&described), advice].concat();
    Ok((Summary::new(described, noise), lines))
}

pub(crate) fn merge_summaries(
    options: &MergeOptions,
    dir: Option<PathBuf>,
    output: Output,
) -> Result<(), CommandError> {
    let MergeOptions { summaries, out, accept_values, .. } = options;
    let sites = read_summaries(summaries)?;
    let (schema, differences) = merge(&sites, *accept_values).map_err(CommandError::Failed)?;
    let has_noise = sites.iter().any(|(_, summary)| summary.noise);
    let stated = dir.and_then(|dir| Stated::read(&Folder::open(dir).ok()?).ok()?.flags);
    let privacy =
        if has_noise { format!(" {}", stated.as_deref().unwrap_or(SOME_BUDGET)) } else { String::new() };
    let rows =
        sites.iter().map(|(_, summary)| summary.rows).fold(0, u64::saturating_add) / sites.len() as u64;
    files::write(
        out,
        toml_of(&format!("{ROWS_PER_SITE} {rows}\n{SITES} {}\n", sites.len()), &schema)?,
        &Inputs::new(summaries),
    )?;
    if options.page.is_some() || options.csv.is_some() {
        write_cohort(&Cohort::new(&schema, &sites).map_err(CommandError::Failed)?, options)?;
    }
    let object = json!({ "event": "merged", "out": out.to_string_lossy(), "schema": schema, "differences": differences });
    output.result(&object, || {
        let mut lines = tables::lines(&schema);
        lines.extend((!differences.is_empty()).then(|| "Where the sites differ:".into()));
        lines.extend(differences.iter().map(|line| format!("  {line}")));
        let (out, sites) = (out.display(), sites.len());
        lines.push(format!("wrote {out}; pass it to `driftless new NAME --private --data FILE --min-sites {sites}{privacy}` with --schema"));
        lines.join("\n")
    });
    Ok(())
}

/// The summaries in these files, each with its file's name.
pub(crate) fn read_summaries(paths: &[PathBuf]) -> Result<Vec<(String, Summary)>, CommandError> {
    paths.iter().map(|path| Ok((path.display().to_string(), schema::read_toml(path)?))).collect()
}

fn write_cohort(cohort: &Cohort, options: &MergeOptions) -> Result<(), CommandError> {
    let inputs = Inputs::new(&options.summaries).and([&options.out]);
    if let Some(path) = &options.page {
        let mut page = Page::new("Description of the cohort");
        [true, false].into_iter().for_each(|is_of_all| add_cohort(&mut page, cohort, is_of_all));
        files::write(path, page.render(), &inputs)?;
    }
    let Some(path) = &options.csv else { return Ok(()) };
    let mut csv = csv::Writer::from_writer(Vec::new());
    for record in std::iter::once(Cohort::FIELDS.map(String::from)).chain(cohort.records()) {
        csv.write_record(record.map(|cell| without_formula(&cell).into_owned()))
            .map_err(|error| files::failed(path)(error.into()))?;
    }
    files::write(
        path,
        csv.into_inner().map_err(|error| files::failed(path)(error.into_error()))?,
        &inputs.and(&options.page),
    )
}

fn toml_of(head: &str, value: &impl Serialize) -> Result<String, CommandError> {
    Ok(head.to_owned() + &toml::to_string(value).map_err(|error| CommandError::Failed(error.to_string()))?)
}
