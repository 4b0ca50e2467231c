//! `driftless-sim sweep`: runs a scenario over a grid of values, and summarizes the runs.
//!
//! | file | contents |
//! |---|---|
//! | `grid.rs` | the fields that vary, their combinations, and shards |
//! | `settings.rs` | the effective settings of a run |
//! | `runs.rs` | running, resuming and merging |
//! | `stored.rs` | finding finished runs whose numbers have changed |
//! | `tables.rs` | the CSV files and the standard output |
//! | `groups.rs` | means and standard deviations over seeds |
//! | `marks.rs` | the faults on the time axis |
//! | `result.rs` | the final loss against each varied field |
//! | `figure.rs`, `page.rs` | the SVG figures and the HTML report |

mod figure;
pub(crate) mod grid;
mod groups;
mod marks;
mod page;
mod result;
mod runs;
mod settings;
mod stored;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use driftless_output::{Destination, Inputs, OutputFolder};

use super::{CommandError, threads};
use crate::report::{folder, write_file};
use crate::scenario::{Scenario, ScenarioError};
use grid::{Grid, Shard};
use runs::{Finished, Point};

pub use grid::Axis;

/// The files of a report, beside its figures.
const REPORT: [&str; 3] = ["sweep.csv", "curves.csv", "index.html"];

/// Arguments of `sweep`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The scenario file (see docs/research/scenarios.md)
    pub scenario: PathBuf,
    /// A field and its values; repeat the option for each field. It adds to the scenario's `sweep` table, or replaces
    /// the values that the table has for this field
    #[arg(long, value_name = "FIELD=VALUE,VALUE...")]
    pub vary: Vec<Axis>,
    /// Output folder for all runs [default: the scenario's name and "-sweep"]
    #[arg(long, value_name = "FOLDER")]
    pub out: Option<PathBuf>,
    /// Number of runs in parallel [default: the number of CPU cores]
    #[arg(long)]
    pub threads: Option<usize>,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Run only the I-th of N parts of the sweep, where I is 1 to N, and write no report
    #[arg(long, value_name = "I/N")]
    shard: Option<Shard>,
    /// Run nothing, but collect the runs from the output folders of the shards and write the report
    #[arg(long, value_name = "FOLDER", num_args = 1.., conflicts_with = "shard")]
    merge: Vec<PathBuf>,
}

/// Runs every combination that has no result yet, and summarizes all of them.
///
/// # Errors
/// The scenario or a field is invalid, or some runs failed.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let path = &arguments.scenario;
    let text = Scenario::text(path).map_err(|error| CommandError::Usage(error.to_string()))?;
    let stem = path.file_stem().map_or_else(|| "scenario".into(), |stem| stem.to_string_lossy());
    let out = arguments.out.clone().unwrap_or_else(|| PathBuf::from(format!("{stem}-sweep")));
    let wrong = |error: ScenarioError| {
        let alone = || Scenario::parse(&text).and_then(|scenario| scenario.located_at(path).plan());
        let is_in_file = arguments.vary.is_empty() || alone().is_err();
        let kind = if is_in_file { CommandError::Failed } else { CommandError::Usage };
        kind(format!("{}, {error}", path.display()))
    };
    let grid = Grid::new(&text, &arguments.vary).map_err(wrong)?;
    if grid.axes.is_empty() {
        let reason =
            "nothing is varied: use --vary FIELD=VALUE,VALUE... or add a [sweep] table to the scenario";
        return Err(CommandError::Usage(reason.into()));
    }
    // Every combination is checked before the first one runs.
    let points = Point::all(&grid, arguments.shard, path, &out).map_err(wrong)?;
    for point in &points {
        folder::check(&point.folder, path, &point.text).map_err(CommandError::Failed)?;
    }
    open_report(&out, &[])
        .and_then(|found| found.check(&Inputs::new([path]), |name| REPORT.contains(&name)))
        .map_err(|error| CommandError::Failed(format!("{}: {error}", out.display())))?;
    let failed =
        |error| CommandError::Failed(format!("cannot renumber the runs in {}: {error}", out.display()));
    stored::set_aside(&grid, path, &out).map_err(failed)?;
    points.iter().try_for_each(|point| point.take_back(&out)).map_err(CommandError::Failed)?;
    // This fails unless the folder is empty.
    let _ = std::fs::remove_dir(out.join(stored::OTHER_RUNS));
    let runs = match &arguments.merge[..] {
        [] => runs::run_missing(points, &grid.axes, threads(arguments.threads)),
        folders => runs::merge(points, folders),
    };
    let runs = runs.map_err(CommandError::Failed)?;
    tables::print(&grid.axes, &runs, arguments.json);
    for run in &runs {
        if let Some(warning) = run.summary["warning"].as_str() {
            eprintln!("{}: warning: {warning}", run.point.name);
        }
    }
    let see = match arguments.shard {
        Some(_) => {
            eprintln!(
                "when all shards are done, run this command with --merge and their folders instead of --shard"
            );
            "the error column"
        }
        None => {
            warn_about_ineffective_axes(&grid.axes, &runs);
            write_report(&out, path, &grid.axes, &runs).map_err(CommandError::Failed)?;
            "sweep.csv"
        }
    };
    match runs.iter().filter(|run| run.has_failed()).count() {
        0 => Ok(()),
        failed => Err(CommandError::Failed(format!("{failed} of {} runs failed: see {see}", runs.len()))),
    }
}

/// Names the fields whose values all gave the same results, such as a hyperparameter of a method that did not run.
fn warn_about_ineffective_axes(axes: &[Axis], runs: &[Finished]) {
    for (at, axis) in axes.iter().enumerate().filter(|(_, axis)| axis.values.len() > 1) {
        let mut first = BTreeMap::new();
        let has_effect = runs.iter().any(|run| {
            let others = (&run.point.values[..at], &run.point.values[at + 1..]);
            **first.entry(others).or_insert(&run.summary) != run.summary
        });
        if !has_effect {
            let field = &axis.field;
            eprintln!(
                "warning: all values of {field} gave the same results; check that it applies to these runs"
            );
        }
    }
}

/// A release without a record has written the report and its `figures` if the folder has a table of runs and their page.
fn open_report(out: &Path, figures: &[&str]) -> std::io::Result<Destination> {
    // Most releases escape the slash.
    let links_to_runs = |page: String| page.contains("/report.html") || page.contains("&#x2f;report.html");
    let is_sweep = out.join("sweep.csv").is_file()
        && std::fs::read_to_string(out.join("index.html")).is_ok_and(links_to_runs);
    Ok(Destination::open(out)?
        .with_earlier(|name| is_sweep && (REPORT.contains(&name) || figures.contains(&name))))
}

fn write_report(out: &Path, scenario: &Path, axes: &[Axis], runs: &[Finished]) -> Result<(), String> {
    let read = runs.iter().flat_map(|run| run.point.scenario.input_files());
    let inputs = Inputs::new(read.collect::<BTreeSet<_>>()).and([scenario]);
    let (report, failed) = (page::report(axes, runs)?, |error| format!("{}: {error}", out.display()));
    let figures: Vec<&str> = report.figures.iter().map(|(name, _)| &name[..]).collect();
    let folder = open_report(out, &figures).and_then(OutputFolder::at).map_err(failed)?;
    let write = |name: &str, text: &str| write_file(&folder.staging().join(name), text, &Inputs::default());
    let texts = [tables::runs_csv(axes, runs), tables::curves_csv(axes, runs), report.html.clone()];
    REPORT.iter().zip(&texts).try_for_each(|(name, text)| write(name, text))?;
    for (name, svg) in &report.figures {
        svg.iter().try_for_each(|svg| write(name, svg))?;
    }
    folder.commit(&inputs, |_| false).map_err(failed)?;
    eprintln!("wrote the report to {}", out.join("index.html").display());
    Ok(())
}
