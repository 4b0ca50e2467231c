//! `driftless-sim table federated`: compares FedCompass with other federated schedulers.

use std::ops::RangeInclusive;

use serde_json::json;

use super::bounds::Bounds;
use super::cells::{self, Choice};
use crate::commands::CommandError;
use crate::federated::race::{Course, Schedulers};
use crate::table::Progress;
use crate::table::federated::{COMPARED_AT, OTHERS, ROWS, Row};

/// The results with seeds 1 to 10, in the order of [`Row::ratios`] and [`Row::accuracies`]. They are the bounds,
/// because the reference has other seeds, on which some results depend more than on the scheduler.
const PUBLISHED: [(&str, [f64; 3], [f64; 2]); 8] = [
    ("class-equal", [0.92, 1.78, 1.25], [0.919, 0.924]),
    ("class-normal", [1.54, 2.96, 1.99], [0.933, 0.908]),
    ("class-slow", [1.77, 2.01, 1.25], [0.879, 0.838]),
    ("class-exp", [2.01, 3.99, 2.64], [0.895, 0.855]),
    ("dir-equal", [0.84, 1.41, 1.08], [0.968, 0.972]),
    ("dir-normal", [1.22, 1.80, 1.31], [0.969, 0.968]),
    ("dir-slow", [1.39, 1.54, 1.27], [0.956, 0.952]),
    ("dir-exp", [2.78, 2.66, 1.75], [0.962, 0.957]),
];
const PUBLISHED_SEEDS: RangeInclusive<u64> = 1..=10;
/// The allowed relative difference from a published time ratio, and the allowed difference from an accuracy.
const RATIO_TOLERANCE: f64 = 0.15;
const ACCURACY_TOLERANCE: f64 = 0.015;

/// Arguments of `table federated`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Seeds, rows, threads.
    #[command(flatten)]
    pub choice: Choice,
}

pub(super) fn compare(arguments: &Arguments) -> Result<Bounds, CommandError> {
    let choice = &arguments.choice;
    let rows = cells::rows(&ROWS, |row| row.name, &choice.rows)?;
    let [avg, asynchronous, buffered] = OTHERS.map(|(_, scheduler)| scheduler);
    let schedulers = [Schedulers::FedCompass, avg, asynchronous, buffered];
    let progress = Progress::of((rows.len() * choice.seeds.len()) as u64, "races");
    let courses = cells::run_all(&rows, choice, &progress, |row, seed| {
        let race: Result<Vec<Course>, _> =
            schedulers.iter().map(|scheduler| row.run(*scheduler, seed)).collect();
        race.inspect(|_| progress.add(1)).map_err(|error| format!("{}: {error}", row.name))
    })?;
    if !choice.json {
        say!("clients       schedule     time  reference  accuracy  reference");
    }
    let (mut cells, mut reached, mut bounds) = (0, 0, Bounds::default());
    for (row, courses) in courses {
        for at in 0..schedulers.len() {
            let found = Found::of(at, row, &courses);
            if choice.seeds.iter().copied().eq(PUBLISHED_SEEDS) {
                found.compare(at, row, &mut bounds);
            }
            cells += found.verdicts().count();
            reached += found.verdicts().filter(|holds| *holds).count();
            found.print(row, choice.json);
        }
    }
    say!("{}", json!({"table": "federated", "cells": cells, "reached": reached}));
    Ok(bounds)
}

/// The result of one scheduler with one kind of clients.
struct Found {
    name: &'static str,
    /// Seconds until the target accuracy, for each seed.
    seconds: Vec<f64>,
    /// The time relative to FedCompass's, the reference value, and whether it is within its bound.
    ratio: (f64, Option<f64>, Option<bool>),
    /// The accuracy after [`COMPARED_AT`] seconds, the reference value, and whether it is within its
    /// bound.
    accuracy: (f64, Option<f64>, Option<bool>),
}

impl Found {
    /// The result of the scheduler with index `at`. FedCompass has index 0.
    fn of(at: usize, row: &Row, courses: &[Vec<Course>]) -> Found {
        let other = at.checked_sub(1);
        let reaches = |place: usize| courses.iter().map(move |course| course[place].reaches(row.goal()));
        let logs = reaches(at).zip(reaches(0)).map(|(other, ours)| (other / ours).ln());
        let ratio = cells::mean(logs).exp();
        let accuracy = cells::mean(courses.iter().map(|course| course[at].at(COMPARED_AT)));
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

    /// Compares the result of the scheduler with index `at` with the published one.
    fn compare(&self, at: usize, row: &Row, bounds: &mut Bounds) {
        let Some((_, ratios, accuracies)) = PUBLISHED.iter().find(|(name, ..)| *name == row.name) else {
            return;
        };
        let name = |what| format!("{}, {what} of {}", row.name, self.name);
        if let Some(ratio) = at.checked_sub(1).map(|other| ratios[other]) {
            bounds.near(&name("relative time"), self.ratio.0, ratio, RATIO_TOLERANCE * ratio);
        }
        if let Some(accuracy) = accuracies.get(at) {
            bounds.near(&name("accuracy"), self.accuracy.0, *accuracy, ACCURACY_TOLERANCE);
        }
    }

    fn print(&self, row: &Row, as_json: bool) {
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
        let verdict = if self.verdicts().all(|holds| holds) { "" } else { "  OUT OF TOLERANCE" };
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
