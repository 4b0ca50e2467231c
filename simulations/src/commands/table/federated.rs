//! `driftless-sim table federated`: FedCompass beside other federated schedules.

use std::collections::BTreeMap;

use serde_json::json;

use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::federated::race::{Course, Schedulers};
use crate::table::Progress;
use crate::table::federated::{COMPARED_AT, OTHERS, ROWS, Row};

/// What to run.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
}

type Cell = (&'static Row, Schedulers, u64);

/// Runs the table and prints it.
///
/// # Errors
/// An unknown row, or a run that failed.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    arguments.choice.check()?;
    let chosen = cells::rows(&ROWS, |row| row.name, &arguments.choice.rows)?;
    let schedulers = || std::iter::once(Schedulers::FedCompass).chain(OTHERS.map(|(_, scheduler)| scheduler));
    let mut all: Vec<Cell> = Vec::new();
    for row in &chosen {
        let seeds = &arguments.choice.seeds;
        all.extend(schedulers().flat_map(|scheduler| seeds.iter().map(move |seed| (*row, scheduler, *seed))));
    }
    let progress = Progress::of(all.len() as u64, "runs");
    let run = |(row, scheduler, seed): Cell| {
        let found = row.run(scheduler, seed).map_err(|error| format!("{}, seed {seed}: {error}", row.name));
        progress.add(1);
        found
    };
    let mut courses: BTreeMap<(&str, Schedulers, u64), Course> = BTreeMap::new();
    cells::run_all(&all, arguments.choice.threads, &progress, run, |(row, scheduler, seed), course| {
        courses.insert((row.name, scheduler, seed), course);
    })?;
    print(arguments, &chosen, &courses);
    Ok(())
}

/// What came of a schedule with clients of one kind.
struct Found {
    name: &'static str,
    /// Seconds to the accuracy that is to be reached, by seed.
    seconds: Vec<f64>,
    /// Times FedCompass's, with the reference's figure and whether it is as required.
    ratio: (f64, Option<f64>, Option<bool>),
    /// After [`COMPARED_AT`] seconds, likewise.
    accuracy: (f64, Option<f64>, Option<bool>),
}

impl Found {
    /// Of the schedule at this place: 0 is FedCompass, then the others.
    fn of(at: usize, row: &Row, courses: &[[&Course; 4]]) -> Found {
        let count = courses.len() as f64;
        let other = at.checked_sub(1);
        let reaches = |place: usize| courses.iter().map(move |course| course[place].reaches(row.goal()));
        let logs = reaches(at).zip(reaches(0)).map(|(other, ours)| (other / ours).ln());
        let ratio = (logs.sum::<f64>() / count).exp();
        let accuracy = courses.iter().map(|course| course[at].at(COMPARED_AT)).sum::<f64>() / count;
        let known = row.accuracies.get(at).copied();
        Found {
            name: other.map_or("fedcompass", |other| OTHERS[other].0),
            seconds: reaches(at).collect(),
            ratio: (
                ratio,
                other.map(|other| row.ratios[other]),
                other.and_then(|other| row.holds(other, ratio)),
            ),
            accuracy: (accuracy, known, known.map(|_| row.is_accurate(at, accuracy))),
        }
    }

    fn verdicts(&self) -> impl Iterator<Item = bool> {
        [self.ratio.2, self.accuracy.2].into_iter().flatten()
    }

    fn tell(&self, row: &Row, as_json: bool) {
        let Found { name, seconds, ratio, accuracy } = self;
        if as_json {
            let line = json!({"event": "cell", "check": "F9", "row": row.name, "schedule": name,
                "seconds": seconds, "ratio": ratio.0, "expected_ratio": ratio.1, "ratio_holds": ratio.2,
                "accuracy": accuracy.0, "expected_accuracy": accuracy.1, "accuracy_holds": accuracy.2});
            return say!("{line}");
        }
        let known = |number: Option<f64>, digits: usize| {
            number.map_or_else(String::new, |number| format!("{number:.digits$}"))
        };
        let verdict = if self.verdicts().all(|holds| holds) { "" } else { "  DOES NOT HOLD" };
        say!(
            "{:<14}{name:<12}{:>6.2}{:>11}{:>10.3}{:>11}{verdict}",
            row.name,
            ratio.0,
            known(ratio.1, 2),
            accuracy.0,
            known(accuracy.1, 3)
        );
    }
}

fn print(arguments: &Arguments, chosen: &[&Row], courses: &BTreeMap<(&str, Schedulers, u64), Course>) {
    if !arguments.choice.json {
        say!("clients       schedule     time  reference  accuracy  reference");
    }
    let (mut cells, mut reached) = (0, 0);
    for row in chosen {
        let schedulers = OTHERS.map(|(_, scheduler)| scheduler);
        let [avg, asynchronous, buffered] = schedulers;
        let all = [Schedulers::FedCompass, avg, asynchronous, buffered];
        let seeds = arguments.choice.seeds.iter();
        let of_row: Vec<[&Course; 4]> =
            seeds.map(|seed| all.map(|scheduler| &courses[&(row.name, scheduler, *seed)])).collect();
        for at in 0..all.len() {
            let found = Found::of(at, row, &of_row);
            cells += found.verdicts().count();
            reached += found.verdicts().filter(|holds| *holds).count();
            found.tell(row, arguments.choice.json);
        }
    }
    say!("{}", json!({"table": "federated", "cells": cells, "reached": reached}));
}
