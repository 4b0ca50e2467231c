//! The ten-row rule for what is not a category: a private schema shows no statistic and no class of fewer rows or groups.

use driftless_protocol::agreed::manifest::{Schema, Target};

use super::Table;
use crate::bins::quantiles;
use crate::categories::Categories;
use crate::cell::Cell;
use crate::disclosure::{MIN_RECORDS, without_outliers};
use crate::encode::short_hash;
use crate::error::{TableError, count};
use crate::marks::Mark;
use crate::moments::Moments;
use crate::survey::Column;

/// The sums over those of a column's numbers or dates that a private schema may depend on, and its quantiles before they are rounded.
pub(super) fn disclosed(column: &Column, records: &[u32], has_groups: bool) -> (Moments, Vec<f64>) {
    if column.numbers.count + column.dates.count == 0 {
        return Default::default();
    }
    let cells = records.iter().zip(&column.cells).filter(|(_, cell)| !cell.value.is_nan());
    let mut values: Vec<(u32, f32)> = cells.map(|(record, cell)| (*record, cell.value)).collect();
    let (mut moments, mut kept) = (Moments::default(), without_outliers(&values));
    kept.iter().for_each(|value| moments.add(*value));
    if has_groups {
        // Each group gives one of its values, at random.
        values.sort_by_key(|(record, _)| *record);
        let groups = values.chunk_by(|one, next| one.0 == next.0);
        let drawn = groups.map(|group| group[short_hash(&group[0].0.to_le_bytes()) as usize % group.len()]);
        kept = without_outliers(&drawn.collect::<Vec<_>>());
    }
    (moments, quantiles(kept))
}

impl Table<'_> {
    /// What the rule counts.
    pub(super) fn unit(&self) -> &'static str {
        if self.options.private && self.roles.group.is_some() { "groups" } else { "rows" }
    }

    /// Merges the label's rare classes into `(other)`, unless the user has named them. Returns a note if there are any.
    pub(super) fn hide_rare_classes(
        &self,
        at: usize,
        target: &mut Target,
    ) -> Result<Option<String>, TableError> {
        let Target::Classes(classes) = target else { return Ok(None) };
        // Yes and no, and classes that are merely numbered, are no values of a row.
        let is_plain = |class: &String| {
            ["yes", "no", "true", "false"].contains(&class.to_lowercase().as_str())
                || class.parse().is_ok_and(|number: usize| number <= classes.len())
        };
        if !self.options.private || self.options.one_vs_rest.is_some() || classes.iter().all(is_plain) {
            return Ok(None);
        }
        let counted = self.codes(at);
        let frequent = counted.sorted().into_iter().filter(|code| !code.is_rare());
        let shown = frequent.map(|code| code.name()).chain(self.options.classes.iter().map(String::as_str));
        let known = Categories::new(classes);
        let shown: Vec<u32> = shown.filter_map(|name| known.find(&Cell::Text(name), Mark::PLAIN)).collect();
        let (before, mut position) = (classes.len(), 0..);
        classes
            .retain(|class| position.next().is_some_and(|at| shown.contains(&at)) && class != Schema::OTHER);
        if classes.len() == before {
            return Ok(None);
        }
        let text = format!(
            "fewer than {MIN_RECORDS} {} have {} of {}, which is therefore not named; --classes NAME... names a class",
            self.unit(),
            count((before - classes.len()) as u64, "value"),
            self.sheet.names()[at]
        );
        classes.push(Schema::OTHER.into());
        if (classes.len() < 2 && !self.options.is_summary)
            || self.options.outputs.is_some_and(|all| all != classes.len())
        {
            return Err(TableError::file(self.sheet.path(), text));
        }
        Ok(Some(format!("warning: {text}. Until then it is learned as {}", Schema::OTHER)))
    }
}
