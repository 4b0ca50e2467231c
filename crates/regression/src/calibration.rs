//! Compares what a model expects at one site with what was observed there, in groups of rising risk.

use driftless_datasets::Records;
use serde::Serialize;

use crate::likelihood::Fitted;

const MAX_GROUPS: usize = 5;
/// The sums of one site.
pub(crate) const SUMS: usize = 3 * MAX_GROUPS;

/// Some rows of a site with similar predictions.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RiskGroup {
    /// Their number.
    pub rows: u64,
    /// Their mean prediction. For classes, that is the probability of any but the first.
    pub expected: f64,
    /// The mean that was observed.
    pub observed: f64,
}

/// Writes the rows, the expected sum and the observed sum of each group. Each has `least_rows` and ten records, and if the label `has_classes`, ten
/// with the outcome and ten without.
pub(crate) fn write_sums(fitted: &mut [Fitted], has_classes: bool, least_rows: u64, sums: &mut [f64]) {
    fitted.sort_by(|one, other| one.risk.total_cmp(&other.risk));
    let is_large = |rows: &[Fitted]| {
        let mut counts = [Records::default(), Records::default()];
        rows.iter().for_each(|row| counts[usize::from(has_classes && row.observed > 0.0)].add(row.record));
        rows.len() as u64 >= least_rows && counts[..=usize::from(has_classes)].iter().all(Records::are_enough)
    };
    let (mut groups, mut start) = (sums.chunks_mut(3), 0);
    for part in 1..=MAX_GROUPS {
        let mut end = fitted.len() * part / MAX_GROUPS;
        // Rows of equal risk stay together, since their order in the file may follow the outcome.
        end = fitted[..end].last().map_or(0, |last| fitted.partition_point(|row| row.risk <= last.risk));
        let rows = &fitted[start..end];
        if is_large(rows) && (end == fitted.len() || is_large(&fitted[end..])) {
            let sum = |value: fn(&Fitted) -> f64| rows.iter().map(value).sum();
            groups.next().into_iter().for_each(|sums| {
                sums.copy_from_slice(&[sum(|_| 1.0), sum(|row| row.expected), sum(|row| row.observed)])
            });
            start = end;
        }
    }
}

/// The groups of one site. `unit` converts a mean to the label's unit.
pub(crate) fn read(sums: &[f64], unit: impl Fn(f64) -> f64) -> Vec<RiskGroup> {
    let group = |sums: &[f64]| RiskGroup {
        rows: sums[0] as u64,
        expected: unit(sums[1] / sums[0]),
        observed: unit(sums[2] / sums[0]),
    };
    sums.chunks(3).filter(|sums| sums[0] > 0.0).map(group).collect()
}
