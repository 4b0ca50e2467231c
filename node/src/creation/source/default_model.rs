//! Chooses between a linear model and an MLP for private tables. Few rows, and DP-SGD, usually do better with the linear one.

use std::path::PathBuf;

use driftless_compute::{Batch, Data};
use driftless_protocol::agreed::manifest::{Bins, Kind, Scale, Schema};
use driftless_protocol::model::Model;

use crate::creation::tables::Wanted;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::quality::Quality;
use driftless_runtime::engine::table::TableReader;
use driftless_runtime::engine::validator::{Measured, train_alone};
use driftless_runtime::privacy::{Budget, Unit};
use driftless_runtime::session::node::NodeError;

/// The MLP is the default from so many training rows at all sites, for classes and for a numeric label, ...
const MANY_ROWS: [u64; 2] = [2500, 9000];
/// ... if so many of them are probably not of the commonest class.
const MANY_CASES: f64 = 250.0;
/// With two classes and fewer rows of the rarer one than this, 16 bins for each column would overfit.
const CASES_FOR_ALL_BINS: f64 = 4000.0;
/// A column is bell-shaped if its quartiles are this close to those of a normal distribution, in standard deviations.
const QUARTILE_TOLERANCE: f32 = 0.15;
const NORMAL_QUARTILES: [f32; 3] = [-0.674, 0.0, 0.674];
/// If the rows of the other sites are unknown, the creator needs this many.
const MANY_OWN_ROWS: u64 = 1000;
/// With fewer, it must have at most this share of the linear model's loss on the creator's validation rows, ...
const CLEARLY_BETTER: f64 = 0.8;
/// ... gain this share of the base rate's loss, since the ratio of two tiny losses is mostly chance, ...
const MIN_GAIN: f64 = 0.03;
/// ... and be judged on this many rows.
const MIN_VALIDATED: u64 = 20;
/// A linear model keeps its bins if it removes this share of the base rate's loss. Otherwise they would fit the label's noise.
const WELL_EXPLAINED: f64 = 0.5;

/// Returns the `mlp` or a linear model, and may take bins out of the reader's schema. The creator's files are `data`.
pub(super) fn default_model(
    mlp: &Wanted,
    reader: &mut TableReader,
    data: &[PathBuf],
    (own_rows, all_rows): (u64, Option<u64>),
    budget: Option<Budget>,
    output: Output,
) -> Result<Model, CommandError> {
    let sized = |model: &Wanted, schema: &Schema| model.for_table(schema).map_err(CommandError::Usage);
    let measure = |model| -> Result<Option<Measured>, CommandError> {
        let Data::Rows(table) = reader.open(data)? else { return Ok(None) };
        let model = sized(model, &reader.schema)?;
        let is_judged = table.validation_rows() >= MIN_VALIDATED;
        Ok(is_judged
            .then(|| train_alone(model, &reader.schema, None, table))
            .transpose()
            .map_err(NodeError::from)?)
    };
    let many = MANY_ROWS[usize::from(reader.schema.outputs() == 1)];
    let cases = all_rows.unwrap_or(own_rows) as f64 * share_of_cases(&reader.open(data)?);
    let has_enough = all_rows.map_or(own_rows >= MANY_OWN_ROWS, |rows| {
        rows >= many && (reader.schema.outputs() == 1 || cases >= MANY_CASES)
    });
    let reason = match budget.map(|budget| budget.unit) {
        Some(Unit::Record) => "which suffers least from noise",
        Some(Unit::Site) => return sized(mlp, &reader.schema),
        None if has_enough => {
            if reader.schema.outputs() == 2 && cases < CASES_FOR_ALL_BINS && widen_bins(&mut reader.schema) {
                output.note("note: bell-shaped columns keep half of their bins, because more would fit the noise of so few cases; --model mlp keeps all");
            }
            return sized(mlp, &reader.schema);
        }
        None => match measure(&Wanted::Linear)?.zip(measure(mlp)?) {
            Some((of_linear, of_mlp))
                if of_mlp.loss <= CLEARLY_BETTER * of_linear.loss
                    && explained(&of_mlp) >= explained(&of_linear) + MIN_GAIN =>
            {
                return sized(mlp, &reader.schema);
            }
            measured
                if reader.schema.has_bins()
                    && measured
                        .as_ref()
                        .is_none_or(|(of_linear, _)| explained(of_linear) < WELL_EXPLAINED) =>
            {
                remove_bins(&mut reader.schema);
                "and has no bins, because more would fit the noise of so few rows"
            }
            _ => "because an MLP is not clearly better on this small table",
        },
    };
    output.note(&format!("note: the model is linear, {reason}; --model mlp trains an MLP"));
    sized(&Wanted::Linear, &reader.schema)
}

/// The share of the training rows that are not of the commonest class, less its standard error.
fn share_of_cases(data: &Data) -> f64 {
    let Data::Rows(table) = data else { return 0.0 };
    let Batch::Rows { labels, .. } = table.rows(0..table.training_rows() as usize) else { return 0.0 };
    if table.shape().classes == 1 {
        return 0.0;
    }
    let mut counts = vec![0; table.shape().classes];
    labels.iter().for_each(|class| counts[*class as usize] += 1);
    let cases = (labels.len() - counts.into_iter().max().unwrap_or(0)) as f64;
    (cases - cases.sqrt()) / labels.len() as f64
}

/// R², or McFadden's pseudo-R² for classes.
fn explained(measured: &Measured) -> f64 {
    match &measured.quality {
        Quality::Values(values) => values.r2,
        Quality::Classes(found) => {
            let shares = found.classes.iter().map(|class| class.rows as f64 / measured.rows as f64);
            let entropy: f64 = shares.filter(|share| *share > 0.0).map(|share| -share * share.ln()).sum();
            if entropy > 0.0 { 1.0 - measured.loss / entropy } else { 0.0 }
        }
    }
}

fn remove_bins(schema: &mut Schema) {
    for column in &mut schema.columns {
        if let Kind::Binned(Bins { middle, spread, date, .. }) = column.holds {
            column.holds = if date { Kind::Date } else { Kind::Number }(Scale { middle, spread });
        }
    }
}

/// Joins 16 bins into 8 where a column is bell-shaped. Other columns need them, since their standardized value is a poor input.
/// Returns whether anything has changed.
fn widen_bins(schema: &mut Schema) -> bool {
    let before = schema.inputs();
    for column in &mut schema.columns {
        let Kind::Binned(Bins { middle, spread, edges, .. }) = &mut column.holds else { continue };
        let is_normal = |(at, expected): (usize, f32)| {
            ((edges[at] - *middle) / *spread - expected).abs() < QUARTILE_TOLERANCE
        };
        if edges.len() == 17 && [4, 8, 12].into_iter().zip(NORMAL_QUARTILES).all(is_normal) {
            *edges = edges.iter().copied().step_by(2).collect();
        }
    }
    schema.inputs() < before
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::manifest::{Column, Gaps, Label, Target};

    use super::*;

    /// A normal distribution has its quartiles at 0.67 standard deviations, and a uniform one at 0.87.
    #[test]
    fn only_a_bell_shaped_column_loses_every_second_edge() {
        let schema = |quartile: f32, step| {
            let edges =
                (-8..=8_i8).step_by(step).map(|at| 50.0 + 10.0 * quartile * f32::from(at) / 4.0).collect();
            let holds = Kind::Binned(Bins { middle: 50.0, spread: 10.0, edges, date: false });
            let label = Label { name: "y".into(), holds: Target::Classes(vec!["a".into(), "b".into()]) };
            Schema {
                label,
                gaps: Gaps::Filled,
                columns: vec![Column { name: "x".into(), holds }],
                balanced: false,
            }
        };
        for (quartile, step) in [(0.67, 2), (0.87, 1)] {
            let mut found = schema(quartile, 1);
            assert_eq!((widen_bins(&mut found), found), (step == 2, schema(quartile, step)));
        }
    }
}
