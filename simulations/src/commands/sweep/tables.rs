//! The tables of a sweep: one row per run, and one row per validation.

use std::collections::BTreeSet;

use serde_json::Value;

use super::grid::Axis;
use super::runs::Finished;
use super::settings::{Settings, flatten};
use crate::report::{column, csv_cell, metric_columns};

/// The fields of a summary that come first in every table of runs.
const COLUMNS: [&str; 7] =
    ["heights", "tokens", "seconds", "validation_loss", "bytes_sent", "replicas_identical", "error"];
/// The fields of a validation.
const CURVE: [&str; 6] = ["seconds", "height", "tokens", "bytes_sent", "loss", "accuracy"];

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

/// The columns that identify a run, followed by `results`. An axis that has a result's name gets a prefix.
fn header(axes: &[Axis], results: &[&str]) -> Vec<String> {
    let name = |axis: &Axis| match results.contains(&axis.field.as_str()) {
        true => format!("scenario.{}", axis.field),
        false => axis.field.clone(),
    };
    ["run".to_owned()]
        .into_iter()
        .chain(axes.iter().map(name))
        .chain(results.iter().map(|&name| name.into()))
        .collect()
}

fn row(run: &Finished, results: impl IntoIterator<Item = String>) -> Vec<String> {
    [run.point.name.clone()].into_iter().chain(run.point.values.clone()).chain(results).collect()
}

fn csv(header: Vec<String>, rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |row: Vec<String>| row.iter().map(|cell| csv_cell(cell)).collect::<Vec<_>>().join(",") + "\n";
    std::iter::once(header).chain(rows).map(line).collect()
}

/// Prints the main results of every run.
pub(super) fn print(axes: &[Axis], runs: &[Finished], as_json: bool) {
    if !as_json {
        say!("{}", header(axes, &COLUMNS).join("\t"));
    }
    for run in runs {
        if as_json {
            let mut line = run.summary.clone();
            line["event"] = "run".into();
            line["values"] =
                axes.iter().map(|axis| axis.field.clone()).zip(run.point.values.clone()).collect();
            say!("{line}");
        } else {
            say!("{}", row(run, COLUMNS.map(|column| text(&run.summary[column]))).join("\t"));
        }
    }
}

/// `sweep.csv`: the varied fields, the results and then the settings of each run.
pub(super) fn runs_csv(axes: &[Axis], runs: &[Finished]) -> String {
    let results = |run: &Finished| {
        let mut results = Settings::new();
        let fields = run.summary.as_object().into_iter().flatten();
        for (key, value) in fields.filter(|(key, _)| !["event", "validation"].contains(&key.as_str())) {
            flatten(key, value.clone(), &mut results);
        }
        results
    };
    let results: Vec<Settings> = runs.iter().map(results).collect();
    let mut header = header(axes, &COLUMNS);
    let first_result = 1 + axes.len();
    let of_results: BTreeSet<&String> = results.iter().flat_map(Settings::keys).collect();
    let of_settings: BTreeSet<&String> = runs.iter().flat_map(|run| run.point.settings.keys()).collect();
    for column in of_results.into_iter().chain(of_settings) {
        let is_axis = axes.iter().any(|axis| column.strip_prefix("scenario.") == Some(axis.field.as_str()));
        if !is_axis && !header.contains(column) {
            header.push(column.clone());
        }
    }
    let rows = runs.iter().zip(&results).map(|(run, results)| {
        let cell =
            |column| results.get(column).or(run.point.settings.get(column)).map(text).unwrap_or_default();
        row(run, header[first_result..].iter().map(cell))
    });
    csv(header.clone(), rows)
}

/// `curves.csv`: every validation of every run.
pub(super) fn curves_csv(axes: &[Axis], runs: &[Finished]) -> String {
    let metrics = metric_columns(runs.iter().flat_map(Finished::curve));
    let names: Vec<&str> =
        CURVE.into_iter().chain(["loss_source"]).chain(metrics.iter().map(String::as_str)).collect();
    let points = runs.iter().flat_map(|run| run.curve().iter().map(move |point| (run, point)));
    let rows = points.map(|(run, point)| {
        let cell =
            |name: &&str| text(column(if *name == "loss_source" { &run.summary } else { point }, name));
        row(run, names.iter().map(cell))
    });
    csv(header(axes, &names), rows)
}
