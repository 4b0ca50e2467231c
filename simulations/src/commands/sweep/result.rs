//! The figures of a sweep's final validation loss against the values of each field that it varies.

use serde_json::Value;

use super::figure::{Frame, Plot};
use super::grid::Axis;
use super::groups::{Group, Panel, Spread, panels};
use super::runs::Finished;

/// The name of the figure's file for an axis.
pub(super) fn file(axis: &Axis) -> String {
    format!("result-{}.svg", axis.field.replace(|sign: char| !sign.is_ascii_alphanumeric(), "-"))
}

/// The panels for the axis `at`, whose values are evenly spaced in their given order. There are none if it is the seed, has one
/// value, or no run has a loss.
pub(super) fn plot(axes: &[Axis], runs: &[Finished], at: usize, label: String) -> Option<(Frame, Vec<Plot>)> {
    let axis = Some(&axes[at]).filter(|axis| !axis.is_seed() && axis.values.len() > 1)?;
    let curve = |group: &Group<'_>| {
        let point = |(place, value): (usize, &String)| {
            let runs = group.runs.iter().filter(|run| run.point.values[at] == *value);
            let losses = runs
                .map(|run| if run.has_diverged() { &Value::Null } else { &run.summary["validation_loss"] });
            Some((place as f64, Spread::of(losses)?))
        };
        axis.values.iter().enumerate().filter_map(point).collect()
    };
    let plot = |panel: &Panel<'_>| Plot {
        title: panel.title.clone(),
        curves: panel.groups.iter().map(curve).collect(),
        faults: Vec::new(),
        random_faults: Vec::new(),
    };
    let panels = panels(axes, runs, Some(at));
    let plots: Vec<Plot> = panels.iter().map(plot).collect();
    let names = panels.first()?.groups.iter().map(|group| group.name.clone()).collect();
    Some((Frame::new(axis.field.clone(), label, names, &plots)?.with_values(axis.values.clone()), plots))
}
