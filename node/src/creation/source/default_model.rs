//! Chooses between a linear model and an MLP for private tables. Few rows, and DP-SGD, usually do better with the linear one.

use std::path::PathBuf;

use driftless_compute::{Batch, Data};
use driftless_protocol::agreed::manifest::{Bins, Kind, Scale, Schema};
use driftless_protocol::model::Model;

use crate::creation::tables::Wanted;
use crate::engine::quality::Quality;
use crate::engine::table::TableReader;
use crate::engine::validator::{Measured, train_alone};
use crate::error::CommandError;
use crate::privacy::{Budget, Unit};
use crate::session::node::NodeError;
use crate::terminal::output::Output;

/// The MLP is the default from so many training rows at all sites, for classes and for a numeric label, ...
const MANY_ROWS: [u64; 2] = [2500, 9000];
/// ... if so many of them are probably not of the commonest class.
const MANY_CASES: f64 = 250.0;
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

/// Returns the `mlp` or a linear model, for which it may take the bins out of the reader's schema. The creator's files are `data`.
pub(super) fn default_model(
    mlp: Model,
    reader: &mut TableReader,
    data: &[PathBuf],
    (own_rows, all_rows): (u64, Option<u64>),
    budget: Option<Budget>,
    output: Output,
) -> Result<Model, CommandError> {
    let linear = |schema: &Schema| Wanted::Linear.for_table(schema).map_err(CommandError::Usage);
    let measure = |model| -> Result<Option<Measured>, CommandError> {
        let Data::Rows(table) = reader.open(data)? else { return Ok(None) };
        let is_judged = table.validation_rows() >= MIN_VALIDATED;
        Ok(is_judged
            .then(|| train_alone(model, &reader.schema, None, table))
            .transpose()
            .map_err(NodeError::from)?)
    };
    let many = MANY_ROWS[usize::from(reader.schema.outputs() == 1)];
    let has_enough = || -> Result<bool, CommandError> {
        let Some(rows) = all_rows else { return Ok(own_rows >= MANY_OWN_ROWS) };
        Ok(rows >= many
            && (reader.schema.outputs() == 1
                || rows as f64 * share_of_cases(&reader.open(data)?) >= MANY_CASES))
    };
    let reason = match budget.map(|budget| budget.unit) {
        Some(Unit::Record) => "which suffers least from noise",
        Some(Unit::Site) => return Ok(mlp),
        None if has_enough()? => return Ok(mlp),
        None => match measure(linear(&reader.schema)?)?.zip(measure(mlp)?) {
            Some((of_linear, of_mlp))
                if of_mlp.loss <= CLEARLY_BETTER * of_linear.loss
                    && explained(&of_mlp) >= explained(&of_linear) + MIN_GAIN =>
            {
                return Ok(mlp);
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
    linear(&reader.schema)
}

/// The share of the training rows that are not of the commonest class, less its standard error.
fn share_of_cases(data: &Data) -> f64 {
    let Data::Rows(table) = data else { return 0.0 };
    let Batch::Rows { labels, .. } = table.rows(0..table.training_rows() as usize) else { return 0.0 };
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
