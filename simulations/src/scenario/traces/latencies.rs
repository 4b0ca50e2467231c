//! The latency matrix: one-way latencies from the region of each row to the region of each column.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::Span;

use super::Table;
use crate::network::Link;
use crate::scenario::{Scenario, ScenarioError, one_millisecond};
use crate::setup::Setup;

/// The most pairs of regions that a warning names.
const MAX_NAMED: usize = 4;

impl Scenario {
    /// Gives every pair of peers the latency that the matrix has for their regions.
    pub(in crate::scenario) fn apply_latencies(
        &self,
        setup: &mut Setup,
        regions: &[String],
        warnings: &mut Vec<String>,
    ) -> Result<(), ScenarioError> {
        let Some(path) = &self.network.latency_matrix else { return Ok(()) };
        let (path, used) = (self.path(path), regions.iter().map(String::as_str).collect());
        let latencies = read(&Table::read(&path)?, &used)?;
        let mut warn = |cell: Option<Span>, what: &str, advice: &str| {
            let pairs = self.name_pairs(&used, |pair| latencies.get(&pair).copied() == cell);
            warnings.extend(pairs.map(|pairs| format!("{} has {what} {pairs}; {advice}", path.display())));
        };
        if self.network.latency == one_millisecond() {
            warn(None, "no latency", "those links get 1ms, so fill in the cells or set `network.latency`");
        }
        warn(
            Some(Span::ZERO),
            "a latency of 0",
            "if it was not measured, empty the cells and set `network.latency`",
        );
        for (from, a) in regions.iter().enumerate() {
            for (to, b) in regions.iter().enumerate().filter(|(to, _)| *to != from) {
                if let Some(latency) = latencies.get(&(a.as_str(), b.as_str())) {
                    setup.special.push((from, to, Link { latency: *latency, ..setup.link }));
                }
            }
        }
        Ok(())
    }

    /// Names the pairs of different regions that are `wanted` and have no entry in `between`, if there are any.
    fn name_pairs<'a>(
        &self,
        regions: &BTreeSet<&'a str>,
        wanted: impl Fn((&'a str, &'a str)) -> bool,
    ) -> Option<String> {
        let is_given = |a: &str, b: &str| {
            self.network.between.iter().any(|link| link.regions == [a, b] || link.regions == [b, a])
        };
        let pairs = regions.iter().flat_map(|from| regions.iter().map(move |to| (*from, *to)));
        let mut pairs = pairs.filter(|&(from, to)| from != to && wanted((from, to)) && !is_given(from, to));
        let mut named: Vec<_> =
            pairs.by_ref().take(MAX_NAMED).map(|(from, to)| format!("from {from:?} to {to:?}")).collect();
        if let more @ 1.. = pairs.count() {
            named.push(format!("and for {more} more"));
        }
        (!named.is_empty()).then(|| named.join(", "))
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
