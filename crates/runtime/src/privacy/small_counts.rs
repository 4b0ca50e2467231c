//! The ten-record rule for classification metrics, in an export and in messages to other sites.

use driftless_datasets::MIN_RECORDS;

use crate::store::validation::Metrics;

/// A confusion matrix has a count from one to nine, which its metrics must not give away.
#[derive(Debug, Clone, Copy)]
pub struct SmallCounts {
    has_rare_class: bool,
}

impl SmallCounts {
    /// Looks at a matrix with one row per true class. Returns `None` if all its metrics may leave as they are.
    pub fn of(confusion: &[Vec<u64>]) -> Option<SmallCounts> {
        let has_rare_class = confusion.iter().any(|class| is_small(class.iter().sum()));
        confusion.iter().flatten().copied().any(is_small).then_some(SmallCounts { has_rare_class })
    }

    /// What may leave of a mean over the classes, such as the AUC. With a rare class it would show how each of its rows was predicted.
    pub fn class_mean(self, mean: Option<f64>) -> Option<f64> {
        mean.filter(|_| !self.has_rare_class).map(rounded)
    }
}

fn is_small(count: u64) -> bool {
    (1..MIN_RECORDS as u64).contains(&count)
}

/// Rounds to two decimals, because an exact ratio gives away its numerator and its denominator.
pub fn rounded(ratio: f64) -> f64 {
    (100.0 * ratio).round() / 100.0
}

/// What other sites may get of some metrics. Without a `confusion` matrix, the counts are the rows that were predicted rightly and wrongly.
pub(crate) fn for_other_sites(mut metrics: Metrics, confusion: Option<&[Vec<u64>]>) -> Metrics {
    let Metrics { height, rows, loss, accuracy, balanced_accuracy: _, auc, named: _ } = metrics;
    let counts = |share: f32| [share, 1.0 - share].map(|share| (share * rows as f32).round() as u64);
    // Only a named metric that is a whole number of rows is rounded, since two decimals would leave nothing of a small error.
    let is_whole = |share: f32| (counts(share)[0] as f32 / rows as f32 - share).abs() <= f32::EPSILON;
    for value in metrics.named.values_mut() {
        if is_whole(*value) && counts(*value).into_iter().any(is_small) {
            *value = rounded((*value).into()) as f32;
        }
    }
    let Some(accuracy) = accuracy else { return metrics };
    let Some(small) = SmallCounts::of(confusion.unwrap_or(&[counts(accuracy).into()])) else {
        return metrics;
    };
    Metrics {
        height,
        rows,
        // The loss is no ratio of counts, and early stopping compares it to a thousandth.
        loss,
        accuracy: Some(rounded(accuracy.into()) as f32),
        // Unlike an export, a message states the rows. With them, even rounded values of both accuracies can be solved for the matrix.
        balanced_accuracy: None,
        auc: small.class_mean(auc.map(f64::from)).map(|auc| auc as f32),
        named: metrics.named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shared accuracy, balanced accuracy and AUC of a model whose AUC is 0.875.
    fn shared(confusion: [[u64; 2]; 2]) -> [Option<f32>; 3] {
        let [[cleared, alarmed], [missed, found]] = confusion.map(|class| class.map(|rows| rows as f32));
        let (well, ill) = (cleared + alarmed, missed + found);
        let metrics = Metrics {
            height: 1,
            rows: (well + ill) as u32,
            loss: 0.5,
            accuracy: Some((cleared + found) / (well + ill)),
            balanced_accuracy: Some((cleared / well + found / ill) / 2.0),
            auc: Some(0.875),
            ..Metrics::default()
        };
        let sent = for_other_sites(metrics, Some(&confusion.map(Vec::from)));
        [sent.accuracy, sent.balanced_accuracy, sent.auc]
    }

    #[test]
    fn counts_below_ten_are_withheld_and_so_are_means_over_a_rare_class() {
        assert_eq!(shared([[60, 0], [10, 10]]), [Some(0.875), Some(0.75), Some(0.875)]);
        assert_eq!(shared([[17, 1], [3, 13]]), [Some(0.88), None, Some(0.88)]);
        assert_eq!(shared([[17, 1], [3, 13]]), shared([[14, 4], [0, 16]]));
        assert_eq!(shared([[80, 0], [0, 9]]), [Some(1.0), None, None]);
    }

    #[test]
    fn the_metrics_of_a_script_are_rounded_if_few_rows_are_wrong() {
        let metrics = |rows: u32| Metrics {
            height: 1,
            rows,
            loss: 0.5,
            accuracy: Some(0.875),
            named: [("error".into(), 3.0 / rows as f32), ("hits".into(), 0.875), ("mse".into(), 0.012_34)]
                .into(),
            ..Metrics::default()
        };
        let named = |rows| Vec::from_iter(for_other_sites(metrics(rows), None).named.into_values());
        assert_eq!([named(72), named(936)], [[0.04, 0.88, 0.012_34], [0.0, 0.875, 0.012_34]]);
        assert_eq!(
            [72, 80].map(|rows| for_other_sites(metrics(rows), None).accuracy),
            [Some(0.88), Some(0.875)]
        );
    }
}
