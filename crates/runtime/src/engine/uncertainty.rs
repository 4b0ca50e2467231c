//! How far the metrics of a tabular model can be trusted: an interval for each, and the calibration of its predictions.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Target;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use super::calibration::Calibration;
use super::estimate::Estimate;
use super::predictor::Predictor;
use super::quality::{Quality, likeliest};

const RESAMPLES: usize = 400;
/// A resample has at most this many predictions. The interval of a larger table is then narrowed by the root of the ratio.
const RESAMPLED: usize = 20_000;
/// The calibration table has up to ten lines, of at least this many rows each.
const ROWS_PER_LINE: usize = 50;

/// Some rows' mean prediction, and what was observed.
#[derive(Debug, Serialize)]
struct Observed {
    rows: usize,
    predicted: f64,
    observed: Estimate,
}

/// The intervals and the calibration on a set of rows, which are taken to be independent.
#[derive(Debug, Serialize)]
pub struct Uncertainty {
    intervals: BTreeMap<String, Estimate>,
    /// The log loss of predicting each class's frequency for every row.
    #[serde(skip_serializing_if = "Option::is_none")]
    base_log_loss: Option<f64>,
    /// What the calibration is of.
    calibrated: String,
    overall: Observed,
    /// By ascending prediction.
    calibration: Vec<Observed>,
    #[serde(flatten)]
    means: Calibration,
}

/// The figures that have no interval in closed form.
fn resampled_figures(quality: &Quality) -> Vec<(&'static str, Option<f64>)> {
    match quality {
        Quality::Classes(found) => {
            vec![("balanced_accuracy", Some(found.balanced_accuracy)), ("auc", found.auc)]
        }
        Quality::Values(found) => {
            vec![("r2", Some(found.r2)), ("rmse", Some(found.rmse)), ("mae", Some(found.mae))]
        }
    }
}

/// Their percentile bootstrap intervals. The seed is fixed, so that a report can be repeated.
fn bootstrap(
    predictor: &Predictor,
    predicted: &[f32],
    labels: &[u32],
    quality: &Quality,
) -> BTreeMap<String, Estimate> {
    let (outputs, mut random) = (predictor.schema().outputs(), StdRng::seed_from_u64(0));
    let size = labels.len().min((RESAMPLED / outputs).max(200));
    let resample = |_| {
        let rows: Vec<usize> = (0..size).map(|_| random.random_range(0..labels.len())).collect();
        let drawn: Vec<f32> =
            rows.iter().flat_map(|row| &predicted[row * outputs..][..outputs]).copied().collect();
        resampled_figures(
            &predictor.quality(&drawn, &rows.iter().map(|row| labels[*row]).collect::<Vec<_>>()),
        )
    };
    let resamples: Vec<_> = (0..RESAMPLES).map(resample).collect();
    let interval = |(at, (name, value)): (usize, (&str, Option<f64>))| {
        let mut values: Vec<f64> =
            resamples.iter().filter_map(|one| one[at].1).filter(|one| one.is_finite()).collect();
        values.sort_unstable_by(f64::total_cmp);
        let value = value.filter(|value| value.is_finite() && !values.is_empty())?;
        let end = |place: usize| value + (values[place] - value) * (size as f64 / labels.len() as f64).sqrt();
        Some((
            name.to_owned(),
            Estimate { value, low: end(values.len() / 40), high: end(values.len() - 1 - values.len() / 40) },
        ))
    };
    resampled_figures(quality).into_iter().enumerate().filter_map(interval).collect()
}

impl Uncertainty {
    /// Takes the predictions of at least one row, their labels in the engine's encoding, and the metrics of these.
    pub fn of(predictor: &Predictor, predicted: &[f32], labels: &[u32], quality: &Quality) -> Uncertainty {
        let (schema, count) = (predictor.schema(), labels.len() as f64);
        let mut intervals = bootstrap(predictor, predicted, labels, quality);
        let rows = || predicted.chunks(schema.outputs()).zip(labels.iter().copied());
        let mut base_log_loss = None;
        let (calibrated, mut pairs): (String, Vec<(f64, f64)>) = match (&schema.label.holds, quality) {
            (Target::Value(scale), _) => {
                let pair =
                    |(row, bits): (&[f32], u32)| (row[0].into(), scale.undo(f32::from_bits(bits)).into());
                (schema.label.name.clone(), rows().map(pair).collect())
            }
            (Target::Classes(_), Quality::Values(_)) => unreachable!("the metrics are of this predictor"),
            (Target::Classes(_), Quality::Classes(found)) => {
                let loss =
                    |(row, label): (&[f32], u32)| -f64::from(row[label as usize].max(f32::MIN_POSITIVE)).ln();
                intervals.insert("log_loss".into(), Estimate::of_mean(&rows().map(loss).collect::<Vec<_>>()));
                intervals.insert("accuracy".into(), Estimate::of_share(found.accuracy, count));
                for (at, class) in found.classes.iter().enumerate() {
                    let chosen: u64 = found.confusion.iter().map(|row| row[at]).sum();
                    for (what, share, of) in
                        [("recall", class.recall, class.rows), ("precision", class.precision, chosen)]
                    {
                        let name = format!("{what} of {}", class.name);
                        intervals.extend(share.map(|share| (name, Estimate::of_share(share, of as f64))));
                    }
                }
                let shares =
                    found.classes.iter().map(|class| class.rows as f64 / count).filter(|share| *share > 0.0);
                base_log_loss = Some(shares.map(|share| -share * share.ln()).sum());
                let rarer = (found.classes.len() == 2)
                    .then(|| usize::from(found.classes[1].rows <= found.classes[0].rows));
                let pair = |(row, label): (&[f32], u32)| {
                    let class = rarer.unwrap_or_else(|| likeliest(row));
                    (row[class].into(), u8::from(class == label as usize).into())
                };
                let name = rarer.map_or("the likeliest class", |class| &found.classes[class].name);
                (format!("the probability of {name}"), rows().map(pair).collect())
            }
        };
        pairs.sort_by(|a, b| a.0.total_cmp(&b.0));
        let observe = |pairs: &[(f64, f64)]| {
            let (predicted, observed): (Vec<f64>, Vec<f64>) = pairs.iter().copied().unzip();
            let mean = Estimate::of_mean(&observed);
            let observed = if base_log_loss.is_some() {
                Estimate::of_share(mean.value, pairs.len() as f64)
            } else {
                mean
            };
            Observed { rows: pairs.len(), predicted: Estimate::of_mean(&predicted).value, observed }
        };
        let per_line = pairs.len().div_ceil((pairs.len() / ROWS_PER_LINE).clamp(1, 10));
        let (overall, calibration) = (observe(&pairs), pairs.chunks(per_line).map(observe).collect());
        Uncertainty {
            intervals,
            base_log_loss,
            calibrated,
            overall,
            calibration,
            means: Calibration::of(&schema.label, predicted, labels),
        }
    }

    /// The same as lines of text.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec!["With 95% intervals:".to_owned()];
        lines.extend(self.intervals.iter().map(|(name, estimate)| match name.as_str() {
            "auc" | "r2" | "rmse" | "mae" => format!("  {} {estimate}", name.to_uppercase()),
            "balanced_accuracy" => format!("  balanced accuracy {estimate}"),
            "log_loss" => {
                format!(
                    "  log loss {estimate}; the classes' frequencies alone give {:.3}",
                    self.base_log_loss.unwrap_or(0.0)
                )
            }
            _ => format!("  {name} {estimate}"),
        }));
        lines.push(format!("Calibration of {}:", self.calibrated));
        lines.push(format!("  {:>8}  {:>12}  observed", "rows", "predicted"));
        let line =
            |rows: String, one: &Observed| format!("  {rows:>8}  {:>12.3}  {}", one.predicted, one.observed);
        let parts = self.calibration.iter().filter(|_| self.calibration.len() > 1);
        lines.extend(
            parts.map(|one| line(one.rows.to_string(), one)).chain([line("all".into(), &self.overall)]),
        );
        lines.extend(self.means.lines());
        lines
    }
}

#[cfg(test)]
mod tests {
    use driftless_compute::{CpuEngine, EngineOptions, Optimizer};
    use driftless_protocol::agreed::manifest::{Gaps, Label, Schema};
    use driftless_protocol::model::Model;

    use super::*;

    /// Newcombe 1998, table II, method 3.
    #[test]
    fn wilson_intervals_are_the_published_ones() {
        for (part, rows, low, high) in
            [(81.0, 263.0, 0.2553, 0.3662), (0.0, 20.0, 0.0, 0.1611), (1.0, 29.0, 0.0061, 0.1718)]
        {
            let found = Estimate::of_share(part / rows, rows);
            assert!((found.low - low).abs() < 1e-4 && (found.high - high).abs() < 1e-4, "{found:?}");
        }
    }

    #[test]
    fn risks_that_are_twice_too_high_show_and_a_large_table_has_the_interval_of_its_size() {
        let label = Label { name: "y".into(), holds: Target::Classes(vec!["well".into(), "ill".into()]) };
        let schema = Schema { label, gaps: Gaps::Refused, columns: Vec::new(), balanced: false };
        let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::None };
        let engine =
            CpuEngine::new(crate::engine::shape_of(&Model::named("linear:1-2").unwrap()), options).unwrap();
        let predictor = Predictor::new(engine, &schema, None);
        // Half of the rows have a risk of 10% and the others of 40%.
        let labels: Vec<u32> = (0..40_000).map(|row| u32::from(row / 2 % 10 < [1, 4][row % 2])).collect();
        let predicted = [0.8, 0.2, 0.2, 0.8].repeat(20_000);
        let found = Uncertainty::of(&predictor, &predicted, &labels, &predictor.quality(&predicted, &labels));
        assert!(
            (found.overall.predicted - 0.5).abs() < 1e-6 && found.overall.observed.value == 0.25,
            "{found:?}"
        );
        assert!((found.calibration[0].observed.value - 0.1).abs() < 1e-3 && found.calibration.len() == 10);
        // The recalls are 0.8 of 10,000 rows and 0.6 of 30,000, so their mean has a standard error of 0.00245.
        let Estimate { value, low, high } = found.intervals["balanced_accuracy"];
        assert!(
            (value - 0.7).abs() < 1e-9 && ((high - low) / (2.0 * 1.96 * 0.00245) - 1.0).abs() < 0.15,
            "{low} {high}"
        );
    }
}
