//! Turns a row's values, one for each input column, into a model's inputs.

use driftless_compute::Expand;
use driftless_protocol::agreed::manifest::{Scale, Schema};

/// Standardized inputs are clamped to this magnitude, so that one misplaced decimal point cannot ruin the shared
/// model.
pub const LIMIT: f32 = 10.0;

/// The largest magnitude of a standardized input. An exact fit has none.
pub(crate) fn limit(is_exact: bool) -> f32 {
    if is_exact { f32::MAX } else { LIMIT }
}

/// The input columns of a schema, and their [`limit`]. A column's value is its number, its days or the index of its category, or else NaN.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Inputs(Vec<Input>, f32);

#[derive(Clone, Debug, PartialEq)]
struct Input {
    count: usize,
    /// `None` for categories.
    scale: Option<Scale>,
    ramps: Vec<(Scale, f32)>,
}

impl Inputs {
    pub(crate) fn of(schema: &Schema, is_exact: bool) -> Inputs {
        let kinds = schema.columns.iter().map(|column| &column.holds).filter(|kind| kind.inputs() > 0);
        Inputs(
            kinds
                .map(|kind| Input {
                    count: kind.inputs(),
                    scale: kind.scale(),
                    ramps: kind.ramps().collect(),
                })
                .collect(),
            limit(is_exact),
        )
    }

    /// The number of values in a row.
    pub(crate) fn width(&self) -> usize {
        self.0.len()
    }

    /// Appends the inputs of one column.
    pub(crate) fn expand_column(&self, at: usize, value: f32, into: &mut Vec<f32>) {
        let (Input { count, scale, ramps }, first) = (&self.0[at], into.len());
        into.resize(first + count, 0.0);
        match scale {
            _ if value.is_nan() => {}
            None => into[first + value as usize] = 1.0,
            Some(scale) => {
                into[first] = scale.apply(value).clamp(-self.1, self.1);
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
