//! The ten-record rule for the validation metrics in an export.

use driftless_tables::MIN_RECORDS;

use crate::engine::quality::Quality;

/// The figures that may be shown in place of all metrics, if those would tell how a few rows were classified.
pub(super) fn reduced_metrics(quality: &Quality) -> Option<[(&'static str, Option<f64>); 3]> {
    let Quality::Classes(found) = quality else { return None };
    let is_few = |rows: &u64| (1..MIN_RECORDS as u64).contains(rows);
    let has_rare_class = found.classes.iter().any(|class| is_few(&class.rows));
    let [balanced, auc] =
        [Some(found.balanced_accuracy), found.auc].map(|mean| mean.filter(|_| !has_rare_class));
    let figures = [("accuracy", Some(found.accuracy)), ("balanced_accuracy", balanced), ("auc", auc)];
    // An exact ratio gives away its numerator and denominator.
    let figures = figures.map(|(name, value)| (name, value.map(|value| (100.0 * value).round() / 100.0)));
    found.confusion.iter().flatten().any(is_few).then_some(figures)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quality::Classes;

    /// 80 rows are well and predicted so. Of those that are ill, some are `found` and the others `missed`.
    fn shown(found: usize, missed: usize) -> Option<[Option<f64>; 3]> {
        let labels = [vec![0; 80], vec![1; found + missed]].concat();
        let predicted = [[0.9, 0.1].repeat(80 + missed), [0.1, 0.9].repeat(found)].concat();
        let quality = Quality::Classes(Classes::of(&["well".into(), "ill".into()], &predicted, &labels));
        reduced_metrics(&quality).map(|figures| figures.map(|(_, value)| value))
    }

    #[test]
    fn counts_below_ten_are_withheld_and_so_are_means_over_a_rare_class() {
        assert_eq!(shown(10, 10), None);
        // The exact figures are 96/101 and 37/42.
        assert_eq!(shown(16, 5), Some([Some(0.95), Some(0.88), Some(0.88)]));
        assert_eq!(shown(9, 0), Some([Some(1.0), None, None]));
    }
}
