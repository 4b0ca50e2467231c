//! The latency matrix: one-way latencies from the region of each row to the region of each column.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::Span;

use super::Table;
use crate::network::Link;
use crate::scenario::{Scenario, ScenarioError};
use crate::setup::Setup;

impl Scenario {
    /// Gives every pair of peers the latency that the matrix has for their regions.
    pub(in crate::scenario) fn apply_latencies(
        &self,
        setup: &mut Setup,
        regions: &[String],
    ) -> Result<(), ScenarioError> {
        let Some(path) = &self.network.latency_matrix else { return Ok(()) };
        let latencies = read(&Table::read(&self.path(path))?, &regions.iter().map(String::as_str).collect())?;
        for (from, a) in regions.iter().enumerate() {
            for (to, b) in regions.iter().enumerate().filter(|(to, _)| *to != from) {
                if let Some(latency) = latencies.get(&(a.as_str(), b.as_str())) {
                    setup.special.push((from, to, Link { latency: *latency, ..setup.link }));
                }
            }
        }
        Ok(())
    }
}

/// The latencies between these regions, except for empty cells.
fn read<'a>(
    table: &Table,
    regions: &BTreeSet<&'a str>,
) -> Result<BTreeMap<(&'a str, &'a str), Span>, ScenarioError> {
    let mut latencies = BTreeMap::new();
    for from in regions {
        let rows: Vec<usize> = (0..table.rows.len()).filter(|row| &table.rows[*row][0] == *from).collect();
        let (&[row], Some(1..)) = (&rows[..], table.column(from)) else {
            return Err(table.wrong(format!(
                "the region {from:?} needs exactly one row and one column: add them, or change its group's \
                 `region`"
            )));
        };
        for to in regions {
            let latency = table.cell(row, to, |text| quantity::span_in(Span::millis(1), text))?;
            latencies.extend(latency.map(|latency| ((*from, *to), latency)));
        }
    }
    Ok(latencies)
}
