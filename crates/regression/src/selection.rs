//! Chooses the rows that a site's sums cover, by the ten-record rule.
//!
//! The sums of a category are the sums of its rows, and the same holds for a class, and for the exceptions in a number that is nearly
//! constant. Each of these is a *cell*. A site leaves out the rows of a cell in which it has fewer than ten records, unless the sums are
//! masked and some site has voted that it has ten.

use driftless_datasets::{Encoded, Records};

use crate::design::{Design, Family};

/// A row of a site's table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub index: usize,
    /// The same for all rows of one group.
    pub record: u32,
}

/// Some rows of a table, in the order of their records.
#[derive(Debug)]
pub(crate) struct Selection {
    pub rows: Vec<Row>,
    /// For each input and last for the label, whether rows were left out because of it.
    pub causes: Vec<bool>,
}

impl Selection {
    /// The rows without a missing value. A missing time counts as the label's.
    pub(crate) fn complete(design: &Design, table: &Encoded) -> Selection {
        let mut order: Vec<usize> = (0..table.labels.len()).collect();
        order.sort_by_key(|index| table.group(*index));
        let (mut rows, mut causes) = (Vec::new(), vec![false; design.inputs.len() + 1]);
        let is_same = |one: &usize, next: &usize| {
            table.group(*one).is_some() && table.group(*one) == table.group(*next)
        };
        for (indices, record) in order.chunk_by(is_same).zip(0..) {
            for index in indices.iter().copied() {
                let values = table.row(index).iter().chain(table.times.get(index));
                let missing = values.zip(&mut causes).filter(|(value, _)| value.is_nan());
                if missing.map(|(_, cause)| *cause = true).count() == 0 {
                    rows.push(Row { index, record });
                }
            }
        }
        Selection { rows, causes }
    }

    pub(crate) fn records(&self) -> usize {
        self.rows.chunk_by(|one, next| one.record == next.record).count()
    }

    /// These rows without those of the small cells that have no `votes`. Also returns which cells have ten records then.
    pub(crate) fn without_small_cells(
        &self,
        design: &Design,
        table: &Encoded,
        votes: &[f32],
    ) -> (Selection, Vec<bool>) {
        let mut kept = Selection { rows: self.rows.clone(), causes: vec![false; self.causes.len()] };
        // Leaving out rows can make another cell small.
        loop {
            let medians: Vec<f32> = (0..design.inputs.len()).map(|input| kept.median(table, input)).collect();
            let cells = |row: &Row| cells(design, table, &medians, row.index);
            let mut counts = vec![Records::default(); design.class_cells.end];
            kept.rows.iter().for_each(|row| cells(row).for_each(|(_, cell)| counts[cell].add(row.record)));
            let is_small =
                |cell: usize| !counts[cell].are_enough() && votes.get(cell).is_none_or(|votes| *votes == 0.0);
            let before = kept.rows.len();
            kept.rows.retain(|row| {
                cells(row)
                    .filter(|(_, cell)| is_small(*cell))
                    .map(|(input, _)| kept.causes[input] = true)
                    .count()
                    == 0
            });
            if kept.rows.len() == before {
                return (kept, counts.iter().map(Records::are_enough).collect());
            }
        }
    }

    fn median(&self, table: &Encoded, input: usize) -> f32 {
        let mut values: Vec<f32> = self.rows.iter().map(|row| table.row(row.index)[input]).collect();
        if values.is_empty() {
            0.0
        } else {
            *values.select_nth_unstable_by(self.rows.len() / 2, f32::total_cmp).1
        }
    }
}

/// The cells of a row, each after the index of its input. No sum is about the censored rows alone.
fn cells<'a>(
    design: &'a Design,
    table: &'a Encoded,
    medians: &'a [f32],
    index: usize,
) -> impl Iterator<Item = (usize, usize)> + 'a {
    let inputs =
        design.inputs.iter().zip(table.row(index)).enumerate().filter_map(|(at, (input, value))| match input
            .categories()
        {
            [] => (*value != medians[at]).then_some((at, input.first_cell)),
            _ => Some((at, input.first_cell + *value as usize)),
        });
    let class = table.labels[index] as usize;
    let has_cell = !design.class_cells.is_empty() && (design.family != Family::Cox || class == 1);
    inputs.chain(has_cell.then(|| (design.inputs.len(), design.class_cells.start + class)))
}
