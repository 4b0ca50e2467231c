//! The report of a sweep: its figures as files, and a page with the figures, the results and links to the runs.

use std::collections::BTreeMap;

use driftless_output::{Cell, Page};
use driftless_protocol::basics::time::Time;

use super::figure::{Frame, Plot};
use super::grid::Axis;
use super::groups::{Group, Panel, Spread, panels};
use super::marks::Mark;
use super::result;
use super::runs::Finished;
use crate::report::{column, metric_columns};

/// Each figure's file, its heading, and the fields of a validation on its x and y axes.
const FIGURES: [(&str, &str, &str, &str); 5] = [
    ("loss-time.svg", "Loss against time", "seconds", "loss"),
    ("accuracy-time.svg", "Accuracy against time", "seconds", "accuracy"),
    ("loss-tokens.svg", "Loss against tokens", "tokens", "loss"),
    ("loss-bytes.svg", "Loss against traffic", "bytes_sent", "loss"),
    ("tokens-time.svg", "Counted tokens against time", "seconds", "tokens"),
];
/// The columns of the table of results: a field of the summary, its heading, its unit and its decimals.
const RESULTS: [(&str, &str, f64, usize); 8] = [
    ("validation_loss", "validation loss", 1.0, 3),
    ("validation_accuracy", "accuracy (%)", 0.01, 1),
    ("seconds_to_target", "time to target (s)", 1.0, 0),
    ("counted_share", "compute counted (%)", 0.01, 1),
    ("steps_per_contribution", "steps per update", 1.0, 1),
    ("tokens", "tokens", 1.0, 0),
    ("bytes_sent", "sent (MB)", 1e6, 1),
    ("seconds", "time (s)", 1.0, 0),
];
/// The most faults that a panel marks with dashes, and that the page lists.
const MAX_DASHES: usize = 300;
const MAX_LISTED: usize = 12;

/// The files of a report.
pub(super) struct Report {
    pub html: String,
    /// Every figure by its file's name; `None` if the sweep has no data for it.
    pub figures: Vec<(String, Option<String>)>,
}

/// Builds the report of one or more runs.
pub(super) fn report(axes: &[Axis], runs: &[Finished]) -> Result<Report, String> {
    let panels = panels(axes, runs, None);
    let first = &runs[0].point;
    let unit = first.settings["loss_unit"].as_str().unwrap_or_default();
    // A cost model's curve is an input of the simulation, and losses in different units cannot share an axis.
    let is_assumed = runs.iter().any(|run| run.summary["loss_source"] == "assumed");
    let has_losses = !is_assumed && runs.iter().all(|run| run.point.settings["loss_unit"] == unit);
    let mut page = Page::new(&first.scenario.name);
    page.paragraph(&first.scenario.about).paragraph(format!(
        "{} runs of driftless-sim {}. Curves and results are means over seeds; bands and ± are one standard deviation. \
         Failed runs are left out. Time is simulated time.",
        runs.len(),
        env!("CARGO_PKG_VERSION")
    ));
    if is_assumed {
        page.paragraph(
            "No loss is shown, because a cost model's loss is an assumption and not a measurement.",
        );
    } else if !has_losses {
        page.paragraph("No loss is shown, because the runs measure it in different units. See sweep.csv.");
    }
    add_faults(&mut page, runs);
    let counted = if runs.iter().all(|run| run.point.unit == "samples") { "samples" } else { "tokens" };
    let results = axes.iter().enumerate().map(|(at, axis)| {
        let plotted =
            result::plot(axes, runs, at, format!("final {}", unit_of("loss", 1.0, (unit, counted)).1));
        (result::file(axis), format!("Final loss against {}", axis.field), plotted.filter(|_| has_losses))
    });
    let curves = FIGURES.map(|(file, heading, x, y)| {
        let plotted = plot(&panels, x, y, (unit, counted)).filter(|_| y != "loss" || has_losses);
        (file.to_owned(), heading.replace("tokens", counted), plotted)
    });
    let mut figures = Vec::new();
    for (file, heading, plotted) in results.chain(curves) {
        let Some((frame, plots)) = plotted else {
            figures.push((file, None));
            continue;
        };
        let svg = |plots: &[Plot]| frame.svg(plots).map_err(|error| format!("cannot draw {file}: {error}"));
        page.heading(format!("{heading} ({file})"));
        // Separate panels wrap on a narrow screen, where the whole figure would be too small to read.
        for plot in plots.chunks(1) {
            page.figure("", svg(plot)?);
        }
        let whole = svg(&plots)?;
        figures.push((file, Some(whole)));
    }
    let mut metrics = metric_columns(runs.iter().flat_map(Finished::curve));
    metrics.retain(|name| !["metrics.loss", "metrics.accuracy"].contains(&name.as_str()));
    for name in &metrics {
        let Some((frame, plots)) = plot(&panels, "seconds", name, (unit, counted)) else { continue };
        page.heading(format!("{name} against time"));
        for plot in plots.chunks(1) {
            page.figure("", frame.svg(plot).map_err(|error| format!("cannot draw {name}: {error}"))?);
        }
    }
    add_results(page.heading("Results"), &panels, has_losses, &metrics, counted);
    add_runs(page.heading("Runs"), axes, runs);
    page.heading("Scenario of the first run").preformatted(&first.text);
    Ok(Report { html: page.render(), figures })
}

/// The size and the label of the unit in which a field is plotted, given its largest value, the loss's unit and what is counted.
fn unit_of(field: &str, largest: f64, (loss_unit, counted): (&str, &str)) -> (f64, String) {
    let counted = format!("counted {counted}");
    let (name, units): (&str, &[(f64, &str)]) = match field {
        "seconds" => ("time", &[(1.0, "s"), (60.0, "min"), (3600.0, "h")]),
        "tokens" => (&counted, &[(1e3, "thousands"), (1e6, "millions"), (1e9, "billions")]),
        "bytes_sent" => ("sent by all peers", &[(1e3, "kB"), (1e6, "MB"), (1e9, "GB"), (1e12, "TB")]),
        "accuracy" => ("validation accuracy", &[(0.01, "%")]),
        "loss" => ("validation loss", &[(1.0, loss_unit)]),
        _ => return (1.0, field.into()),
    };
    let (size, unit) = units.iter().rfind(|(size, _)| largest >= 3.0 * size).unwrap_or(&units[0]);
    (*size, format!("{name} ({unit})"))
}

/// The panels of one figure, or `None` if no run has these fields.
fn plot(panels: &[Panel<'_>], x: &str, y: &str, units: (&str, &str)) -> Option<(Frame, Vec<Plot>)> {
    let curve = |group: &Group<'_>| {
        let mut curve = group.curve(x, y);
        // The untrained model would take up most of the axis.
        if y != "tokens" && curve.len() > 2 && group.runs[0].curve()[0]["tokens"] == 0 {
            curve.remove(0);
        }
        curve
    };
    let curves: Vec<Vec<_>> = panels.iter().map(|panel| panel.groups.iter().map(curve).collect()).collect();
    let largest =
        |of: fn(&(f64, Spread)) -> f64| curves.iter().flatten().flatten().map(of).fold(0.0, f64::max);
    let (x_unit, x_label) = unit_of(x, largest(|point| point.0), units);
    let (y_unit, y_label) = unit_of(y, largest(|point| point.1.mean), units);
    let scaled = |(x, y): &(f64, Spread)| {
        (x / x_unit, Spread { mean: y.mean / y_unit, deviation: y.deviation / y_unit })
    };
    let plot = |(panel, curves): (&Panel<'_>, &Vec<Vec<_>>)| {
        let runs: Vec<&Finished> = panel.groups.iter().flat_map(|group| group.runs.iter().copied()).collect();
        let (common, random) = if x == "seconds" { faults(&runs) } else { Default::default() };
        let at = |time: Time| seconds(time) / x_unit;
        let mut periods: Vec<(f64, f64)> =
            common.iter().map(|mark| (at(mark.from), at(mark.until))).collect();
        periods.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        let dashes = random.iter().step_by(random.len().div_ceil(MAX_DASHES).max(1));
        Plot {
            title: panel.title.clone(),
            curves: curves.iter().map(|curve| curve.iter().map(scaled).collect()).collect(),
            faults: periods,
            random_faults: dashes.map(|mark| at(mark.from)).collect(),
        }
    };
    let plots: Vec<Plot> = panels.iter().zip(&curves).map(plot).collect();
    let names = panels.first()?.groups.iter().map(|group| group.name.clone()).collect();
    Some((Frame::new(x_label, y_label, names, &plots)?, plots))
}

fn seconds(time: Time) -> f64 {
    time.0 as f64 / 1e6
}

/// The faults that begin before a run ends: those that all of these runs have, and the others.
fn faults(runs: &[&Finished]) -> (Vec<Mark>, Vec<Mark>) {
    let end = runs.iter().filter_map(|run| run.summary["seconds"].as_f64()).fold(0.0, f64::max);
    let mut counts = BTreeMap::<Mark, usize>::new();
    for mark in runs.iter().flat_map(|run| &run.point.marks).filter(|mark| seconds(mark.from) <= end) {
        *counts.entry(*mark).or_default() += 1;
    }
    counts.keys().partition(|mark| counts[*mark] == runs.len())
}

fn add_faults(page: &mut Page, runs: &[Finished]) {
    let (common, random) = faults(&runs.iter().collect::<Vec<_>>());
    if common.is_empty() && random.is_empty() {
        return;
    }
    page.paragraph(
        "Faults are marked on the time axis: in grey if all runs of a panel have them, and otherwise by a dash where \
         they begin.",
    );
    let listed = common.iter().take(MAX_LISTED).map(|Mark { from, until, kind }| match from == until {
        true => format!("{kind} at {:.0} s", seconds(*from)),
        false => format!("{kind} from {:.0} s to {:.0} s", seconds(*from), seconds(*until)),
    });
    let more = (common.len() > MAX_LISTED).then(|| format!("and {} more", common.len() - MAX_LISTED));
    page.list(listed.chain(more));
}

fn add_results(page: &mut Page, panels: &[Panel<'_>], has_losses: bool, metrics: &[String], counted: &str) {
    let groups =
        || panels.iter().flat_map(|panel| panel.groups.iter().map(move |group| (&panel.title, group)));
    let is_shown = |field: &str| {
        let is_known = groups().flat_map(|(_, group)| &group.runs).any(|run| run.summary[field].is_number());
        is_known && (has_losses || !["validation_loss", "seconds_to_target"].contains(&field))
    };
    let fields: Vec<String> = metrics.iter().map(|name| format!("validation_{name}")).collect();
    let mut columns: Vec<(&str, &str, f64, usize)> = RESULTS.to_vec();
    columns.retain(|(field, ..)| is_shown(field));
    columns.extend(fields.iter().zip(metrics).map(|(field, name)| (field.as_str(), name.as_str(), 1.0, 4)));
    let head = [Cell::new(""), Cell::new("runs")]
        .into_iter()
        .chain(columns.iter().map(|column| Cell::new(if column.0 == "tokens" { counted } else { column.1 })));
    let row = |(title, group): (&String, &Group<'_>)| {
        let name = if title.is_empty() { group.name.clone() } else { format!("{}, {title}", group.name) };
        let count = group.runs.len();
        let runs = if group.failed == 0 {
            count.to_string()
        } else {
            format!("{count} of {}", count + group.failed)
        };
        let results = columns.iter().map(|&(field, _, unit, decimals)| match group.result(field) {
            Some(Spread { mean, .. }) if count == 1 => format!("{:.decimals$}", mean / unit),
            Some(Spread { mean, deviation }) => {
                format!("{:.decimals$}\u{a0}±\u{a0}{:.decimals$}", mean / unit, deviation / unit)
            }
            None => format!(
                "in {} of {count} runs",
                group.runs.iter().filter(|run| column(&run.summary, field).is_number()).count()
            ),
        });
        [Cell::new(name).header().left(), Cell::new(runs)]
            .into_iter()
            .chain(results.map(Cell::new))
            .collect::<Vec<_>>()
    };
    page.table(head, groups().map(row));
}

fn add_runs(page: &mut Page, axes: &[Axis], runs: &[Finished]) {
    let head = ["run"].into_iter().chain(axes.iter().map(|axis| axis.field.as_str())).chain(["outcome"]);
    let row = |Finished { point, summary }: &Finished| {
        let link = Cell::new(&point.name).link(format!("{}/report.html", point.name));
        let outcome = Cell::new(summary["error"].as_str().or(summary["warning"].as_str()).unwrap_or("done"));
        [link]
            .into_iter()
            .chain(point.values.iter().map(Cell::new))
            .chain([outcome])
            .map(Cell::left)
            .collect::<Vec<_>>()
    };
    page.paragraph("Each run links to its own report. sweep.csv has all results and settings, and curves.csv the curves.");
    page.table(head.map(|name| Cell::new(name).left()), runs.iter().map(row));
}
