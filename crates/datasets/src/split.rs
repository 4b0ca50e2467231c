//! Splits a table into training and validation rows by a hash, so that a row stays on its side when others are added, removed
//! or repeated.

use std::collections::HashMap;
use std::path::Path;

use driftless_compute::{Expand, RowShape, Table};
use driftless_protocol::agreed::manifest::Schema;

use crate::encode::{Encoded, short_hash};
use crate::error::{TableError, count};
use crate::reading::Dialect;

/// One in this many records is for validation.
const ONE_IN: u64 = 10;
/// The lowest hash of a validation record.
const FIRST_VALIDATED: u64 = u64::MAX - u64::MAX / ONE_IN;

/// How rows with the same inputs and label are split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeats {
    /// They stay together, unless the columns have so few combinations that different subjects must share them.
    Together,
    /// Each is placed by itself. One row then never affects the side of another, as differential privacy requires.
    Apart,
}

/// Splits the `rows` of a session with this seed. Errors name the `path`.
///
/// # Errors
/// Fails if the rows cannot be put on two sides.
pub fn split(
    rows: Encoded,
    path: &Path,
    (schema, dialect): (&Schema, Dialect),
    seed: [u8; 32],
    repeats: Repeats,
) -> Result<Table, TableError> {
    let count = rows.labels.len();
    if repeats == Repeats::Apart {
        rows.profile.check_groups(path)?;
    }
    let group = |at: usize| rows.group(at);
    let are_apart = repeats == Repeats::Apart
        || has_few_combinations(&rows, dialect)
        || dialect == Dialect::Strict && has_mixed_labels(&rows);
    let (mut seen, mut bytes, mut inputs) = (HashMap::new(), Vec::new(), Vec::new());
    let mut hash = |at: usize| {
        if let Some(group) = group(at) {
            return short_hash(&[&seed[..], &group.to_le_bytes()].concat());
        }
        bytes.clear();
        bytes.extend(seed);
        // Adding 0 turns -0 into 0.
        compared(&rows, at, dialect, &mut inputs)
            .iter()
            .for_each(|value| bytes.extend_from_slice(&bits(value + 0.0).to_le_bytes()));
        bytes.extend(rows.labels[at].to_le_bytes());
        if are_apart {
            let copy: &mut u32 = seen.entry(short_hash(&bytes)).or_default();
            *copy += 1;
            bytes.extend(copy.to_le_bytes());
        }
        short_hash(&bytes)
    };
    let mut order: Vec<(u64, usize)> = (0..count).map(|at| (hash(at), at)).collect();
    order.sort_unstable();
    let (lowest, highest) = match order[..] {
        [(lowest, _), .., (highest, _)] if lowest < highest => (lowest, highest),
        _ => {
            let reason = format!(
                "it has {count} usable rows; training and validation need two different rows or groups"
            );
            return Err(TableError::file(path, reason));
        }
    };
    // A tiny table still gets a record on each side.
    let first_validated = FIRST_VALIDATED.clamp(lowest + 1, highest);
    let training = order.partition_point(|(hash, _)| *hash < first_validated);
    let records = order.chunk_by(|one, next| one.0 == next.0 && group(one.1).is_some());
    let record_ends = records.scan(0, |end, record| {
        *end += record.len() as u32;
        Some(*end)
    });
    let record_ends = record_ends.collect();
    let mut values = Vec::with_capacity(rows.values.len());
    order.iter().for_each(|(_, at)| values.extend_from_slice(rows.row(*at)));
    let labels = order.iter().map(|(_, at)| rows.labels[*at]).collect();
    let shape = RowShape { inputs: schema.inputs(), classes: schema.outputs() };
    Ok(Table::of_records((values, Box::new(rows.inputs)), labels, (record_ends, training), shape, seed))
}

/// What is compared of a row: its values, or in an earlier dialect its inputs, for which `buffer` is used.
fn compared<'a>(rows: &'a Encoded, at: usize, dialect: Dialect, buffer: &'a mut Vec<f32>) -> &'a [f32] {
    if dialect == Dialect::Strict {
        return rows.row(at);
    }
    buffer.clear();
    rows.inputs.expand(rows.row(at), buffer);
    buffer
}

/// The bits of a value, which are the same for every NaN on every machine.
fn bits(value: f32) -> u32 {
    if value.is_nan() { u32::MAX } else { value.to_bits() }
}

/// Record-level privacy protects a group only if all its rows are known to belong to it.
pub(crate) fn check_groups(path: &Path, schema: &Schema, ungrouped: u64) -> Result<(), TableError> {
    let Some(group) = schema.group_column().filter(|_| ungrouped > 0) else {
        return Ok(());
    };
    let (name, rows) = (&group.name, count(ungrouped, "row"));
    let reason = format!(
        "the privacy budget protects all rows with the same {name} as one record, but {name} is missing in {rows}. Fill it in, \
         or if that column has another name here, join with --rename OWN={name}"
    );
    Err(TableError::file(path, reason))
}

/// Whether equal rows are to be expected by chance, as with a few yes-or-no columns. Keeping those together would take whole
/// combinations out of the training set.
fn has_few_combinations(rows: &Encoded, dialect: Dialect) -> bool {
    let (count, mut buffer) = (rows.labels.len(), Vec::new());
    let counts = |mut keys: Vec<u64>| {
        keys.sort_unstable();
        keys.chunk_by(u64::eq).map(|equal| equal.len() as f64).collect::<Vec<_>>()
    };
    // The chance that two rows are equal, if the columns are independent. Repeating the table does not change it.
    let mut chance = 1.0;
    for column in 0..rows.inputs.width() {
        let key_of = |at: usize| {
            buffer.clear();
            match dialect {
                Dialect::Strict => buffer.push(rows.row(at)[column]),
                _ => rows.inputs.expand_column(column, rows.row(at)[column], &mut buffer),
            }
            key(&buffer)
        };
        chance *= counts((0..count).map(key_of).collect()).iter().map(|rows| rows * rows).sum::<f64>()
            / (count as f64 * count as f64);
        if chance * (count as f64) < 0.5 {
            return false;
        }
    }
    chance * counts((0..count).map(|at| key(compared(rows, at, dialect, &mut buffer))).collect()).len() as f64
        >= 0.5
}

/// Whether equal inputs often have different labels, which shows that they are no copies. If the rows with one label were held out
/// together, training would see only the others, and the better a model fitted, the worse it would validate.
fn has_mixed_labels(rows: &Encoded) -> bool {
    let mut keyed: Vec<(u64, u32)> =
        rows.labels.iter().enumerate().map(|(at, label)| (key(rows.row(at)), *label)).collect();
    keyed.sort_unstable();
    let is_mixed = |equal: &&[(u64, u32)]| equal[0].1 != equal[equal.len() - 1].1;
    let mixed: usize = keyed.chunk_by(|one, next| one.0 == next.0).filter(is_mixed).map(<[_]>::len).sum();
    mixed as u64 * ONE_IN > keyed.len() as u64
}

/// A quick hash, to count equal values.
fn key(values: &[f32]) -> u64 {
    values.iter().fold(0, |key: u64, value| {
        (key.rotate_left(31) ^ u64::from(bits(*value))).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    })
}
