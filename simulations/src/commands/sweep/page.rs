//! The report of a sweep: its figures as files, and a page with its answer, the results, the figures and links to the runs.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use driftless_output::{Cell, Page};
use driftless_protocol::basics::time::Time;

use super::figure::{Frame, Plot};
use super::grid::Axis;
use super::groups::{Group, Panel, Spread, panels};
use super::marks::Mark;
use super::result;
use super::runs::Finished;
use crate::report::page::{self, COUNTED, Figure, LOSS, TO_TARGET};
use crate::report::{column, metric_columns};

/// Each figure's file, its heading, and the fields of a validation on its x and y axes.
const FIGURES: [(&str, &str, &str, &str); 5] = [
    ("loss-time.svg", "Loss against time", "seconds", "loss"),
    ("accuracy-time.svg", "Accuracy against time", "seconds", "accuracy"),
    ("loss-tokens.svg", "Loss against tokens", "tokens", "loss"),
    ("loss-bytes.svg", "Loss against traffic", "bytes_sent", "loss"),
    ("tokens-time.svg", "Counted tokens against time", "seconds", "tokens"),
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
    let counted = if runs.iter().all(|run| run.point.unit == "samples") { "samples" } else { "tokens" };
    let mut metrics = metric_columns(runs.iter().flat_map(Finished::curve));
    metrics.retain(|name| !["metrics.loss", "metrics.accuracy"].contains(&name.as_str()));
    add_results(&mut page, &panels, has_losses, &metrics, counted);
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
    for name in &metrics {
        let Some((frame, plots)) = plot(&panels, "seconds", name, (unit, counted)) else { continue };
        page.heading(format!("{name} against time"));
        for plot in plots.chunks(1) {
            page.figure("", frame.svg(plot).map_err(|error| format!("cannot draw {name}: {error}"))?);
        }
    }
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
        let mut curve = if y == "loss" && group.has_diverged() { Vec::new() } else { group.curve(x, y) };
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

/// States the sweep's answer, and lists its settings from the best to the worst.
fn add_results(page: &mut Page, panels: &[Panel<'_>], has_losses: bool, metrics: &[String], counted: &str) {
    let named =
        |title: &str, name: &str| if title.is_empty() { name.into() } else { format!("{name}, {title}") };
    let groups = panels
        .iter()
        .flat_map(|panel| panel.groups.iter().map(|group| (named(&panel.title, &group.name), group)));
    let mut groups: Vec<(String, &Group<'_>)> = groups.collect();
    let is_known = |field: &str| {
        groups.iter().flat_map(|(_, group)| &group.runs).any(|run| run.summary[field].is_number())
    };
    let has_target = has_losses && is_known("target_loss");
    let mut columns: Vec<Figure<'_>> = page::FIGURES.to_vec();
    columns.retain(|(field, ..)| is_known(field) && (has_losses || ![LOSS.0, TO_TARGET.0].contains(field)));
    let fields: Vec<String> = metrics.iter().map(|name| format!("validation_{name}")).collect();
    columns.extend(
        fields
            .iter()
            .zip(metrics)
            .map(|(field, name)| -> Figure<'_> { (field, name, |value| format!("{value:.4}")) }),
    );

    // Each criterion breaks the ties of those before it, and the first that any setting has is the answer.
    let criteria = [(TO_TARGET, "shortest", 1.0), (LOSS, "lowest", 1.0), (COUNTED, "most", -1.0)];
    let criteria = Vec::from_iter(
        criteria.into_iter().filter(|(figure, ..)| columns.iter().any(|column| column.0 == figure.0)),
    );
    let costs = |group: &Group<'_>| {
        Vec::from_iter(criteria.iter().map(|(figure, _, sign)| {
            group.result(figure.0).map_or(f64::INFINITY, |result| sign * result.mean)
        }))
    };
    groups.sort_by(|(_, a), (_, b)| costs(a).partial_cmp(&costs(b)).unwrap_or(Ordering::Equal));
    let answer = criteria.iter().find_map(|(figure, extreme, _)| {
        let ((best, group), label) =
            (groups.first().filter(|(_, group)| group.result(figure.0).is_some())?, figure.1);
        let next = groups
            .get(1)
            .map(|(name, group)| format!(" The next is {name} ({}).", result_text(group, figure)));
        Some(format!(
            "Best: {best}, with the {extreme} {label} ({}).{}",
            result_text(group, figure),
            next.unwrap_or_default()
        ))
    });
    page.paragraph(answer.as_deref().unwrap_or("No setting has a result."));
    if has_target && groups.iter().all(|(_, group)| group.result(TO_TARGET.0).is_none()) {
        page.paragraph("No setting reached the target loss in all its runs.");
    }

    let head = [""]
        .into_iter()
        .chain(columns.iter().map(|column| if column.0 == "tokens" { counted } else { column.1 }))
        .chain(["runs"]);
    let row = |(rank, (name, group)): (usize, &(String, &Group<'_>))| {
        let count = group.runs.len();
        let runs = if group.failed == 0 {
            count.to_string()
        } else {
            format!("{count} of {}", count + group.failed)
        };
        let results = columns.iter().map(|figure| result_text(group, figure)).chain([runs]).map(Cell::new);
        let cells = [Cell::new(name).header().left()].into_iter().chain(results);
        Vec::from_iter(cells.map(|cell| if rank == 0 && answer.is_some() { cell.shade(0.2) } else { cell }))
    };
    page.table(head.map(Cell::new), groups.iter().enumerate().map(row));
    let diverged =
        Vec::from_iter(groups.iter().filter(|(_, group)| group.has_diverged()).map(|(name, _)| name));
    if has_losses && !diverged.is_empty() {
        page.paragraph("These settings diverged, and are left out of the plots of the loss:").list(diverged);
    }
}

/// The mean and the spread of a figure, or else the number of runs that have it.
fn result_text(group: &Group<'_>, (field, _, format): &Figure<'_>) -> String {
    let count = group.runs.len();
    match group.result(field) {
        Some(Spread { mean, .. }) if count == 1 => format(mean),
        Some(Spread { mean, deviation }) => format!("{}\u{a0}±\u{a0}{}", format(mean), format(deviation)),
        None => format!(
            "in {} of {count} runs",
            group.runs.iter().filter(|run| column(&run.summary, field).is_number()).count()
        ),
    }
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
