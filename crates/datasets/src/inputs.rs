//! Turns a row's values, one for each input column, into a model's inputs.

use driftless_compute::Expand;
use driftless_protocol::agreed::manifest::{Kind, Scale, Schema};

use crate::reading::Dialect;

/// Standardized inputs are clamped to this magnitude, so that one misplaced decimal point cannot ruin the shared
/// model.
pub const LIMIT: f32 = 10.0;
/// The same for a network with bins, unless a column's bins reach further. It sees few rows beyond, and its predictions for them are wild.
const NETWORK_LIMIT: f32 = 3.0;

/// The magnitude that a standardized input may always have. An exact fit has no limit.
#[must_use]
pub fn input_limit(schema: &Schema, dialect: Dialect, is_exact: bool) -> f32 {
    match dialect {
        _ if is_exact => f32::MAX,
        Dialect::Strict if schema.has_bins() => NETWORK_LIMIT,
        _ => LIMIT,
    }
}

/// The least and the greatest standardized value of a column, for an [`input_limit`].
pub(crate) fn bounds(kind: &Kind, limit: f32) -> [f32; 2] {
    let edges = if let Kind::Binned(bins) = kind { &bins.edges[..] } else { &[] };
    let reached = kind.scale().into_iter().flat_map(|scale| edges.iter().map(move |edge| scale.apply(*edge)));
    reached
        .map(|edge| edge.clamp(-LIMIT, LIMIT))
        .fold([-limit, limit], |[low, high], edge| [low.min(edge), high.max(edge)])
}

/// The input columns of a schema. A column's value is its number, its days or the index of its category, or else NaN.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Inputs(Vec<Input>);

#[derive(Clone, Debug, PartialEq)]
struct Input {
    count: usize,
    /// `None` for categories.
    scale: Option<Scale>,
    bounds: [f32; 2],
    ramps: Vec<(Scale, f32)>,
}

impl Inputs {
    pub(crate) fn of(schema: &Schema, dialect: Dialect, is_exact: bool) -> Inputs {
        let kinds = schema.columns.iter().map(|column| &column.holds).filter(|kind| kind.inputs() > 0);
        let limit = input_limit(schema, dialect, is_exact);
        Inputs(
            kinds
                .map(|kind| Input {
                    count: kind.inputs(),
                    scale: kind.scale(),
                    bounds: bounds(kind, limit),
                    ramps: kind.ramps().collect(),
                })
                .collect(),
        )
    }

    /// The number of values in a row.
    pub(crate) fn width(&self) -> usize {
        self.0.len()
    }

    /// Appends the inputs of one column.
    pub(crate) fn expand_column(&self, at: usize, value: f32, into: &mut Vec<f32>) {
        let (Input { count, scale, bounds, ramps }, first) = (&self.0[at], into.len());
        into.resize(first + count, 0.0);
        match scale {
            _ if value.is_nan() => {}
            None => into[first + value as usize] = 1.0,
            Some(scale) => {
                into[first] = scale.apply(value).clamp(bounds[0], bounds[1]);
                for (input, (bin, offset)) in into[first + 1..].iter_mut().zip(ramps) {
                    *input = bin.apply(value).clamp(-1.0, 1.0) + offset;
                }
            }
        }
    }
}

impl Expand for Inputs {
    fn expand(&self, values: &[f32], into: &mut Vec<f32>) {
        values.iter().enumerate().for_each(|(at, value)| self.expand_column(at, *value, into));
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::manifest::Bins;

    use super::*;

    #[test]
    fn bins_widen_a_limit_up_to_the_usual_one() {
        let binned = |edges: &[f32]| {
            Kind::Binned(Bins { middle: 10.0, spread: 2.0, edges: edges.into(), date: false })
        };
        assert_eq!(bounds(&binned(&[8.0, 10.0, 24.0]), 3.0), [-3.0, 7.0]);
        assert_eq!(bounds(&binned(&[-90.0, 10.0, 11.0]), 3.0), [-10.0, 3.0]);
        assert_eq!(bounds(&binned(&[-90.0, 10.0, 90.0]), LIMIT), [-10.0, 10.0]);
        assert_eq!(bounds(&Kind::Number(Scale { middle: 10.0, spread: 2.0 }), 3.0), [-3.0, 3.0]);
    }
}
