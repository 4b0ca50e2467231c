//! `driftless-sim table fedhyper`: learning rates that follow the hypergradient.

use std::collections::BTreeMap;

use serde_json::json;

use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::fedhyper::{ROWS, Row, holds};

/// What to run.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
}

/// A row, the place of its rate, a seed.
type Cell = (&'static Row, usize, u64);

/// Runs the table and prints it.
///
/// # Errors
/// An unknown row, or a run that failed.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    arguments.choice.check()?;
    let chosen = cells::rows(&ROWS, |row| row.name, &arguments.choice.rows)?;
    let mut all: Vec<Cell> = Vec::new();
    for row in &chosen {
        let seeds = &arguments.choice.seeds;
        all.extend((0..row.reference.len()).flat_map(|at| seeds.iter().map(move |seed| (*row, at, *seed))));
    }
    let progress = Progress::of(all.len() as u64, "runs");
    let run = |(row, at, seed): Cell| {
        let found = row.run(row.reference[at].0, seed);
        progress.add(1);
        found.map_err(|error| format!("{}, seed {seed}: {error}", row.name))
    };
    let mut accuracies: BTreeMap<(&str, usize), Vec<f64>> = BTreeMap::new();
    cells::run_all(&all, arguments.choice.threads, &progress, run, |(row, at, _), accuracy| {
        accuracies.entry((row.name, at)).or_default().push(accuracy);
    })?;
    if !arguments.choice.json {
        say!("rule            rate  accuracy  reference");
    }
    let (mut cells, mut reached) = (0, 0);
    for row in &chosen {
        for (at, (rate, expected)) in row.reference.iter().enumerate() {
            let found = &accuracies[&(row.name, at)];
            let mean = found.iter().sum::<f64>() / found.len() as f64;
            let holds = holds(*expected, mean);
            (cells, reached) = (cells + 1, reached + u32::from(holds));
            if arguments.choice.json {
                let line = json!({"event": "cell", "check": "H2", "row": row.name, "rate": rate,
                    "accuracy": mean, "accuracies": found, "expected": expected, "holds": holds});
                say!("{line}");
            } else {
                let verdict = if holds { "" } else { "  DOES NOT HOLD" };
                say!("{:<14}{rate:>6}{mean:>10.3}{expected:>11.3}{verdict}", row.name);
            }
        }
    }
    say!("{}", json!({"table": "fedhyper", "cells": cells, "reached": reached}));
    Ok(())
}
