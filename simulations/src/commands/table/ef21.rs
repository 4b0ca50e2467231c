//! `driftless-sim table ef21`: compares the step sizes of EF21 and EF21-W.

use serde_json::json;

use super::bounds::Bounds;
use super::cells;
use crate::commands::CommandError;
use crate::table::ef21::{CASES, holds};

/// Arguments of `table ef21`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Names of the rows to run [default: all]
    #[arg(long, value_delimiter = ',')]
    pub rows: Vec<String>,
    /// Random seed for partial participation
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let cases = cells::rows(&CASES, |case| case.name, &arguments.rows)?;
    if !arguments.json {
        say!("peers     step ratio  expected    EF21  expected  EF21-W  expected");
    }
    let mut bounds = Bounds::default();
    for case in cases {
        let found = case.run(true, arguments.seed).map_err(CommandError::Failed)?;
        let ((ratio, allowed), (plain, weighted)) = (case.ratio, case.rounds);
        let near = (found.ratio / ratio - 1.0).abs() <= allowed;
        let verdicts = [near, holds(found.plain, plain), holds(found.weighted, weighted)];
        for (holds, what) in
            verdicts.into_iter().zip(["step size ratio", "rounds of EF21", "rounds of EF21-W"])
        {
            bounds.require(holds, format_args!("{}: {what} out of tolerance", case.name));
        }
        if arguments.json {
            let line = json!({"event": "case", "row": case.name, "ratio": found.ratio, "expected_ratio": ratio,
                "rounds": [found.plain, found.weighted], "expected": [plain, weighted], "holds": verdicts});
            say!("{line}");
        } else {
            let rounds = |found: Option<u32>| found.map_or("none".to_owned(), |rounds| rounds.to_string());
            let verdict = if verdicts.contains(&false) { "  OUT OF TOLERANCE" } else { "" };
            say!(
                "{:<10}{:>10.3}{ratio:>10.3}{:>8}{plain:>10}{:>8}{weighted:>10}{verdict}",
                case.name,
                found.ratio,
                rounds(found.plain),
                rounds(found.weighted)
            );
        }
    }
    say!("{}", json!({"table": "ef21", "cells": bounds.compared(), "reached": bounds.met()}));
    Ok(bounds)
}
