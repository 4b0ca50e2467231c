//! `driftless-sim table digits`: CO2 and error feedback on handwritten digits.

use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::digits::{Expected, PERIODS, ROWS, Row, rows};

/// Arguments of `table digits`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
    /// Inner steps between two exchanges: 6, 12, 24, 48
    #[arg(long, value_delimiter = ',', default_values_t = PERIODS)]
    pub periods: Vec<u32>,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let Arguments { choice, periods } = arguments;
    let mut all = Vec::new();
    for row in cells::rows(&ROWS, |row| row.name, &choice.rows)? {
        all.extend(
            row.reference.iter().filter(|(period, _)| periods.contains(period)).map(|cell| (row, *cell)),
        );
    }
    let progress = Progress::new(rows() * (all.len() * choice.seeds.len()) as u64);
    let accuracies = cells::run_all(&all, choice, &progress, |(row, (period, _)), seed| {
        let failed = |error| format!("{} every {period} steps: {error}", row.name);
        Ok(row.run(period, seed, &progress).map_err(failed)?.accuracy.unwrap_or_default())
    })?;
    if !choice.json {
        say!("row                  steps  accuracy    expected  seeds");
    }
    let mut bounds = Bounds::default();
    for ((row, (period, expected)), found) in accuracies {
        let mean = cells::mean(found.iter().copied());
        let name = format!("{} every {period} steps", row.name);
        bounds
            .require(expected.holds(mean), format_args!("{name}: accuracy {mean:.3}, expected {expected:?}"));
        print_cell(choice.json, row, period, expected, mean, &found);
    }
    say!("{}", json!({"table": "digits", "cells": all.len(), "reached": bounds.met()}));
    Ok(bounds)
}

fn print_cell(as_json: bool, row: &Row, period: u32, expected: Expected, mean: f64, found: &[f64]) {
    let holds = expected.holds(mean);
    let wanted = match expected {
        Expected::Near(reference) => format!("{reference:.3}"),
        Expected::Below(bound) => format!("< {bound:.2}"),
    };
    if as_json {
        let line = json!({"event": "cell", "check": row.check, "row": row.name, "period": period,
            "accuracy": mean, "accuracies": found, "expected": wanted, "holds": holds});
        return say!("{line}");
    }
    let verdict = if holds { "" } else { "  OUT OF TOLERANCE" };
    say!("{:<20}{period:>6}{mean:>10.3}{wanted:>12}  {}{verdict}", row.name, cells::each(found));
}
