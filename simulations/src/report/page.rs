//! Builds `report.html`: a run's summary, plots, peers and scenario.

use driftless_output::{Cell, Page};
use driftless_protocol::basics::quantity::bytes;
use serde_json::Value;

use super::charts::Chart;
use super::series::{Row, metric, rows};
use super::{Run, counted_unit, metric_columns};
use crate::world::LossSource;

/// The figures of a summary: a field, its label and its format. A label's "tokens" stands for what the session counts.
pub(crate) type Figure<'a> = (&'a str, &'a str, fn(f64) -> String);

pub(crate) const LOSS: Figure<'_> = ("validation_loss", "validation loss", |loss| format!("{loss:.3}"));
pub(crate) const TO_TARGET: Figure<'_> = ("seconds_to_target", "time to target", seconds);
pub(crate) const COUNTED: Figure<'_> = ("counted_share", "compute counted", percent);
pub(crate) const FIGURES: [Figure<'_>; 8] = [
    TO_TARGET,
    LOSS,
    ("validation_accuracy", "accuracy", percent),
    COUNTED,
    ("steps_per_contribution", "steps per update", |steps| format!("{steps:.1}")),
    ("tokens", "tokens", |tokens| format!("{tokens:.0}")),
    ("bytes_sent", "sent", |sent| bytes(sent as u64).replace(' ', "\u{a0}")),
    ("seconds", "time", seconds),
];

fn seconds(seconds: f64) -> String {
    format!("{seconds:.0}\u{a0}s")
}

fn percent(share: f64) -> String {
    format!("{:.1}%", 100.0 * share)
}

fn add_summary(page: &mut Page, run: &Run<'_>) {
    let (summary, counted) = (run.summary, counted_unit(&run.world.charter().manifest));
    let text = |field: &str| summary[field].as_str().map(Cell::new);
    let target = summary["target_loss"].as_f64().map(|loss| match summary[TO_TARGET.0] {
        Value::Null => Cell::new(format!("{loss}, which was not reached")),
        _ => Cell::new(loss),
    });
    let figures =
        FIGURES.map(|(field, label, format)| (label, summary[field].as_f64().map(format).map(Cell::new)));
    let identical =
        summary["replicas_identical"].as_bool().map(|all| Cell::new(if all { "yes" } else { "no" }));
    let rows = [("error", text("error")), ("warning", text("warning")), ("target loss", target)]
        .into_iter()
        .chain(figures)
        .chain([
            ("replicas identical", identical),
            ("seed", summary["seed"].as_u64().map(Cell::new)),
            ("sweep", run.is_of_sweep.then(|| Cell::new("all runs").link("../index.html".into()))),
        ]);
    page.table(
        [],
        rows.filter_map(|(label, cell)| {
            Some([Cell::new(label.replace("tokens", counted)).left(), cell?.left()])
        }),
    );
}

pub(super) fn page(run: &Run<'_>, charts: &[Chart]) -> String {
    let mut page = Page::new(run.name);
    add_summary(page.paragraph(run.about).heading("Summary"), run);
    if run.world.loss_source() == LossSource::Assumed {
        page.paragraph(
            "No model was trained: all losses are read from the curve in the scenario's cost model.",
        );
    }
    add_roles(page.heading("Traffic by role"), &run.summary["roles"]);
    page.heading("Plots");
    for chart in charts {
        page.figure(chart.title, chart.svg());
    }
    for name in metric_columns(run.summary["validation"].as_array().into_iter().flatten()) {
        page.figure(format!("{name} against time"), metric(run.summary, &name).svg());
    }
    add_peers(page.heading("Peers"), &rows(run.world, run.regions));
    if !run.scenario.is_empty() {
        page.heading("Scenario").preformatted(run.scenario);
    }
    page.render()
}

fn add_roles(page: &mut Page, roles: &Value) {
    let head = [Cell::new("role").left(), Cell::new("peers"), Cell::new("MB sent"), Cell::new("MB received")];
    let cells = |role: &str| {
        let megabytes =
            |key: &str| Cell::new(format!("{:.2}", roles[role][key].as_f64().unwrap_or(0.0) / 1e6));
        [
            Cell::new(role).left(),
            Cell::new(&roles[role]["peers"]),
            megabytes("bytes_sent"),
            megabytes("bytes_received"),
        ]
    };
    let present = ["voter", "contributor", "follower"]
        .into_iter()
        .filter(|role| roles[*role]["peers"].as_u64() > Some(0));
    page.table(head, present.map(cells));
}

fn add_peers(page: &mut Page, rows: &[Row]) {
    let head = [
        Cell::new("peer"),
        Cell::new("role").left(),
        Cell::new("region").left(),
        Cell::new("seconds per step"),
        Cell::new("steps"),
        Cell::new("updates counted"),
        Cell::new("utilization").left(),
        Cell::new("MB sent").left(),
        Cell::new("MB received"),
        Cell::new("MB of messages"),
        Cell::new("crashes"),
        Cell::new("outcome").left(),
    ];
    let sent = |row: &Row| (row.traffic.messages_sent + row.traffic.blobs_sent) as f64 / 1e6;
    let most_sent = rows.iter().map(sent).fold(1e-9, f64::max);
    let cells = |row: &Row| {
        let received = (row.traffic.messages_received + row.traffic.blobs_received) as f64 / 1e6;
        let messages = (row.traffic.messages_sent + row.traffic.messages_received) as f64 / 1e6;
        [
            Cell::new(row.peer),
            Cell::new(row.role).left(),
            Cell::new(&row.region).left(),
            Cell::new(format!("{:.3}", row.step)),
            Cell::new(row.steps),
            Cell::new(row.counted),
            Cell::new(format!("{:.0}%", 100.0 * row.utilization)).bar(row.utilization),
            Cell::new(format!("{:.2}", sent(row))).bar(sent(row) / most_sent),
            Cell::new(format!("{received:.2}")),
            Cell::new(format!("{messages:.2}")),
            Cell::new(row.crashes),
            Cell::new(row.ending).left(),
        ]
    };
    page.table(head, rows.iter().map(cells));
}
