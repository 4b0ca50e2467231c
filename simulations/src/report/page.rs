//! Builds `report.html`: a run's summary, plots, peers and scenario.

use driftless_output::{Cell, Page};
use serde_json::Value;

use super::charts::Chart;
use super::series::{Row, metric, rows};
use super::{Run, metric_columns};
use crate::world::LossSource;

pub(super) fn page(run: &Run<'_>, charts: &[Chart]) -> String {
    let mut page = Page::new(run.name);
    let fields = run.summary.as_object().into_iter().flatten();
    let fields = fields.filter(|(key, value)| *key != "event" && !value.is_array() && !value.is_object());
    let summary = fields.filter(|(_, value)| !value.is_null()).map(|(key, value)| {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        [Cell::new(key).left(), Cell::new(value).left()]
    });
    page.paragraph(run.about).heading("Summary").table([], summary);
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
