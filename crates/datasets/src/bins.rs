//! Chooses the bins of numeric columns, with which a small network can learn thresholds (Gorishniy et al. 2022, arXiv 2203.05556).

use driftless_protocol::agreed::manifest::{Bins, Kind, Scale, Schema};

use crate::disclosure::MIN_RECORDS;

/// The fewest and the most bins of a column.
const BINS: (usize, usize) = (4, 32);
/// With fewer rows in each bin, for every two classes, a model would fit their noise.
const ROWS_PER_BIN: u64 = 100;
/// The columns of a wide table share this many bins, since each lengthens every update.
const MOST_BINS: usize = 4096;

/// Evenly spaced quantiles of a column, in ascending order. A short column has none.
///
/// Each is the mean of ten neighbouring values, or a value that ten records have. `values` has at most one for each record, and no outlier.
pub(crate) fn quantiles(mut values: Vec<f32>) -> Vec<f64> {
    let steps = (values.len() / MIN_RECORDS).saturating_sub(1).min(2 * BINS.1);
    if steps < BINS.0 {
        return Vec::new();
    }
    values.sort_unstable_by(f32::total_cmp);
    let quantile = |step: usize| {
        // The outermost values are left out, since one of them could dominate its mean.
        let first = MIN_RECORDS / 2 + step * (values.len() - 2 * MIN_RECORDS) / steps;
        let pooled = &values[first..first + MIN_RECORDS];
        // A frequent value is known, so it could be subtracted from a mean.
        let is_frequent = |value: &&f32| {
            values.get(values.partition_point(|other| other < value) + MIN_RECORDS - 1) == Some(value)
        };
        match pooled.iter().find(is_frequent) {
            Some(frequent) => f64::from(*frequent),
            None => pooled.iter().map(|value| f64::from(*value)).sum::<f64>() / MIN_RECORDS as f64,
        }
    };
    (0..=steps).map(quantile).collect()
}

/// The same, rounded to a hundredth or so of the column's scale, which must not be zero.
pub(crate) fn rounded(quantiles: &[f64], scale: Scale) -> Vec<f32> {
    let factor = 10_f64.powi(2 - scale.spread.log10().floor() as i32);
    quantiles.iter().map(|quantile| ((quantile * factor).round() / factor) as f32).collect()
}

/// Gives the numeric columns of a table with so many `rows` bins at their `quantiles`.
pub fn add_bins_at(schema: &mut Schema, rows: u64, quantiles: &std::collections::BTreeMap<String, Vec<f32>>) {
    add_bins(schema, rows, |name| {
        quantiles.get(name).into_iter().flatten().map(|value| (*value, 1.0)).collect()
    });
}

/// Gives the numeric columns of a table of this many `rows`  bins. `points` has the quantiles of a column at all
/// sites, each with the number of rows that it stands for.
pub(crate) fn add_bins(schema: &mut Schema, rows: u64, points: impl Fn(&str) -> Vec<(f32, f64)>) {
    let numeric = schema.columns.iter().filter(|column| column.holds.scale().is_some());
    let varied = numeric.filter(|column| edges(points(&column.name), BINS.1).len() > 2).count();
    let count = ((rows / ROWS_PER_BIN) as usize / (schema.outputs() / 2).max(1))
        .min(MOST_BINS / varied.max(1))
        .clamp(BINS.0, BINS.1);
    for column in &mut schema.columns {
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
    use crate::disclosure::without_outliers;

    fn quantiles(values: Vec<f32>, scale: Scale) -> Vec<f32> {
        rounded(&super::quantiles(without_outliers(&(0..).zip(values).collect::<Vec<_>>())), scale)
    }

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
                found.len() >= 59 && found.iter().all(|one| *one == 0.0 || *one >= 441.5),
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
