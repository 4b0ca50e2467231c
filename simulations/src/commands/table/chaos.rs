//! `driftless-sim table chaos`: goodput of sessions whose peers keep failing.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use serde_json::json;

use super::bounds::Bounds;
use crate::commands::{CommandError, threads};
use crate::table::chaos::{Cell, FAILURES, Outcome, PEERS, REQUIRED, Terms};
use crate::timesheet::Timesheet;

/// Arguments of `table chaos`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Numbers of peers; up to 16 of them vote
    #[arg(long, value_delimiter = ',', default_values_t = PEERS)]
    pub peers: Vec<usize>,
    /// Mean minutes between two failures of one peer (MTBF)
    #[arg(long, value_delimiter = ',', default_values_t = FAILURES.map(|span| span.0 / 60_000_000))]
    pub minutes: Vec<u64>,
    /// Random seed for the failures
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Duration of each run in virtual minutes
    #[arg(long = "duration", value_name = "MINUTES", default_value_t = 60)]
    pub lasting: u64,
    /// Use decoupled pacing: a slot closes soon after half of the selected peers have contributed
    #[arg(long)]
    pub decoupled: bool,
    /// Training method
    #[arg(long, default_value_t = MethodName::TernLoCo)]
    pub method: MethodName,
    /// Number of runs in parallel [default: the number of CPU cores]
    #[arg(long)]
    pub threads: Option<usize>,
}

/// Published goodput under heavy failures: resilient DiLoCo with a central synchronizer, and synchronous
/// training.
const PUBLISHED: (f64, f64) = (0.88, 0.27);
/// The lowest goodput in docs/research/benchmarks.md for each mean time between failures, rounded down to a percent.
const LEAST_GOODPUT: [(f64, Span); 3] = [(0.97, FAILURES[0]), REQUIRED, (0.75, FAILURES[2])];

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let wrong = |what: &str| Err(CommandError::Usage(what.into()));
    if !arguments.peers.iter().all(|peers| (1..=2_000).contains(peers)) {
        return wrong("--peers must be 1 to 2000");
    }
    if !arguments.minutes.iter().chain([&arguments.lasting]).all(|minutes| (1..=10_000).contains(minutes)) {
        return wrong("--minutes and --duration must be 1 to 10000");
    }
    let (seed, decoupled) = (arguments.seed, arguments.decoupled);
    let terms = Terms { seed, lasting: Span::seconds(60 * arguments.lasting), decoupled };
    let failures: Vec<Span> = arguments.minutes.iter().map(|minutes| Span::seconds(60 * minutes)).collect();
    let outcomes = run_all(arguments, terms, Cell::all(&arguments.peers, &failures))?;
    Ok(print(arguments, terms, &outcomes))
}

/// Runs the independent simulations on several threads, the largest first.
fn run_all(
    arguments: &Arguments,
    terms: Terms,
    mut cells: Vec<Cell>,
) -> Result<BTreeMap<Cell, (Outcome, Timesheet)>, CommandError> {
    cells.sort_unstable();
    let count = threads(arguments.threads).clamp(1, cells.len().max(1));
    let (left, outcomes) = (Mutex::new(cells), Mutex::new(BTreeMap::new()));
    let work = || {
        loop {
            let cell = left.lock().unwrap_or_else(PoisonError::into_inner).pop();
            let Some(cell) = cell else { return Ok(()) };
            let (outcome, sheet) = cell.measure(terms, arguments.method).map_err(CommandError::Failed)?;
            eprintln!("{}: {} tokens at height {}", name(cell), outcome.tokens, outcome.heights);
            outcomes.lock().unwrap_or_else(PoisonError::into_inner).insert(cell, (outcome, sheet));
        }
    };
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
        running.into_iter().try_for_each(|thread| {
            thread.join().unwrap_or_else(|_| Err(CommandError::Failed("a run panicked".into())))
        })
    })?;
    Ok(outcomes.into_inner().unwrap_or_else(PoisonError::into_inner))
}

fn name(cell: Cell) -> String {
    match cell.failures {
        Some(mean) => format!("{} peers, MTBF {} min", cell.peers, mean.0 / 60_000_000),
        None => format!("{} peers, no failures", cell.peers),
    }
}

/// Prints the rows with failures, then how many of them reach the goal.
fn print(arguments: &Arguments, terms: Terms, outcomes: &BTreeMap<Cell, (Outcome, Timesheet)>) -> Bounds {
    if !arguments.json {
        say!("counted, synchronous: tokens kept, relative to what all peers could compute in the same time");
        say!("relative: counted tokens, relative to a session without failures that runs for the same time");
        say!(
            "{:>6}{:>12}{:>10}{:>9}{:>9}{:>14}{:>10}",
            "peers",
            "MTBF",
            "failures",
            "heights",
            "counted",
            "synchronous",
            "relative"
        );
    }
    let (mut required, mut reached, mut bounds) = (0, 0, Bounds::default());
    for (cell, (outcome, sheet)) in outcomes {
        let Some(mean) = cell.failures else { continue };
        let undisturbed =
            outcomes.get(&Cell { failures: None, ..*cell }).map_or(0, |(whole, _)| whole.tokens);
        let goodput = outcome.tokens as f64 / undisturbed.max(1) as f64;
        let synchronous = cell.synchronous(terms);
        if mean == REQUIRED.1 {
            required += 1;
            reached += u32::from(goodput >= REQUIRED.0);
        }
        if let Some((least, _)) = LEAST_GOODPUT.iter().find(|(_, failures)| *failures == mean) {
            let miss = format_args!("{}: goodput {goodput:.3} is below {least}", name(*cell));
            bounds.require(goodput >= *least, miss);
        }
        let (peers, minutes, heights, failures) =
            (cell.peers, mean.0 / 60_000_000, outcome.heights, outcome.crashes);
        if arguments.json {
            say!(
                "{}",
                json!({"event": "cell", "peers": peers, "minutes": minutes, "failures": failures,
                    "heights": heights, "tokens": outcome.tokens, "undisturbed": undisturbed,
                    "goodput": goodput, "synchronous": synchronous, "trace": outcome.trace.to_string(),
                    "counted_share": sheet.counted_share(), "seconds": sheet})
            );
        } else {
            say!(
                "{peers:>6}{:>12}{failures:>10}{heights:>9}{:>9}{:>14}{:>10}",
                format!("{minutes} min"),
                percent(sheet.counted_share()),
                percent(synchronous),
                percent(goodput)
            );
        }
    }
    if !arguments.json {
        print_timesheets(outcomes);
        let (resilient, synchronous) = (percent(PUBLISHED.0), percent(PUBLISHED.1));
        say!(
            "published goodput under heavy failures: resilient DiLoCo with a central synchronizer \
             {resilient}, synchronous training {synchronous}; Driftless has no central synchronizer"
        );
    }
    say!("{}", json!({"table": "chaos", "cells": required, "reached": reached, "goal": REQUIRED.0}));
    bounds
}

fn print_timesheets(outcomes: &BTreeMap<Cell, (Outcome, Timesheet)>) {
    let names = Timesheet::default().columns().map(|(name, _)| format!("{name:>12}"));
    say!("{:<32}{}", "share of all peers' time", names.concat());
    for (cell, (_, sheet)) in outcomes {
        let all: f64 = sheet.columns().iter().map(|(_, seconds)| seconds).sum();
        let shares = sheet.columns().map(|(_, seconds)| format!("{:>12}", percent(seconds / all)));
        say!("{:<32}{}", name(*cell), shares.concat());
    }
}

fn percent(share: f64) -> String {
    format!("{:.1}%", 100.0 * share)
}
