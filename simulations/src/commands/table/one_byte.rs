//! `driftless-sim table one-byte`: one-byte zeroth-order gradients on handwritten digits.

use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::one_byte::ROWS;

/// Arguments of `table one-byte`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
    /// Try every learning rate of a row, not only the best known
    #[arg(long)]
    pub grid: bool,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let choice = &arguments.choice;
    let rows = cells::rows(&ROWS, |row| row.name, &choice.rows)?;
    let rates = if arguments.grid { usize::MAX } else { 1 };
    let all: Vec<_> =
        rows.iter().flat_map(|row| row.rates.iter().take(rates).map(|rate| (*row, *rate))).collect();
    let progress =
        Progress::new(all.iter().map(|(row, _)| row.steps() * 64 * choice.seeds.len() as u64).sum());
    let outcomes = cells::run_all(&all, choice, &progress, |(row, rate), seed| {
        row.run(rate, seed, &progress).map_err(|error| format!("{}: {error}", row.name))
    })?;
    if !choice.json {
        say!("row              lr  accuracy    loss   reference");
    }
    let mut bounds = Bounds::default();
    for row in rows {
        let mut best: f64 = 0.0;
        for ((_, rate), found) in outcomes.iter().filter(|((of, _), _)| of.name == row.name) {
            let accuracy = cells::mean(found.iter().map(|outcome| outcome.accuracy.unwrap_or_default()));
            let loss = cells::mean(found.iter().map(|outcome| outcome.loss));
            best = best.max(accuracy);
            if choice.json {
                let each: Vec<_> = found.iter().map(|outcome| (outcome.loss, outcome.accuracy)).collect();
                let line = json!({"event": "cell", "check": "B2", "row": row.name, "rate": rate,
                    "accuracy": accuracy, "loss": loss, "runs": each, "reference": row.reference});
                say!("{line}");
            } else {
                let reference = row.reference;
                say!("{:<12}{rate:>7}{accuracy:>10.3}{loss:>8.3}   {reference}", row.name);
            }
        }
        if let Some(least) = row.least {
            bounds.require(best >= least, format_args!("{}: accuracy {best:.3} is below {least}", row.name));
        }
    }
    say!("{}", json!({"table": "one-byte", "cells": bounds.compared(), "reached": bounds.met()}));
    Ok(bounds)
}
