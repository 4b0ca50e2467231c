//! Groups the runs of a sweep that differ only in their seed, and averages them.

use serde_json::Value;

use super::grid::{Axis, label};
use super::runs::Finished;
use crate::report::column;

/// The mean and the sample standard deviation of some values.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Spread {
    pub mean: f64,
    /// Zero for a single value.
    pub deviation: f64,
}

impl Spread {
    /// `None` if there are no values or one is missing, since a mean of the others would be biased.
    pub(super) fn of<'a>(values: impl Iterator<Item = &'a Value>) -> Option<Spread> {
        let values =
            values.map(Value::as_f64).collect::<Option<Vec<f64>>>().filter(|values| !values.is_empty())?;
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        let squares: f64 = values.iter().map(|value| (value - mean) * (value - mean)).sum();
        Some(Spread { mean, deviation: (squares / (values.len() - 1).max(1) as f64).sqrt() })
    }
}

/// The runs of one curve.
pub(super) struct Group<'a> {
    /// Its value on the overlaid axis.
    pub name: String,
    /// Its runs that did not fail.
    pub runs: Vec<&'a Finished>,
    pub failed: usize,
}

/// The curves that share a plot.
pub(super) struct Panel<'a> {
    /// Its values on the axes that are neither overlaid nor the seed.
    pub title: String,
    /// All panels have groups of the same names, in the same order.
    pub groups: Vec<Group<'a>>,
}

/// Overlays the methods, or else the values of the first axis. Each combination of the other axes gets a panel. A group has the runs
/// of all seeds, and of all values of the axis `across`.
pub(super) fn panels<'a>(axes: &[Axis], runs: &'a [Finished], across: Option<usize>) -> Vec<Panel<'a>> {
    let divides = |at: &usize| !axes[*at].is_seed() && Some(*at) != across;
    let dividing = || (0..axes.len()).filter(divides);
    let overlaid = dividing().find(|at| axes[*at].is_method()).or(dividing().next());
    let mut panels: Vec<Panel<'a>> = Vec::new();
    for run in runs {
        let pairs = || axes.iter().zip(&run.point.values);
        let others = pairs().enumerate().filter(|(at, _)| Some(*at) != overlaid && divides(at));
        let title = label(others.map(|(_, pair)| pair));
        let name = match overlaid {
            Some(at) if axes[at].is_method() => run.point.values[at].clone(),
            Some(at) => label(pairs().skip(at).take(1)),
            None if across.is_some() => "mean over seeds".into(),
            None => run.point.settings["effective.method"].as_str().unwrap_or_default().to_owned(),
        };
        let panel = find_or_push(
            &mut panels,
            |panel| panel.title == title,
            Panel { title: title.clone(), groups: Vec::new() },
        );
        let empty = Group { name: name.clone(), runs: Vec::new(), failed: 0 };
        let group = find_or_push(&mut panel.groups, |group| group.name == name, empty);
        if run.has_failed() {
            group.failed += 1;
        } else {
            group.runs.push(run);
        }
    }
    panels
}

fn find_or_push<T>(items: &mut Vec<T>, is_it: impl Fn(&T) -> bool, new: T) -> &mut T {
    let at = items.iter().position(is_it).unwrap_or(items.len());
    if at == items.len() {
        items.push(new);
    }
    &mut items[at]
}

impl Group<'_> {
    /// A field of the summaries.
    pub(super) fn result(&self, field: &str) -> Option<Spread> {
        Spread::of(self.runs.iter().map(|run| column(&run.summary, field)))
    }

    pub(super) fn has_diverged(&self) -> bool {
        self.runs.iter().any(|run| run.has_diverged())
    }

    /// Two fields of the validations: the mean of `x`, and the spread of `y`.
    pub(super) fn curve(&self, x: &str, y: &str) -> Vec<(f64, Spread)> {
        mean_curve(&self.runs.iter().map(|run| run.curve()).collect::<Vec<_>>(), x, y)
    }
}

/// Averages curves point by point while all of them go on, and then their last points. It ends where a value is missing,
/// and begins at the first one, since a script may report a metric late.
fn mean_curve(curves: &[&[Value]], x: &str, y: &str) -> Vec<(f64, Spread)> {
    let length = curves.iter().map(|curve| curve.len()).min().unwrap_or(0);
    let point = |index: usize| {
        let points = || {
            curves.iter().map(move |curve| &curve[if index + 1 < length { index } else { curve.len() - 1 }])
        };
        Some((
            Spread::of(points().map(|point| &point[x]))?.mean,
            Spread::of(points().map(|point| column(point, y)))?,
        ))
    };
    (0..length).skip_while(|index| point(*index).is_none()).map_while(point).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn curves_are_averaged_while_all_go_on_and_at_their_ends() {
        let curve = |points: &[(u32, Option<f64>)]| {
            points.iter().map(|(x, y)| json!({"x": x, "y": y})).collect::<Vec<_>>()
        };
        let short = curve(&[(0, Some(5.0)), (10, Some(2.0)), (14, Some(1.0))]);
        let middle = curve(&[(0, Some(5.0)), (10, Some(4.0)), (16, Some(1.0))]);
        let long = curve(&[(0, Some(5.0)), (10, Some(6.0)), (20, Some(3.0)), (24, Some(1.0))]);
        let at = |x, mean, deviation| (x, Spread { mean, deviation });
        let expected = [at(0.0, 5.0, 0.0), at(10.0, 4.0, 2.0), at(18.0, 1.0, 0.0)];
        assert_eq!(mean_curve(&[&short, &middle, &long], "x", "y"), expected);
        let diverged = curve(&[(0, Some(5.0)), (10, None), (14, Some(1.0))]);
        assert_eq!(mean_curve(&[&short, &diverged], "x", "y"), expected[..1]);
    }
}
