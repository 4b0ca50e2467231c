//! Splits a table into training and validation rows by a hash, so that a row stays on its side when others are added, removed
//! or repeated.

use std::collections::HashMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Schema;

use crate::encode::{Encoded, read_with_groups, short_hash};
use crate::error::{TableError, count};
use crate::reading::Reading;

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

/// A table with its training rows first.
#[derive(Debug)]
pub struct Split {
    /// All rows.
    pub rows: Encoded,
    /// Where each record of the training rows ends. A record is a group, or a row that has none.
    pub record_ends: Vec<u32>,
}

/// Reads and splits the files of a session with this seed.
///
/// # Errors
/// Fails if a value does not fit the schema, or if the rows cannot be put on two sides.
pub fn split(
    paths: &[PathBuf],
    schema: &Schema,
    reading: &Reading,
    seed: [u8; 32],
    repeats: Repeats,
) -> Result<Split, TableError> {
    let (table, groups) = read_with_groups(paths, schema, reading)?;
    let (count, inputs) = (table.labels.len(), schema.inputs());
    if repeats == Repeats::Apart {
        check_groups(&paths[0], schema, groups.iter().filter(|group| group.is_none()).count() as u64)?;
    }
    let row = |at: usize| &table.features[at * inputs..(at + 1) * inputs];
    let group = |at: usize| groups.get(at).copied().flatten();
    let are_apart = repeats == Repeats::Apart || has_few_combinations(&table, schema);
    let (mut seen, mut bytes) = (HashMap::new(), Vec::new());
    let mut hash = |at: usize| {
        if let Some(group) = group(at) {
            return group_hash(seed, group);
        }
        bytes.clear();
        bytes.extend(seed);
        // Adding 0 turns -0 into 0.
        row(at).iter().for_each(|value| bytes.extend_from_slice(&(value + 0.0).to_le_bytes()));
        bytes.extend(table.labels[at].to_le_bytes());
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
            return Err(TableError::file(&paths[0], reason));
        }
    };
    // A tiny table still gets a record on each side.
    let first_validated = FIRST_VALIDATED.clamp(lowest + 1, highest);
    let training = &order[..order.partition_point(|(hash, _)| *hash < first_validated)];
    let records = training.chunk_by(|one, next| one.0 == next.0 && group(one.1).is_some());
    let record_ends = records.scan(0, |end, record| {
        *end += record.len() as u32;
        Some(*end)
    });
    let mut features = Vec::with_capacity(table.features.len());
    order.iter().for_each(|(_, at)| features.extend_from_slice(row(*at)));
    let labels = order.iter().map(|(_, at)| table.labels[*at]).collect();
    Ok(Split { record_ends: record_ends.collect(), rows: Encoded { features, labels } })
}

fn group_hash(seed: [u8; 32], group: u64) -> u64 {
    short_hash(&[&seed[..], &group.to_le_bytes()].concat())
}

/// The fewest records among the first validation `rows`, given the number of rows of each group.
pub(crate) fn records_in_validation_rows(groups: &HashMap<u64, u64>, seed: [u8; 32], rows: u64) -> u64 {
    let mut order: Vec<(u64, u64)> =
        groups.iter().map(|(group, size)| (group_hash(seed, *group), *size)).collect();
    order.sort_unstable();
    let first_validated = FIRST_VALIDATED.min(order.last().map_or(0, |(hash, _)| *hash));
    let (mut records, mut left) = (0, rows);
    for (_, size) in order.iter().filter(|(hash, _)| *hash >= first_validated) {
        records += u64::from(left > 0);
        left = left.saturating_sub(*size);
    }
    // The rows that are left have no group.
    records + left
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
fn has_few_combinations(table: &Encoded, schema: &Schema) -> bool {
    let (inputs, rows) = (schema.inputs(), table.labels.len() as f64);
    let counts = |range: Range<usize>| {
        let mut counts: HashMap<Vec<u32>, f64> = HashMap::new();
        for row in table.features.chunks(inputs) {
            *counts.entry(row[range.clone()].iter().map(|value| value.to_bits()).collect()).or_default() +=
                1.0;
        }
        counts
    };
    // The chance that two rows are equal, if the columns are independent. Repeating the table does not change it.
    let (mut chance, mut start) = (1.0, 0);
    for end in schema.columns.iter().scan(0, |end, column| {
        *end += column.holds.inputs();
        Some(*end)
    }) {
        chance *= counts(start..end).values().map(|count| count * count).sum::<f64>() / (rows * rows);
        start = end;
        if chance * rows < 0.5 {
            return false;
        }
    }
    chance * counts(0..inputs).len() as f64 >= 0.5
}
