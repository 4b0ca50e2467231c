//! The ten-row rule for what is not a category: a private schema shows no statistic and no class of fewer rows or groups.

use std::collections::HashMap;

use driftless_protocol::agreed::manifest::{Schema, Target};

use super::{Table, codes};
use crate::categories::Categories;
use crate::cell::Cell;
use crate::disclosure::{MIN_RECORDS, without_outliers};
use crate::encode::group_of;
use crate::error::{TableError, count};
use crate::marks::Mark;
use crate::matching::same_columns;
use crate::sheet::Sheet;
use crate::survey::{Column, Moments};

/// For each of the surveyed `columns`, the sums over those of its numbers or dates that a private schema may depend on.
pub(super) fn disclosed_moments(
    sheets: &[Sheet],
    columns: &[Column],
    group: Option<usize>,
) -> Result<Vec<Moments>, TableError> {
    let (mut values, mut records, mut row) = (vec![Vec::new(); columns.len()], HashMap::new(), 0);
    for sheet in sheets {
        let (positions, marks) = (same_columns(&sheets[0], sheet)?, Mark::all(sheet)?);
        sheet.rows::<TableError>(&mut |_, cells| {
            row += 1;
            // The rows without a group may all be of one subject.
            let record = group.map_or(row, |at| {
                *records.entry(group_of(&cells[positions[at]], marks[positions[at]])).or_insert(row)
            });
            for ((values, column), at) in values.iter_mut().zip(columns).zip(&positions) {
                let value = match (column.numbers.count, column.dates.count) {
                    (1.., _) => marks[*at].number(&cells[*at], ""),
                    (_, 1..) => marks[*at].date(&cells[*at], ""),
                    _ => continue,
                };
                // The survey has reported any invalid cell.
                values.extend(value.ok().flatten().map(|value| (record, value)));
            }
            Ok(())
        })?;
    }
    let moments = |values: Vec<(u32, f32)>| {
        let mut moments = Moments::default();
        without_outliers(&values).into_iter().for_each(|value| moments.add(value));
        moments
    };
    Ok(values.into_iter().map(moments).collect())
}

impl Table<'_> {
    /// What the rule counts.
    pub(super) fn unit(&self) -> &'static str {
        if self.options.private && self.roles.group.is_some() { "groups" } else { "rows" }
    }

    /// Merges the label's rare classes into `(other)`, unless the user has named them. Returns a note if there are any.
    pub(super) fn hide_rare_classes(
        &self,
        sheets: &[Sheet],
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
        let counted = codes::count(sheets, &[(at, self.columns[at].others > 0)], self.roles.group)?;
        let frequent = counted.iter().flat_map(|codes| codes.sorted()).filter(|code| !code.is_rare());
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
