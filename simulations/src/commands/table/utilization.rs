//! `driftless-sim table streaming-diloco-4`: the bandwidth needed for a given compute utilization.

use serde_json::json;

use super::bounds::Bounds;
use crate::commands::CommandError;
use crate::table::utilization::{Bits, Cell, ROWS, Row, TARGETS};

/// Arguments of `table streaming-diloco-4`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Bits per parameter in full precision
    #[arg(long, default_value_t = 16.0)]
    pub bits: f64,
    /// Bits per parameter in the quantized row of each model size
    #[arg(long, default_value_t = 4.0)]
    pub few_bits: f64,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let bits = Bits { full: arguments.bits, few: arguments.few_bits };
    if ![bits.full, bits.few].iter().all(|bits| (0.01..=64.0).contains(bits)) {
        return Err(CommandError::Usage("--bits and --few-bits must be 0.01 to 64".into()));
    }
    if !arguments.json {
        let targets = TARGETS.map(|target| format!("{:>19}", format!("{:.0}%", 100.0 * target)));
        say!(
            "Gbit/s needed for each compute utilization: the paper's, ours, and the grid steps between them"
        );
        say!("{:<6}{:<18}{}", "size", "method", targets.concat());
    }
    let (mut all, mut bounds) = (Vec::new(), Bounds::default());
    for row in &ROWS {
        let cells = row.cells(bits);
        print(arguments.json, row, &cells);
        for (target, cell) in TARGETS.iter().zip(&cells) {
            let name = format!("{} {} at {:.0}%", row.size.name, row.exchange.name(), 100.0 * target);
            let (ours, paper) = (cell.ours.unwrap_or(f64::INFINITY), cell.paper);
            bounds.require(
                is_within(cell, 2),
                format_args!("{name}: {ours:.1} Gbit/s against the paper's {paper}"),
            );
        }
        all.extend(cells);
    }
    let [one, two] = [1, 2].map(|steps| all.iter().filter(|cell| is_within(cell, steps)).count());
    say!(
        "{}",
        json!({"table": "streaming-diloco-4", "cells": all.len(), "within_one": one, "within_two": two})
    );
    Ok(bounds)
}

/// Whether a cell is within this many grid steps of the paper's value.
fn is_within(cell: &Cell, steps: u64) -> bool {
    cell.distance.is_some_and(|distance| distance.unsigned_abs() <= steps)
}

fn print(as_json: bool, row: &Row, cells: &[Cell]) {
    let (size, method) = (row.size.name, row.exchange.name());
    if !as_json {
        let cell = |cell: &Cell| match (cell.ours, cell.distance) {
            (Some(ours), Some(distance)) => format!("{:>7.1}{ours:>7.1} {distance:>+4}", cell.paper),
            _ => format!("{:>7.1}{:>7} {:>4}", cell.paper, "-", "-"),
        };
        return say!("{size:<6}{method:<18}{}", cells.iter().map(cell).collect::<String>());
    }
    for (target, cell) in TARGETS.iter().zip(cells) {
        say!(
            "{}",
            json!({"event": "cell", "size": size, "method": method, "utilization": target,
                "paper": cell.paper, "ours": cell.ours, "distance": cell.distance})
        );
    }
}
