//! The ten-record rule for numbers: which of a private column's values its statistics may depend on.

/// Nothing leaves a site that is about fewer records than this. A record is a row, or all rows of one group.
pub const MIN_RECORDS: usize = 10;
/// A value is an outlier if it is this many times as far from the median as that of the tenth farthest record.
const OUTLYING: f32 = 4.0;

/// Counts different records, up to ten.
#[derive(Clone, Debug, Default)]
pub struct Records(Vec<u32>);

impl Records {
    /// Counts a record, unless it is known.
    pub fn add(&mut self, record: u32) {
        if !self.are_enough() && !self.0.contains(&record) {
            self.0.push(record);
        }
    }

    /// Whether they are ten.
    #[must_use]
    pub fn are_enough(&self) -> bool {
        self.0.len() >= MIN_RECORDS
    }
}

/// Takes each value with the number of its record, and returns the values without those that a mean or a standard deviation would give away. These are
/// outliers, and the exceptions in a column that is constant in all but a few records. Nothing is left of too few records.
pub(crate) fn without_outliers(values: &[(u32, f32)]) -> Vec<f32> {
    let mut kept: Vec<f32> = values.iter().map(|(_, value)| *value).collect();
    if kept.is_empty() {
        return kept;
    }
    let median = *kept.select_nth_unstable_by(values.len() / 2, f32::total_cmp).1;
    let mut distances =
        vec![-1.0_f32; values.iter().map(|(record, _)| *record as usize + 1).max().unwrap_or(0)];
    for (record, value) in values {
        distances[*record as usize] = distances[*record as usize].max((value - median).abs());
    }
    distances.retain(|distance| *distance >= 0.0);
    let records = distances.len();
    let mut nth_farthest =
        |nth: usize| *distances.select_nth_unstable_by_key(nth, |distance| !distance.to_bits()).1;
    let limit = match (records >= MIN_RECORDS).then(|| nth_farthest(MIN_RECORDS - 1)) {
        None | Some(0.0) => 0.0,
        // In a short column, the tenth farthest record is close to the median.
        Some(tenth) if records / 2 < MIN_RECORDS => OUTLYING * tenth.max(nth_farthest(records / 2)),
        Some(tenth) => OUTLYING * tenth,
    };
    let are_enough = distances.iter().filter(|distance| **distance <= limit).count() >= MIN_RECORDS;
    kept.retain(|value| are_enough && (value - median).abs() <= limit);
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(values: impl IntoIterator<Item = u16>) -> usize {
        without_outliers(&(0..).zip(values.into_iter().map(f32::from)).collect::<Vec<_>>()).len()
    }

    #[test]
    fn up_to_nine_exceptions_are_left_out_and_ten_are_kept() {
        for (exceptions, expected) in [(1, 100), (9, 100), (10, 110)] {
            assert_eq!(kept([vec![0; 100], vec![1; exceptions]].concat()), expected);
            assert_eq!(kept((0..100).chain(vec![5000; exceptions])), expected);
        }
        assert_eq!([kept(0..9), kept(0..12), kept([7; 10])], [0, 12, 10]);
    }

    #[test]
    fn the_rows_of_one_record_count_once() {
        let values: Vec<(u32, f32)> = (1..100).map(|record| (record, 0.0)).chain([(0, 437.0); 30]).collect();
        assert_eq!(without_outliers(&values), [0.0; 99]);
    }
}
