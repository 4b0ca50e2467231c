//! `driftless-sim table methods`: all methods on one task.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use driftless_output::{Inputs, OutputFile};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::quantity;
use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use super::frontier;
use super::results::{Results, Run};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::methods::{ALL_ROWS, ALLOWED, Kind, PEERS, Row, TOKENS, outer_factors, scale_outer_rate};
use crate::table::runs::Outcome;

/// Arguments of `table methods`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
    /// Tokens per run
    #[arg(long, default_value_t = TOKENS, value_parser = quantity::count)]
    pub tokens: u64,
    /// Try every learning rate in the row's grid, not only the best known
    #[arg(long)]
    pub grid: bool,
    /// Try every row with 0.7, 1 and 1.4 times its outer learning rate
    #[arg(long)]
    pub tune: bool,
    /// Model to train
    #[arg(long, default_value = "gpt:tiny", value_parser = ["gpt:tiny", "gpt:small", "llama:tiny"])]
    pub model: String,
    /// A plain text file to train on [default: a part of Shakespeare's plays]
    #[arg(long, value_name = "FILE")]
    pub data: Option<PathBuf>,
    /// Append every result to this file, and skip the runs that it already has unless the code now trains them differently
    #[arg(long, value_name = "FILE")]
    pub results: Option<PathBuf>,
    /// Write an SVG plot of loss against bytes sent to this file
    #[arg(long, value_name = "FILE")]
    pub figure: Option<PathBuf>,
}

/// A row with one of its learning rates, and a factor for its outer learning rate.
type Cell = (&'static Row, f32, f32);

/// The cells that are run for a row.
fn cells_of(row: &'static Row, arguments: &Arguments) -> Vec<Cell> {
    let rates = if arguments.grid { row.rates } else { &row.rates[..1] };
    let factors = if arguments.tune { outer_factors(row) } else { &[1.0] };
    rates.iter().flat_map(|rate| factors.iter().map(move |outer| (row, *rate, *outer))).collect()
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    if arguments.tokens == 0 {
        return Err(CommandError::Usage("--tokens must be at least 1".into()));
    }
    let rows = cells::rows(&ALL_ROWS, |row| row.name, &arguments.choice.rows)?;
    let cells: Vec<Cell> = rows.iter().flat_map(|row| cells_of(row, arguments)).collect();
    let progress = Progress::new(arguments.tokens * (cells.len() * arguments.choice.seeds.len()) as u64);
    let data = Inputs::new(&arguments.data);
    let open =
        |path| data.check(path).and_then(|()| Results::open(path)).map_err(|error| failed(path, &error));
    let known = arguments.results.as_deref().map(open).transpose()?;
    let inputs = data.and(&arguments.results);
    let figure = |path| OutputFile::new(path, &inputs).map_err(|error| failed(path, &error));
    let figure = arguments.figure.as_deref().map(figure).transpose()?;
    let results = cells::run_all(&cells, &arguments.choice, &progress, |cell, seed| {
        run_cell(arguments, cell, seed, known.as_ref(), &progress)
            .inspect(|outcome| report_cell(arguments, cell, seed, *outcome))
            .map_err(|error| format!("{}: {error}", cell.0.name))
    })?;
    print(arguments, &rows, &results, figure)
}

fn failed(path: &Path, error: &dyn std::error::Error) -> CommandError {
    CommandError::Failed(format!("{}: {error}", path.display()))
}

fn run_cell(
    arguments: &Arguments,
    (row, rate, outer): Cell,
    seed: u64,
    known: Option<&Results>,
    progress: &Progress,
) -> Result<Outcome, String> {
    let mut setup = row.setup_of(&arguments.model, arguments.tokens, rate, seed)?;
    scale_outer_rate(&mut setup.manifest.method, outer);
    arguments.data.iter().try_for_each(|text| setup.set_text(text))?;
    let Some(known) = known else { return row.run(setup, progress) };
    let (session, fingerprint) = (setup.sealed_manifest().id(), row.fingerprint(setup.clone())?);
    if let Some(outcome) = known.find(session, fingerprint)? {
        progress.add(arguments.tokens);
        return Ok(outcome);
    }
    let outcome = row.run(setup, progress)?;
    let run = Run {
        row: row.name.into(),
        model: arguments.model.clone(),
        seed,
        outcome,
        session,
        fingerprint: Some(fingerprint),
    };
    known
        .add(&run)
        .map_err(|error| format!("cannot add its loss of {} to the results file: {error}", outcome.loss))?;
    Ok(outcome)
}

fn report_cell(arguments: &Arguments, (row, rate, outer): Cell, seed: u64, outcome: Outcome) {
    let (loss, tokens) = (outcome.loss, outcome.tokens);
    eprintln!(
        "{} at learning rate {rate} and {outer} times the outer rate, seed {seed}: {loss:.3} nats per byte \
         after {tokens} tokens",
        row.name
    );
    if arguments.choice.json {
        say!(
            "{}",
            json!({"event": "cell", "row": row.name, "rate": rate, "outer_factor": outer, "seed": seed,
                "loss": loss, "tokens": tokens})
        );
    }
}

/// The results of a row at its best learning rate.
struct Best {
    rate: f32,
    /// The factor for its outer learning rate.
    outer: f32,
    losses: Vec<f64>,
    mean: f64,
    /// Bits per parameter that a contribution takes.
    bits: f64,
    /// Encoded update bytes per trained token, counting each update once.
    per_token: f64,
    /// How many times as much synchronous data parallelism sends, with f32 gradients.
    factor: f64,
}

fn best(model: &str, row: &Row, results: &[(Cell, Vec<Outcome>)]) -> Result<Option<Best>, CommandError> {
    let failed = |error: String| CommandError::Failed(error);
    let preset = Manifest::preset(model).map_err(|error| failed(error.to_string()))?;
    let parameters = preset.model.parameters() as f64;
    let per_step = f64::from(preset.training.batch) * f64::from(preset.model.context());
    let mean = |outcomes: &[Outcome]| cells::mean(outcomes.iter().map(|outcome| outcome.loss));
    let by_rate = results.iter().filter(|((of, ..), _)| of.name == row.name);
    let means = by_rate.map(|((_, rate, outer), outcomes)| ((*rate, *outer), mean(outcomes), outcomes));
    let Some(((rate, outer), mean, outcomes)) = means.min_by(|a, b| a.1.total_cmp(&b.1)) else {
        return Ok(None);
    };
    let synchronous = 4.0 * parameters / per_step;
    let (bits, per_token) = match row.kind {
        Kind::Synchronous { .. } => (32.0, synchronous),
        _ => {
            let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>() as f64;
            let streams =
                f64::from(row.setup_of(model, TOKENS, rate, 0).map_err(failed)?.manifest.method.fragments());
            let bytes = sum(|outcome| outcome.bytes);
            (
                8.0 * bytes / (sum(|outcome| outcome.contributions) * parameters / streams),
                bytes / sum(|outcome| outcome.tokens),
            )
        }
    };
    let losses = outcomes.iter().map(|outcome| outcome.loss).collect();
    Ok(Some(Best { rate, outer, losses, mean, bits, per_token, factor: synchronous / per_token }))
}

/// The expected results: the row, its loss, the tolerance of that loss, and its bytes per token.
const PUBLISHED: [(&str, f64, f64, f64); 15] = [
    ("synchronous-adamw", 1.860, THREE_SEEDS, 4345.0),
    ("synchronous-muon", 1.627, THREE_SEEDS, 4345.0),
    ("tern-loco-h5", 1.658, THREE_SEEDS, 17.8),
    ("tern-loco-thin-h15", 1.776, THREE_SEEDS, 2.05),
    ("streaming-h15", 2.006, THREE_SEEDS, 36.8),
    ("muloco-h15", 1.738, THREE_SEEDS, 18.0),
    ("muloco-h5-tuned", 1.672, THREE_SEEDS, 54.0),
    ("co2-h15", 2.266, THREE_SEEDS, 37.3),
    ("co2-h15-f32", 2.264, THREE_SEEDS, 290.0),
    ("sparse-loco-h15", 2.233, THREE_SEEDS, 2.12),
    ("ef21-h8", 3.354, ONE_SEED, 20.1),
    ("streaming-h15-muon", 1.711, ONE_SEED, 36.8),
    ("muloco-h15-inner", 1.722, ONE_SEED, 18.0),
    ("co2-h15-muon", 1.900, ONE_SEED, 37.3),
    ("sparse-loco-h15-muon", 1.907, ONE_SEED, 2.12),
];
/// The tolerance of a published loss that is a mean of three seeds, and of one that has one seed.
const THREE_SEEDS: f64 = 0.03;
const ONE_SEED: f64 = ALLOWED;
/// The allowed relative difference from the published bytes per token.
const BYTES_TOLERANCE: f64 = 0.02;

/// A requirement on one row's loss relative to another's.
struct Check {
    name: &'static str,
    row: &'static str,
    beside: &'static str,
    /// The margin by which its loss must be lower.
    lower: f64,
    /// Alternatively, the largest allowed ratio to the other row's loss.
    share: Option<f64>,
}

/// The ordering that the MuLoCo paper predicts, and our goal: with two bits, at most 3% above
/// synchronous Muon.
const CHECKS: [Check; 4] = [
    Check { name: "M2", row: "synchronous-muon", beside: "synchronous-adamw", lower: 0.1, share: None },
    Check { name: "M3", row: "muloco-h15-f32", beside: "streaming-h15", lower: 0.15, share: None },
    Check { name: "M3", row: "muloco-h15", beside: "muloco-h15-f32", lower: 0.0, share: Some(1.02) },
    Check { name: "aim", row: "muloco-h5-tuned", beside: "synchronous-muon", lower: 0.0, share: Some(1.03) },
];

impl Check {
    /// Prints the check if both rows were run.
    fn print(&self, as_json: bool, means: &BTreeMap<&str, f64>, bounds: &mut Bounds) {
        let (Some(found), Some(other)) = (means.get(self.row), means.get(self.beside)) else { return };
        let most = self.share.map_or(other - self.lower, |share| share * other);
        let holds = *found <= most;
        let Check { row, beside, .. } = self;
        bounds.require(
            holds,
            format_args!("{row}: loss {found:.3} is above the {most:.3} that {beside} allows"),
        );
        if as_json {
            let line = json!({"event": "check", "check": self.name, "row": self.row, "beside": self.beside,
                "loss": found, "most": most, "holds": holds});
            return say!("{line}");
        }
        let verdict = if holds { "holds" } else { "DOES NOT HOLD" };
        say!(
            "{} {found:.3}, required at most {most:.3} compared with {} ({other:.3}): {verdict}",
            self.row,
            self.beside
        );
    }
}

/// Prints the rows, and how many of those with a reference are within its tolerance.
fn print(
    arguments: &Arguments,
    rows: &[&Row],
    results: &[(Cell, Vec<Outcome>)],
    figure: Option<OutputFile>,
) -> Result<Bounds, CommandError> {
    let title = format!("{}, {PEERS} peers, {} tokens in total", arguments.model, arguments.tokens);
    // The references and checks apply only to the default task.
    let is_usual = arguments.model == "gpt:tiny" && arguments.data.is_none();
    if !arguments.choice.json {
        say!("{title}; bits are per parameter and exchange");
        say!(
            "{:<22}{:>7}{:>7}{:>7}  {:<22}{:>10}{:>9}{:>13}{:>9}",
            "row",
            "lr",
            "outer",
            "mean",
            "seeds",
            "reference",
            "bits",
            "bytes/token",
            "factor"
        );
    }
    let (mut referenced, mut reached, mut means) = (0, 0, BTreeMap::new());
    let (mut points, mut bounds) = (Vec::new(), Bounds::default());
    for row in rows {
        let row = &Row { reference: row.reference.filter(|_| is_usual), ..**row };
        let Some(best) = best(&arguments.model, row, results)? else {
            continue;
        };
        if let Some(reference) = row.reference {
            let (loss, most) = (best.mean, reference + ALLOWED);
            referenced += 1;
            reached += u32::from(loss <= most);
            bounds.require(loss <= most, format_args!("{}: loss {loss:.3} is above {most:.3}", row.name));
        }
        if let Some(&(name, loss, tolerance, bytes)) =
            PUBLISHED.iter().find(|(name, ..)| is_usual && *name == row.name)
        {
            bounds.near(&format!("{name}, loss"), best.mean, loss, tolerance);
            bounds.near(&format!("{name}, bytes per token"), best.per_token, bytes, BYTES_TOLERANCE * bytes);
        }
        means.insert(row.name, best.mean);
        points.push((row.name, (best.per_token, best.mean)));
        print_row(arguments.choice.json, row, &best);
    }
    CHECKS
        .iter()
        .filter(|_| is_usual)
        .for_each(|check| check.print(arguments.choice.json, &means, &mut bounds));
    say!("{}", json!({"table": "methods", "cells": referenced, "reached": reached}));
    let Some((path, figure)) = arguments.figure.as_ref().zip(figure) else { return Ok(bounds) };
    let svg = frontier::svg(&title, &points).map_err(|error| failed(path, &*error))?;
    figure.write(svg.as_bytes()).map_err(|error| failed(path, &error))?;
    Ok(bounds)
}

fn print_row(as_json: bool, row: &Row, best: &Best) {
    let Best { rate, outer, losses, mean, bits, per_token, factor } = best;
    if as_json {
        let line = json!({"event": "row", "row": row.name, "rate": rate, "outer_factor": outer, "mean": mean,
            "losses": losses, "reference": row.reference, "bits": bits,
            "bytes_per_token": per_token, "factor": factor});
        return say!("{line}");
    }
    let reference = row.reference.map_or("-".into(), |reference| format!("{reference:.3}"));
    say!(
        "{:<22}{rate:>7}{outer:>7}{mean:>7.3}  {:<22}{reference:>10}{bits:>9.4}{per_token:>13.2}{factor:>9.1}",
        row.name,
        cells::each(losses),
    );
}
