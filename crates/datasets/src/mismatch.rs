//! Decides whether a column's numbers can be what the session means by them.

use driftless_protocol::agreed::manifest::Scale;

use crate::cell::Cell;
use crate::inputs::LIMIT;
use crate::moments::Moments;

/// The fewest values from which a column is judged.
pub(crate) const FEWEST: u64 = 10;
/// Means that differ by this factor, together with their deviations, show another unit.
const OTHER_UNIT: f64 = 5.0;

/// Whether a mean and a deviation are both multiplied by about the same large factor, as pounds are against kilograms.
fn is_one_factor([mean, deviation]: [f64; 2]) -> bool {
    mean.max(1.0 / mean) > 1.8 && (0.8..1.25).contains(&(mean / deviation))
}

/// Whether the numbers are plainly in another unit than the session's: most would be clamped, or they are all scaled.
pub(crate) fn has_other_unit(numbers: &Moments, scale: Scale) -> bool {
    let (middle, spread) = (f64::from(scale.middle), f64::from(scale.spread));
    let (shift, factors) =
        ((numbers.mean() - middle).abs() / spread, [numbers.mean() / middle, numbers.deviation() / spread]);
    let are_larger = shift > 3.0 && factors.iter().all(|factor| *factor > OTHER_UNIT);
    // A site with the lowest values of a skewed column has a smaller deviation too, but by another factor.
    let are_smaller =
        shift > 1.5 && factors.iter().all(|factor| (f64::MIN_POSITIVE..1.0 / OTHER_UNIT).contains(factor));
    numbers.count >= FEWEST
        && (shift > f64::from(LIMIT)
            || shift > 3.0 && is_one_factor(factors)
            || are_larger
            || are_smaller && factors[1] < 1.5 * factors[0])
}

/// Whether a site's column is plainly another site's times a large factor.
pub(crate) fn is_multiple(larger: Scale, smaller: Scale) -> bool {
    let factors = [larger.middle / smaller.middle, larger.spread / smaller.spread].map(f64::from);
    let are_apart = larger.middle - smaller.middle > 2.0 * (larger.spread + smaller.spread);
    let is_large = factors[0] > OTHER_UNIT && (0.5..2.0).contains(&(factors[0] / factors[1]));
    smaller.middle > 1.5 * smaller.spread && (is_large || are_apart && is_one_factor(factors))
}

/// How a column's numbers differ from the session's, if they are far off.
pub(crate) fn unlike(numbers: &Moments, scale: &Scale, is_date: bool) -> Option<String> {
    let spread = f64::from(scale.spread);
    let (shift, ratio) =
        ((numbers.mean() - f64::from(scale.middle)).abs() / spread, numbers.deviation() / spread);
    let text = |value: f64| match is_date {
        true => Cell::Date(value).to_text(),
        false => format!("{value:.2e}").parse::<f64>().unwrap_or(value).to_string(),
    };
    let (own, session) = (text(numbers.mean()), text(scale.middle.into()));
    match numbers.least == numbers.most {
        _ if numbers.count < FEWEST => None,
        true => (shift > 0.3).then(|| {
            format!("is {own} in every row, but has a mean of {session} in the session. If it was not measured, leave its cells empty")
        }),
        false => (shift > 3.0 || ratio > 10.0 || (shift > 1.0 && ratio < 1.0 / OTHER_UNIT)).then(|| {
            format!(
                "has a mean of {own} here, and of {session} in the session, with a scale of {}. Check its unit, and \
                 that the columns have not shifted",
                scale.spread
            )
        }),
    }
}
