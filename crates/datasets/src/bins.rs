//! Chooses the bins of numeric columns, with which a small network can learn thresholds (Gorishniy et al. 2022, arXiv 2203.05556).

use driftless_protocol::agreed::manifest::{Bins, Kind, Scale, Schema};

use crate::disclosure::{MIN_RECORDS, without_outliers};

/// The fewest and the most bins of a column.
const BINS: (usize, usize) = (4, 16);
/// With fewer rows in each bin, for every two classes, a model would fit their noise.
const ROWS_PER_BIN: u64 = 150;
/// Bins do not take a table beyond this many inputs, or this many encoded values.
const MOST_INPUTS: usize = 512;
const MOST_VALUES: u64 = 1 << 26;

/// Evenly spaced quantiles of a column, in ascending order and rounded to a hundredth or so of its scale. A short column has none.
///
/// Each is the mean of ten neighbouring values, or a value that ten records have. `values` has at most one for each record.
#[must_use]
pub fn quantiles(values: Vec<f32>, scale: Scale) -> Vec<f32> {
    let mut values = without_outliers(&(0..).zip(values).collect::<Vec<_>>());
    let steps = (values.len() / MIN_RECORDS).saturating_sub(1).min(2 * BINS.1);
    if steps < BINS.0 || scale.spread == 0.0 {
        return Vec::new();
    }
    values.sort_unstable_by(f32::total_cmp);
    let decimals = 2 - scale.spread.log10().floor() as i32;
    let quantile = |step: usize| {
        // The outermost values are left out, since one of them could dominate its mean.
        let first = MIN_RECORDS / 2 + step * (values.len() - 2 * MIN_RECORDS) / steps;
        let pooled = &values[first..first + MIN_RECORDS];
        // A frequent value is known, so it could be subtracted from a mean.
        let is_frequent = |value: &&f32| {
            values.get(values.partition_point(|other| other < value) + MIN_RECORDS - 1) == Some(value)
        };
        let mean = match pooled.iter().find(is_frequent) {
            Some(frequent) => f64::from(*frequent),
            None => pooled.iter().map(|value| f64::from(*value)).sum::<f64>() / MIN_RECORDS as f64,
        };
        ((mean * 10_f64.powi(decimals)).round() / 10_f64.powi(decimals)) as f32
    };
    (0..=steps).map(quantile).collect()
}

/// Gives the numeric columns of a table of this many `rows` bins, if it is large enough. `points` has the quantiles of a column at all
/// sites, each with the number of rows that it stands for.
pub fn add_bins(schema: &mut Schema, rows: u64, points: impl Fn(&str) -> Vec<(f32, f64)>) {
    let numeric = schema.columns.iter().filter(|column| column.holds.scale().is_some()).count();
    let room = MOST_INPUTS.min((MOST_VALUES / rows.max(1)) as usize).saturating_sub(schema.inputs());
    let count =
        BINS.1.min((rows / ROWS_PER_BIN) as usize / (schema.outputs() / 2).max(1)).min(room / numeric.max(1));
    for column in schema.columns.iter_mut().filter(|_| count >= BINS.0) {
        let (Kind::Number(Scale { middle, spread }) | Kind::Date(Scale { middle, spread })) = column.holds
        else {
            continue;
        };
        let (edges, date) = (edges(points(&column.name), count), matches!(column.holds, Kind::Date(_)));
        // One bin would only repeat the standardized value.
        if edges.len() > 2 {
            column.holds = Kind::Binned(Bins { middle, spread, edges, date });
        }
    }
}

/// The distinct edges of `count` bins with equal weights.
fn edges(mut points: Vec<(f32, f64)>, count: usize) -> Vec<f32> {
    points.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let mut total = 0.0;
    for (_, weight) in &mut points {
        total += *weight;
        *weight = total;
    }
    let edge = |step: usize| {
        let below = points.partition_point(|(_, weight)| *weight < total * step as f64 / count as f64);
        points.get(below).or(points.last()).map(|(value, _)| *value)
    };
    let mut edges: Vec<f32> = (0..=count).filter_map(edge).collect();
    edges.dedup();
    edges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_means_of_ten_values_and_hide_an_outlier() {
        let scale = Scale { middle: 30.0, spread: 17.0 };
        let mut values: Vec<f32> = (0..60_u8).map(f32::from).collect();
        values.push(8300.0);
        assert_eq!(quantiles(values, scale), [9.5, 17.5, 25.5, 33.5, 41.5, 49.5]);
        assert_eq!(quantiles(vec![1.0; 49], scale), [0.0; 0]);
    }

    #[test]
    fn no_quantile_mixes_a_few_doses_with_the_zeros_of_the_others() {
        for patients in 1..120 {
            let values = (0..600_u16).map(|at| if at < patients { f32::from(437 + at) } else { 0.0 });
            let found = quantiles(values.collect(), Scale { middle: 10.0, spread: 70.0 });
            // The mean of the ten lowest doses is 441.5.
            assert!(
                found.len() == 33 && found.iter().all(|one| *one == 0.0 || *one >= 441.5),
                "{patients}: {found:?}"
            );
        }
    }

    #[test]
    fn edges_follow_the_sites_in_proportion_to_their_rows() {
        let small = (100..104_u8).map(|value| (f32::from(value), 1.0));
        let large = (0..12_u8).map(|value| (f32::from(value), 1.0));
        assert_eq!(edges(small.chain(large).collect(), 4), [0.0, 3.0, 7.0, 11.0, 103.0]);
        assert_eq!(edges(vec![(0.0, 9.0), (1.0, 1.0)], 4), [0.0, 1.0]);
    }
}
