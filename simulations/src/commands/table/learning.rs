//! `driftless-sim table streaming-diloco-learning`: trains Streaming DiLoCo on real text and compares
//! its loss with a reference.

use driftless_protocol::basics::quantity;
use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::learning::{REQUIRED, ROWS, Row, TOKENS, Terms};
use crate::table::runs::Outcome;

/// Arguments of `table streaming-diloco-learning`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
    /// Tokens per run
    #[arg(long, default_value_t = TOKENS, value_parser = quantity::count)]
    pub tokens: u64,
    /// Fraction of the tokens over which the inner learning rate warms up
    #[arg(long = "warmup", value_name = "FRACTION", default_value_t = 0.1)]
    pub warm_up: f32,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let choice = &arguments.choice;
    let rows = cells::rows(&ROWS, |row| row.name, &choice.rows)?;
    if !(0.0..=1.0).contains(&arguments.warm_up) {
        return Err(CommandError::Usage("--warmup must be a fraction from 0 to 1".into()));
    }
    if arguments.tokens == 0 {
        return Err(CommandError::Usage("--tokens must be at least 1".into()));
    }
    let terms = Terms { tokens: arguments.tokens, warm_up: arguments.warm_up };
    let progress = Progress::new(arguments.tokens * (rows.len() * choice.seeds.len()) as u64);
    let losses = cells::run_all(&rows, choice, &progress, |row, seed| {
        let outcome = row.run(terms, seed, &progress).map_err(|error| format!("{}: {error}", row.name))?;
        report_cell(arguments, row, seed, outcome);
        Ok(outcome.loss)
    })?;
    Ok(print(arguments, &losses))
}

fn report_cell(arguments: &Arguments, row: &Row, seed: u64, outcome: Outcome) {
    let Outcome { loss, tokens, .. } = outcome;
    eprintln!("{} seed {seed}: {loss:.3} nats per byte after {tokens} counted tokens", row.name);
    if arguments.choice.json {
        say!("{}", json!({"event": "cell", "row": row.name, "seed": seed, "loss": loss, "tokens": tokens}));
    }
}

/// Prints the rows, and how many are within the tolerance of their reference and within twice the
/// tolerance.
fn print(arguments: &Arguments, rows: &[(&Row, Vec<f64>)]) -> Bounds {
    let (mut bounds, mut two) = (Bounds::default(), 0);
    if !arguments.choice.json {
        say!("{:<22} {:>7}  {:<24} {:>9} {:>9}", "row", "mean", "seeds", "reference", "distance");
    }
    for (row, losses) in rows {
        let mean = cells::mean(losses.iter().copied());
        let distance = row.reference_mean().map(|reference| mean - reference);
        if let Some(reference) = row.reference_mean() {
            bounds.near(row.name, mean, reference, REQUIRED);
            two += u32::from((mean - reference).abs() <= 2.0 * REQUIRED);
        }
        print_row(arguments.choice.json, row, mean, losses, distance);
    }
    let (cells, one) = (bounds.compared(), bounds.met());
    for (row, losses) in rows {
        print_pair(arguments, row, losses, rows, &mut bounds);
    }
    say!(
        "{}",
        json!({"table": "streaming-diloco-learning", "cells": cells, "within_one": one, "within_two": two})
    );
    bounds
}

/// Prints the loss that 4-bit quantization adds relative to f32, if both rows were run.
fn print_pair(
    arguments: &Arguments,
    row: &Row,
    losses: &[f64],
    rows: &[(&Row, Vec<f64>)],
    bounds: &mut Bounds,
) {
    let Some(exact) = row.name.strip_suffix("-e3m0").map(|stem| format!("{stem}-f32")) else { return };
    let Some((exact, beside)) = rows.iter().find(|(row, _)| row.name == exact) else { return };
    let mean = cells::mean(losses.iter().zip(beside).map(|(loss, beside)| loss - beside));
    bounds.near(&format!("{} relative to {}", row.name, exact.name), mean, 0.0, REQUIRED);
    match arguments.choice.json {
        true => {
            say!("{}", json!({"event": "codec", "row": row.name, "beside": exact.name, "mean": mean}))
        }
        false => say!("{:<22} {mean:>+7.3}  relative to {}", row.name, exact.name),
    }
}

fn print_row(as_json: bool, row: &Row, mean: f64, losses: &[f64], distance: Option<f64>) {
    let reference = row.reference_mean();
    if as_json {
        let line = json!({"event": "row", "row": row.name, "mean": mean, "losses": losses,
            "reference": reference, "distance": distance});
        return say!("{line}");
    }
    let shown = |value: Option<f64>, sign: bool| match value {
        Some(value) if sign => format!("{value:+.3}"),
        Some(value) => format!("{value:.3}"),
        None => "-".into(),
    };
    say!(
        "{:<22} {mean:>7.3}  {:<24} {:>9} {:>9}",
        row.name,
        cells::each(losses),
        shown(reference, false),
        shown(distance, true)
    );
}
