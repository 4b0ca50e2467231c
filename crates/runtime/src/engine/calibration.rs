//! Compares a tabular model's mean predictions with what was observed, and its loss with that of the base rate.

use driftless_protocol::agreed::manifest::{Label, Target};
use serde::Serialize;

use super::estimate::Estimate;

/// A mean prediction may differ from the observed mean by this share of it.
const TOLERANCE: f64 = 0.15;
/// With fewer cases of a class, or rows of a measurement, than these, a gap of twice that would often go unnoticed.
const ENOUGH: (f64, f64) = (10.0, 100.0);

/// The mean prediction of a class's probability, or of the measurement.
#[derive(Debug, Serialize)]
struct Mean {
    name: String,
    predicted: f64,
    observed: Estimate,
}

/// How a model's predictions fit some rows.
#[derive(Debug, Serialize)]
pub struct Calibration {
    means: Vec<Mean>,
    /// The model's loss minus that of predicting the observed means for every row, unless all rows have the same label.
    #[serde(skip)]
    excess_loss: Option<Estimate>,
    #[serde(skip)]
    rows: usize,
}

impl Mean {
    fn gap(&self) -> f64 {
        (self.predicted - self.observed.value).abs() / self.observed.value.abs()
    }

    fn is_significant(&self) -> bool {
        !(self.observed.low..=self.observed.high).contains(&self.predicted)
    }
}

impl Calibration {
    /// Takes the predictions of at least one row, and their labels in the engine's encoding.
    pub(crate) fn of(label: &Label, predicted: &[f32], labels: &[u32]) -> Calibration {
        let (rows, outputs) = (labels.len() as f64, (predicted.len() / labels.len().max(1)).max(1));
        let mean = |name: &String, output: usize, observed| {
            let sum: f64 = predicted.chunks(outputs).map(|row| f64::from(row[output])).sum();
            Mean { name: name.clone(), predicted: sum / rows, observed }
        };
        let (means, excess): (Vec<Mean>, Vec<f64>) = match &label.holds {
            Target::Value(scale) => {
                let values: Vec<f64> =
                    labels.iter().map(|bits| scale.undo(f32::from_bits(*bits)).into()).collect();
                let observed = Estimate::of_mean(&values);
                let excess = |(own, value): (&f32, &f64)| {
                    (f64::from(*own) - value).powi(2) - (observed.value - value).powi(2)
                };
                (vec![mean(&label.name, 0, observed)], predicted.iter().zip(&values).map(excess).collect())
            }
            Target::Classes(names) => {
                let mut counts = vec![0.0; names.len()];
                labels.iter().for_each(|class| counts[*class as usize] += 1.0);
                let excess = |(row, class): (&[f32], &u32)| {
                    (counts[*class as usize] / rows / f64::from(row[*class as usize].max(f32::MIN_POSITIVE)))
                        .ln()
                };
                let means = names
                    .iter()
                    .enumerate()
                    .map(|(class, name)| mean(name, class, Estimate::of_share(counts[class] / rows, rows)));
                (means.collect(), predicted.chunks(outputs).zip(labels).map(excess).collect())
            }
        };
        let is_varied = labels.iter().any(|label| *label != labels[0]);
        Calibration { means, excess_loss: is_varied.then(|| Estimate::of_mean(&excess)), rows: labels.len() }
    }

    /// A line for each class, if there are more than two.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |Mean { name, predicted, observed }: &Mean| {
            format!("Mean probability of {name}: {predicted:.3}, observed {observed}")
        };
        self.means.iter().filter(|_| self.means.len() > 2).map(line).collect()
    }

    /// What is wrong beyond chance. Noise is a known cause of such faults, so a model that `has_noise` does not get the benefit of the doubt.
    pub(crate) fn warning(&self, has_noise: bool) -> Option<String> {
        let gaps =
            self.means.iter().filter(|mean| mean.gap() > TOLERANCE && (has_noise || mean.is_significant()));
        let gap = gaps
            .max_by(|a, b| a.is_significant().cmp(&b.is_significant()).then(a.gap().total_cmp(&b.gap())))
            .map(|mean| {
                let (Mean { name, predicted, observed }, doubt) =
                    (mean, if mean.is_significant() { "" } else { ", which may be chance" });
                format!("the mean prediction of {name} is {predicted:.3}, but {observed} was observed{doubt}")
            });
        let is_worse = self
            .excess_loss
            .is_some_and(|excess| if has_noise { excess.value > 0.0 } else { excess.low > 0.0 });
        let worse = is_worse.then(|| "the model is worse than predicting the base rate for every row".into());
        let are_few = match &self.means[..] {
            [_] => (self.rows as f64) < ENOUGH.1,
            classes => {
                classes.iter().any(|class| (class.observed.value * self.rows as f64).round() < ENOUGH.0)
            }
        };
        let few = (has_noise && are_few)
            .then(|| "the cases are too few to show whether noise has shifted the predictions".into());
        let faults: Vec<String> = gap.or(few).into_iter().chain(worse).collect();
        (!faults.is_empty()).then(|| {
            format!(
                "on this site's {} validation rows, {}. Check the model with `driftless eval --data` before you rely on it",
                self.rows,
                faults.join(", and ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::manifest::Scale;

    use super::*;

    /// A fifth of the rows are ill, and the model gives the others and them these risks.
    fn warning(rows: u32, risks: [f32; 2], has_noise: bool) -> String {
        let label = Label { name: "y".into(), holds: Target::Classes(vec!["well".into(), "ill".into()]) };
        let labels: Vec<u32> = (0..rows).map(|row| u32::from(row % 5 == 0)).collect();
        let predicted: Vec<f32> =
            labels.iter().map(|class| risks[*class as usize]).flat_map(|risk| [1.0 - risk, risk]).collect();
        Calibration::of(&label, &predicted, &labels).warning(has_noise).unwrap_or_default()
    }

    #[test]
    fn a_halved_risk_and_a_model_that_is_worse_than_the_base_rate_are_reported() {
        assert_eq!(warning(1000, [0.1, 0.6], true), "");
        let halved = warning(1000, [0.05, 0.3], false);
        assert!(
            halved.contains("of ill is 0.100, but 0.200 (0.176 to 0.226) was observed. Check"),
            "{halved}"
        );
        assert!(warning(1000, [0.225, 0.1], false).contains("rows, the model is worse"));
    }

    #[test]
    fn few_rows_raise_a_doubt_only_with_noise() {
        assert_eq!(warning(20, [0.05, 0.3], false), "");
        assert!(warning(20, [0.05, 0.3], true).contains("may be chance"));
        assert!(warning(20, [0.1, 0.6], true).contains("too few"));
    }

    #[test]
    fn a_measurement_is_compared_in_its_own_unit() {
        let label =
            Label { name: "cost".into(), holds: Target::Value(Scale { middle: 169.0, spread: 50.0 }) };
        let labels = [-1.0_f32, 1.0].map(f32::to_bits).repeat(100);
        let warning = Calibration::of(&label, &[87.0; 200], &labels).warning(false).unwrap();
        assert!(warning.contains("of cost is 87.000, but 169.000"), "{warning}");
    }
}
