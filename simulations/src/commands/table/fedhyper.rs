//! `driftless-sim table fedhyper`: learning rates that follow the hypergradient.

use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::fedhyper::{ROWS, holds};

/// Arguments of `table fedhyper`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
}

/// An accuracy below this is that of a run that diverged. Chance is 0.1.
const DIVERGED: f64 = 0.2;

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let choice = &arguments.choice;
    let rows = cells::rows(&ROWS, |row| row.name, &choice.rows)?;
    let all: Vec<_> = rows.iter().flat_map(|row| row.reference.iter().map(|cell| (*row, *cell))).collect();
    let progress = Progress::of((all.len() * choice.seeds.len()) as u64, "runs");
    let accuracies = cells::run_all(&all, choice, &progress, |(row, (rate, _)), seed| {
        row.run(rate, seed).inspect(|_| progress.add(1)).map_err(|error| format!("{}: {error}", row.name))
    })?;
    if !choice.json {
        say!("rule              lr  accuracy  reference");
    }
    let mut bounds = Bounds::default();
    for ((row, (rate, expected)), found) in accuracies {
        let mean = cells::mean(found.iter().copied());
        // A run diverges or it does not, so where the reference is at chance, most seeds must be there too.
        let agreeing = found.iter().filter(|accuracy| holds(expected, **accuracy)).count();
        let holds = if expected < DIVERGED { 2 * agreeing > found.len() } else { holds(expected, mean) };
        bounds
            .require(holds, format_args!("{} at {rate}: accuracy {mean:.3}, expected {expected}", row.name));
        if choice.json {
            let line = json!({"event": "cell", "check": "H2", "row": row.name, "rate": rate,
                "accuracy": mean, "accuracies": found, "expected": expected, "holds": holds});
            say!("{line}");
        } else {
            let verdict = if holds { "" } else { "  OUT OF TOLERANCE" };
            say!("{:<14}{rate:>6}{mean:>10.3}{expected:>11.3}{verdict}", row.name);
        }
    }
    say!("{}", json!({"table": "fedhyper", "cells": all.len(), "reached": bounds.met()}));
    Ok(bounds)
}
