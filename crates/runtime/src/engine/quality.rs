//! Evaluation metrics of tabular models: accuracy, AUC, recall, precision, R2, RMSE and MAE.

use serde::Serialize;

/// The metrics of a model on a set of rows.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Quality {
    /// Classification metrics.
    Classes(Classes),
    /// Regression metrics.
    Values(Values),
}

/// Classification metrics.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Classes {
    /// Share of the rows whose class is predicted correctly.
    pub accuracy: f64,
    /// The mean recall over the classes, whose chance level does not depend on class frequencies.
    pub balanced_accuracy: f64,
    /// Area under the ROC curve, one against the rest, averaged over the classes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auc: Option<f64>,
    /// Per-class metrics.
    pub classes: Vec<Class>,
    /// The confusion matrix: rows are true classes, and columns are predicted classes.
    pub confusion: Vec<Vec<u64>>,
}

/// The metrics of one class.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Class {
    /// Its name.
    pub name: String,
    /// Number of rows of this class.
    pub rows: u64,
    /// Share of its rows that are predicted correctly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recall: Option<f64>,
    /// Share of the rows predicted as this class that belong to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub precision: Option<f64>,
}

/// Regression metrics.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Values {
    /// Share of the variance that is explained.
    pub r2: f64,
    /// Root of the mean squared error.
    pub rmse: f64,
    /// Mean absolute error.
    pub mae: f64,
}

impl Classes {
    /// Computes the metrics from probabilities of shape (rows, classes) and the true labels.
    /// `decide` chooses a row's class.
    pub(crate) fn of(
        names: &[String],
        probabilities: &[f32],
        labels: &[u32],
        decide: impl Fn(&[f32]) -> usize,
    ) -> Classes {
        let count = names.len();
        let mut confusion = vec![vec![0; count]; count];
        for (row, label) in probabilities.chunks(count).zip(labels) {
            confusion[*label as usize][decide(row)] += 1;
        }
        let share = |part: u64, all: u64| (all > 0).then(|| part as f64 / all as f64);
        let class = |(at, name): (usize, &String)| {
            let rows = confusion[at].iter().sum();
            let predicted = confusion.iter().map(|row: &Vec<u64>| row[at]).sum();
            let right = confusion[at][at];
            Class { name: name.clone(), rows, recall: share(right, rows), precision: share(right, predicted) }
        };
        let classes: Vec<Class> = names.iter().enumerate().map(class).collect();
        let right: u64 = (0..count).map(|at| confusion[at][at]).sum();
        let mean = |values: Vec<f64>| values.iter().sum::<f64>() / values.len().max(1) as f64;
        let areas: Vec<f64> =
            (0..count).filter_map(|class| auc(class, count, probabilities, labels)).collect();
        Classes {
            accuracy: share(right, labels.len() as u64).unwrap_or(0.0),
            balanced_accuracy: mean(classes.iter().filter_map(|class| class.recall).collect()),
            auc: (!areas.is_empty()).then(|| mean(areas)),
            classes,
            confusion,
        }
    }
}

/// The index of the largest probability (argmax).
pub(crate) fn likeliest(row: &[f32]) -> usize {
    (1..row.len()).fold(0, |best, at| if row[at] > row[best] { at } else { best })
}

/// The AUC as the Mann-Whitney statistic; ties count half.
fn auc(class: usize, count: usize, probabilities: &[f32], labels: &[u32]) -> Option<f64> {
    let mut rows: Vec<(f32, bool)> = probabilities
        .chunks(count)
        .zip(labels)
        .map(|(row, label)| (row[class], *label as usize == class))
        .collect();
    rows.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let inside = rows.iter().filter(|row| row.1).count() as f64;
    let outside = rows.len() as f64 - inside;
    if inside == 0.0 || outside == 0.0 {
        return None;
    }
    let (mut below, mut pairs) = (0.0, 0.0);
    for tied in rows.chunk_by(|a, b| a.0 == b.0) {
        let (yes, no) =
            (tied.iter().filter(|row| row.1).count() as f64, tied.iter().filter(|row| !row.1).count() as f64);
        pairs += yes * (below + no / 2.0);
        below += no;
    }
    Some(pairs / (inside * outside))
}

impl Values {
    /// Computes the metrics from predicted and true values.
    pub fn of(predicted: &[f32], truth: &[f32]) -> Values {
        let count = truth.len().max(1) as f64;
        let mean = truth.iter().map(|value| f64::from(*value)).sum::<f64>() / count;
        let sum = |of: &dyn Fn(f64, f64) -> f64| -> f64 {
            predicted
                .iter()
                .zip(truth)
                .map(|(predicted, truth)| of(f64::from(*predicted), f64::from(*truth)))
                .sum()
        };
        let squares = sum(&|predicted, truth| (predicted - truth).powi(2));
        Values {
            r2: 1.0 - squares / sum(&|_, truth| (truth - mean).powi(2)),
            rmse: (squares / count).sqrt(),
            mae: sum(&|predicted, truth| (predicted - truth).abs()) / count,
        }
    }
}

impl Quality {
    /// The metrics as lines of text.
    pub fn lines(&self) -> Vec<String> {
        let share =
            |share: Option<f64>| share.map_or("     -".into(), |share| format!("{:5.1}%", 100.0 * share));
        match self {
            Quality::Values(Values { r2, rmse, mae }) => {
                vec![format!("R2 {r2:.3}, root mean squared error {rmse:.4}, mean absolute error {mae:.4}")]
            }
            Quality::Classes(found) => {
                let auc = found.auc.map(|auc| format!(", AUC {auc:.3}")).unwrap_or_default();
                let (accuracy, balanced) = (100.0 * found.accuracy, 100.0 * found.balanced_accuracy);
                let width =
                    found.classes.iter().map(|class| class.name.chars().count()).max().unwrap_or(0).max(5);
                let mut lines = vec![
                    format!("accuracy {accuracy:.1}%, balanced accuracy {balanced:.1}%{auc}"),
                    format!("{:width$}    rows  recall  precision  predicted as", "class"),
                ];
                lines.extend(found.classes.iter().zip(&found.confusion).map(|(class, predicted)| {
                    let predicted = predicted.iter().map(|count| format!("{count:>5}")).collect::<String>();
                    let (recall, precision) = (share(class.recall), share(class.precision));
                    format!("{:width$}  {:>6}  {recall}     {precision} {predicted}", class.name, class.rows)
                }));
                lines
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By scikit-learn 1.9: accuracy_score, balanced_accuracy_score, roc_auc_score, recall_score, precision_score.
    #[test]
    fn classes_are_judged_as_by_scikit_learn() {
        let yes = [0.1_f32, 0.4, 0.35, 0.8, 0.9, 0.35];
        let probabilities: Vec<f32> = yes.iter().flat_map(|yes| [1.0 - yes, *yes]).collect();
        let found = Classes::of(&["no".into(), "yes".into()], &probabilities, &[0, 0, 1, 1, 1, 0], likeliest);
        let near = |a: f64, b: f64| (a - b).abs() < 1e-6;
        assert!(near(found.accuracy, 0.833_333_3) && near(found.balanced_accuracy, 0.833_333_3), "{found:?}");
        assert!(near(found.auc.unwrap(), 0.833_333_3), "{found:?}");
        assert!(
            near(found.classes[1].recall.unwrap(), 0.666_666_7)
                && near(found.classes[1].precision.unwrap(), 1.0)
        );
        assert_eq!(found.confusion, [[3, 0], [1, 2]]);
    }

    /// By r2_score, mean_squared_error and mean_absolute_error.
    #[test]
    fn values_are_judged_as_by_scikit_learn() {
        let found = Values::of(&[2.5, 0.0, 2.0, 8.0], &[3.0, -0.5, 2.0, 7.0]);
        assert!((found.r2 - 0.948_608_1).abs() < 1e-6 && (found.mae - 0.5).abs() < 1e-9, "{found:?}");
        assert!((found.rmse - 0.612_372_4).abs() < 1e-6);
    }
}
