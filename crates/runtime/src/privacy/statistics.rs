//! Replaces a schema's column statistics by differentially private ones.
//!
//! No bounds on the values are known, so a column's centre is its median and its scale is the upper quartile of the distances to that.
//! Both are chosen from fixed grids by the exponential mechanism, which costs epsilon^2 / 8 of zero-concentrated differential
//! privacy (Cesar and Rogers 2021, arXiv 2004.07223). A category or a numeric column stays listed if its count with Gaussian noise
//! passes a threshold.

use driftless_protocol::agreed::manifest::{Kind, Scale, Schema, Target};
use rand::distr::weighted::WeightedIndex;
use rand::rngs::StdRng;
use rand_distr::{Distribution, StandardNormal};

use super::Terms;
use super::accountant::whole_rho;
use super::budget::secret_random;

/// The share of delta for the chance that a category passes the threshold although it is only just frequent enough to be tested.
pub(crate) const DELTA_SHARE: f64 = 0.1;
/// Categories of fewer records are not in the schema to begin with.
const TESTED: f64 = 10.0;
/// How much less likely than the median a value outside all rows should be, in nats.
const MARGIN: f64 = 20.0;
/// With a smaller margin than this, a column's centre and scale would be hardly better than a guess.
const MIN_MARGIN: f64 = 6.0;
/// The share of a numeric column's cost that is for the number of its values.
const COUNT_SHARE: f64 = 0.2;
/// The least and the most of a budget that the statistics take.
const SHARES: (f64, f64) = (0.03, 0.3);

/// The outcome of adding noise.
pub struct Noised {
    /// The cost, as rho.
    pub cost: f64,
    /// The share of the budget.
    pub share: f64,
    /// Whether the statistics may be far off, because the rows are too few.
    pub is_rough: bool,
    /// The columns that lost all their categories, or have too few values.
    pub removed: Vec<String>,
}

/// Adds the noise. `values` has one list for each column, and last for the label, with at most one value of each of the `rows`
/// records.
pub fn add_noise(
    schema: &mut Schema,
    values: &[Vec<f32>],
    rows: usize,
    terms: Terms,
) -> Result<Noised, String> {
    add_noise_from(secret_random()?, schema, values, rows, terms)
}

fn add_noise_from(
    mut random: StdRng,
    schema: &mut Schema,
    values: &[Vec<f32>],
    rows: usize,
    terms: Terms,
) -> Result<Noised, String> {
    let is_regression = matches!(schema.label.holds, Target::Value(_));
    let columns = (schema.columns.iter().filter(|column| column.holds.inputs() > 0).count()
        + usize::from(is_regression)) as f64;
    let whole = whole_rho(terms.budget, terms.delta * (1.0 - DELTA_SHARE));
    if whole == 0.0 {
        return Err(
            "the privacy budget is too small for column statistics; describe the columns with --schema"
                .into(),
        );
    }
    let wanted = columns * (MARGIN / rows as f64).powi(2) / whole;
    let share = wanted.clamp(SHARES.0, SHARES.1);
    let rho = share * whole / columns;
    // Two quantiles share the rest of a column's rho.
    let (epsilon, count_sigma) =
        ((4.0 * (1.0 - COUNT_SHARE) * rho).sqrt(), (0.5 / (COUNT_SHARE * rho)).sqrt());
    // A column without gaps stays, however small the table is.
    let fewest = (2.0 * MIN_MARGIN / epsilon).min(rows as f64 - 5.0 * count_sigma);
    let sigma = (0.5 / rho).sqrt();
    let threshold = TESTED + sigma * (2.0 * (columns / (terms.delta * DELTA_SHARE)).ln()).sqrt();
    let (centres, mut removed) = (centres(), Vec::new());
    for (column, values) in schema.columns.iter_mut().zip(values) {
        let is_kept = match &mut column.holds {
            Kind::Number(scale) | Kind::Date(scale) => {
                *scale = private_scale(values, &centres, epsilon, &mut random)?;
                let normal: f64 = StandardNormal.sample(&mut random);
                values.len() as f64 + count_sigma * normal >= fewest
            }
            Kind::Category(names) => {
                let mut counts = vec![0.0; names.len()];
                values.iter().for_each(|at| counts[*at as usize] += 1.0);
                let mut passes = counts.into_iter().map(|count| {
                    let normal: f64 = StandardNormal.sample(&mut random);
                    count + sigma * normal >= threshold
                });
                names.retain(|name| passes.next() == Some(true) && name != Schema::OTHER);
                names.push(Schema::OTHER.into());
                names.len() > 1
            }
            Kind::Binned(_) => return Err("the edges of bins cannot be given noise".into()),
            Kind::Time(_) => return Err("a Cox model cannot have a privacy budget".into()),
            Kind::Group | Kind::Ignored => true,
        };
        if !is_kept {
            column.holds = Kind::Ignored;
            removed.push(column.name.clone());
        }
    }
    if let (Target::Value(scale), Some(values)) = (&mut schema.label.holds, values.last()) {
        *scale = private_scale(values, &centres, epsilon, &mut random)?;
    }
    Ok(Noised { cost: share * whole, share, is_rough: wanted > 3.0 * SHARES.1, removed })
}

/// Candidates in ascending order, each with the logarithm of its prior weight.
type Grid = Vec<(f32, f64)>;

/// All numbers of three digits from 1e-7 to 1e13. Round numbers of ordinary size are the likeliest.
fn centres() -> Grid {
    let positive = (-9..=10).flat_map(|exponent| (100..1000).map(move |digits| (exponent, digits)));
    let positive: Grid = positive
        .map(|(exponent, digits): (i32, i32)| {
            let zeros = i32::from(digits % 10 == 0) + i32::from(digits % 100 == 0);
            (decimal(digits, exponent), 2.3 * f64::from(zeros) - 0.5 * f64::from((exponent + 1).abs()))
        })
        .collect();
    let negative = positive.iter().rev().map(|(value, prior)| (-value, prior - 2.0));
    negative.chain([(0.0, 7.0)]).chain(positive.iter().copied()).collect()
}

fn decimal(digits: i32, exponent: i32) -> f32 {
    (f64::from(digits) * 10_f64.powi(exponent)) as f32
}

fn private_scale(values: &[f32], centres: &Grid, epsilon: f64, random: &mut StdRng) -> Result<Scale, String> {
    let middle = quantile(0.5, values, centres, epsilon, random)?;
    // Without the zeros, a column that mostly has one value still gets the scale of the others. Their median would be too
    // small if half of the values lie next to the centre.
    let distances: Vec<f32> =
        values.iter().map(|value| (value - middle).abs()).filter(|distance| *distance > 0.0).collect();
    // The scale is likeliest to be a quarter of the centre, or 1 if the centre says little because it is near zero.
    let near =
        |spread: f32, likeliest: f32| -1.5 * (f64::from(spread) / f64::from(likeliest)).ln().abs().powf(0.8);
    let prior = |spread: f32| match middle.abs() {
        0.0 | 1.0 => near(spread, 1.0),
        size if size < 1.0 => near(spread, size / 4.0).max(near(spread, 1.0) - 1.0),
        size => near(spread, size / 4.0),
    };
    let spreads = (-9..=12).flat_map(|exponent| {
        [10, 12, 15, 20, 25, 30, 40, 50, 60, 80].map(|digits| decimal(digits, exponent))
    });
    let spreads: Grid = spreads.map(|spread| (spread, prior(spread))).collect();
    Ok(Scale { middle, spread: quantile(0.75, &distances, &spreads, epsilon, random)? })
}

/// Samples a candidate near a quantile of the values, which are rounded to the grid first. `share` is at least a half. One
/// more value moves each candidate's distance in ranks by at most `share`, up or down.
fn quantile(
    share: f64,
    values: &[f32],
    grid: &Grid,
    epsilon: f64,
    random: &mut StdRng,
) -> Result<f32, String> {
    let mut counts = vec![0.0; grid.len()];
    for value in values {
        let above = grid.partition_point(|(candidate, _)| candidate < value).clamp(1, grid.len() - 1);
        counts[above - usize::from(value - grid[above - 1].0 < grid[above].0 - value)] += 1.0;
    }
    let (rank, mut below) = (share * values.len() as f64, 0.0);
    let weights = grid.iter().zip(counts).map(|((_, prior), count)| {
        let distance = f64::max(below - rank, rank - below - count).max(0.0);
        below += count;
        (prior - epsilon * distance / (2.0 * share)).exp()
    });
    Ok(grid[WeightedIndex::new(weights).map_err(|error| error.to_string())?.sample(random)].0)
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::manifest::{Column, Gaps, Label};
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn scales_are_close_for_measurements_years_and_flags() {
        let (mut random, centres) = (StdRng::seed_from_u64(1), centres());
        let mut scale = |value: fn(u16) -> f32| {
            private_scale(&(0..400).map(value).collect::<Vec<f32>>(), &centres, 0.2, &mut random).unwrap()
        };
        // Three quarters of a uniform column lie within 3/8 of its range from the centre.
        let small = scale(|at| 0.002 + 1e-5 * f32::from(at));
        assert!((small.middle - 0.004).abs() < 3e-4 && (1e-3..2.1e-3).contains(&small.spread), "{small:?}");
        let years = scale(|at| f32::from(1980 + at % 41));
        assert!(years.middle == 2000.0 && (12.0..=20.0).contains(&years.spread), "{years:?}");
        // A larger scale is 25 ranks off, which costs 3.3 nats. With the prior, they all have a chance of 8%.
        let exact =
            (0..100).filter(|_| scale(|at| f32::from(at % 4 == 0)) == Scale { middle: 0.0, spread: 1.0 });
        assert!(exact.count() >= 85);
        let two_values = scale(|at| f32::from(at % 2 * 2));
        assert!((0.8..=2.5).contains(&two_values.spread), "{two_values:?}");
    }

    #[test]
    fn a_column_of_twenty_values_in_two_thousand_rows_gets_no_scale() {
        let column = |at: usize| Column {
            name: at.to_string(),
            holds: Kind::Number(Scale { middle: 0.0, spread: 1.0 }),
        };
        let label = Label { name: "y".into(), holds: Target::Classes(vec!["a".into(), "b".into()]) };
        let schema =
            Schema { label, gaps: Gaps::Filled, columns: (0..4).map(column).collect(), balanced: false };
        let values = [2000_u16, 20, 400, 2000].map(|count| (0..count).map(f32::from).collect());
        let terms = Terms { noise: 1.0, clip: 1.0, budget: 8.0, delta: 1e-5 };
        for seed in 0..10 {
            let noised =
                add_noise_from(StdRng::seed_from_u64(seed), &mut schema.clone(), &values, 2000, terms);
            assert_eq!(noised.unwrap().removed, ["1"]);
        }
    }

    /// With an epsilon of 1, one more value may change the odds of two outcomes by a factor of e at most.
    #[test]
    fn one_value_changes_the_odds_of_a_quantile_by_epsilon() {
        let (mut random, grid) = (StdRng::seed_from_u64(2), vec![(0.0, 0.0), (1.0, 0.0), (2.0, 0.0)]);
        for share in [0.5, 0.75] {
            let mut odds = |values: &[f32]| {
                let drawn: Vec<f32> =
                    (0..100_000).map(|_| quantile(share, values, &grid, 1.0, &mut random).unwrap()).collect();
                let count = |value: f32| drawn.iter().filter(|one| **one == value).count() as f64;
                (count(2.0) / count(0.0)).ln()
            };
            let change = odds(&[1.0, 1.0, 1.0, 1.0, 2.0]) - odds(&[1.0; 4]);
            assert!((change - 1.0).abs() < 0.1, "{share}: {change}");
        }
    }
}
