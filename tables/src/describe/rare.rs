//! The ten-row rule for what is not a category: a private schema shows no statistic and no class of fewer rows or groups.

use driftless_protocol::agreed::manifest::{Schema, Target};

use super::Table;
use super::codes::{self, RARE};
use crate::categories::Categories;
use crate::cell::Cell;
use crate::encode::group_of;
use crate::error::{TableError, count};
use crate::marks::Mark;
use crate::matching::same_columns;
use crate::sheet::Sheet;

impl Table<'_> {
    /// What the rule counts.
    pub(super) fn unit(&self) -> &'static str {
        if self.choices.private && self.roles.group.is_some() { "groups" } else { "rows" }
    }

    /// For each column, whether too few rows or groups have a value for its statistics to be shown.
    pub(super) fn sparse_columns(&self, sheets: &[Sheet]) -> Result<Vec<bool>, TableError> {
        let Some(group) = self.roles.group.filter(|_| self.choices.private) else {
            return Ok(self
                .columns
                .iter()
                .map(|column| self.choices.private && column.filled < RARE as u64)
                .collect());
        };
        let (mut holders, mut row) = (vec![Vec::new(); self.columns.len()], 0);
        for sheet in sheets {
            let (positions, marks) = (same_columns(self.sheet, sheet)?, Mark::all(sheet)?);
            sheet.rows::<TableError>(&mut |_, cells| {
                row += 1;
                let group = group_of(&cells[positions[group]], marks[positions[group]]).unwrap_or(row);
                for (groups, at) in holders.iter_mut().zip(&positions) {
                    groups.extend(
                        (groups.len() < RARE && !cells[*at].is_blank() && !groups.contains(&group))
                            .then_some(group),
                    );
                }
                Ok(())
            })?;
        }
        Ok(holders.iter().map(|groups| groups.len() < RARE).collect())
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
        if !self.choices.private || self.choices.one_vs_rest.is_some() || classes.iter().all(is_plain) {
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
            "fewer than {RARE} {} have {} of {}, which is therefore not named; --classes NAME... names a class",
            self.unit(),
            count((before - classes.len()) as u64, "value"),
            self.sheet.names()[at]
        );
        classes.push(Schema::OTHER.into());
        if (classes.len() < 2 && !self.choices.is_summary)
            || self.options.outputs.is_some_and(|all| all != classes.len())
        {
            return Err(TableError::file(self.sheet.path(), text));
        }
        Ok(Some(format!("warning: {text}. Until then it is learned as {}", Schema::OTHER)))
    }
}
