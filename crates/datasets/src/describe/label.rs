//! Finds the label column, and its classes or its scale.

use driftless_protocol::agreed::manifest::{Gaps, Schema, Target};

use super::Table;
use crate::categories::Categories;
use crate::cell::Cell;
use crate::error::{CellError, TableError, some};
use crate::marks::{EXACT_INTEGERS, Mark};
use crate::matching::usual_labels;
use crate::{spelling, survey};

/// The most distinct integers in a label that is inferred as classes. With more, the task is regression.
const NUMBERED: usize = 20;

impl Table<'_> {
    /// The index of the label column.
    pub(super) fn label(&self) -> Result<usize, TableError> {
        let names = self.sheet.names();
        if let Some(label) = self.roles.label {
            return Ok(label);
        }
        let mut usual = if self.sheet.has_header() { usual_labels(self.sheet) } else { Vec::new() };
        let named = [self.roles.unsurveyed(), self.roles.numeric.clone()].concat();
        usual.retain(|at| !named.contains(at));
        if let Some(first) = usual.first() {
            return Ok(*usual.iter().find(|at| self.is_label(**at)).unwrap_or(first));
        }
        // Constant columns, such as remarks, may follow the label.
        let says = |at: &usize| self.says_something(*at) && !named.contains(at);
        let last = (0..names.len()).rev().find(says).unwrap_or(names.len() - 1);
        if self.is_label(last) && !named.contains(&last) {
            return Ok(last);
        }
        let fits = |at: &usize| (self.is_label(*at) && !named.contains(at)) || *at == last;
        let fitting: Vec<String> = (0..=last).filter(fits).map(|at| names[at].clone()).collect();
        let fitting = some(&fitting);
        let reason =
            format!("cannot tell which column is the label; choose one with --label NAME from {fitting}");
        Err(TableError::file(self.sheet.path(), reason))
    }

    /// Whether a column varies between rows.
    fn says_something(&self, at: usize) -> bool {
        let column = &self.columns[at];
        let many = |count: Option<usize>| count.is_none_or(|count| count > 1);
        let words = column.others > 0
            && many(column.words.as_ref().map(|words| words.len() + column.placeholders.len()));
        words || many(column.few.as_ref().map(Vec::len)) || column.dates.count > 0 || column.truths > 0
    }

    /// Whether a column could be the label.
    fn is_label(&self, at: usize) -> bool {
        let column = &self.columns[at];
        match self.options.outputs {
            Some(1) => column.others == 0 && column.dates.count == 0 && column.truths == 0,
            outputs => {
                let most = outputs.unwrap_or((self.rows as usize / 3).clamp(2, Schema::MAX_WORDS));
                self.classes(column).is_some_and(|classes| classes.len() <= most)
            }
        }
    }

    /// The names of a column's classes, if it has some.
    fn classes(&self, column: &survey::Column) -> Option<Vec<String>> {
        if column.dates.count > 0 {
            return None;
        }
        let mut classes = Vec::new();
        if column.truths < column.numbers.count {
            let few = column.few.as_ref()?;
            let many = self.options.outputs.is_none() && few.len() > NUMBERED;
            if many || few.iter().any(|number| number.fract() != 0.0) {
                return None;
            }
            match column.numbers.most < EXACT_INTEGERS {
                true => classes.extend(few.iter().map(f32::to_string)),
                false => {
                    let codes = super::codes::count(column, false, self.records);
                    let names = codes.sorted().into_iter().map(|code| code.name().to_owned());
                    classes.extend(names.filter(|name| crate::number::plain(name).is_some()));
                }
            }
        }
        column.words.as_ref()?;
        let mut words = column.spellings();
        if column.others > 0 {
            words.extend(column.placeholders.iter().cloned());
            words.sort_by_key(|word| spelling::key(word));
        }
        classes.extend(words);
        Some(classes)
    }

    /// The label's classes, or its scale for regression.
    pub(super) fn target(&self, at: usize) -> Result<Target, TableError> {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        if column.filled == 0 {
            let what = if self.rows == 0 { "there are no rows below the header" } else { "it is empty" };
            return Err(TableError::file(
                self.sheet.path(),
                format!("the label {name} cannot be used: {what}"),
            ));
        }
        let is_class = |placeholder| column.others > 0 || self.options.classes.contains(placeholder);
        let placeholder = column.first_placeholder.filter(|_| !column.placeholders.iter().all(is_class));
        if let (Some(line), Gaps::Refused) = (column.first_missing.or(placeholder), self.options.gaps) {
            return Err(self.cell(line, CellError::NoLabel { column: name.clone() }));
        }
        let file = |reason: String| TableError::file(self.sheet.path(), reason);
        let classes = self.classes(column).filter(|_| self.options.outputs != Some(1));
        if let Some(class) = &self.options.one_vs_rest {
            let classes = classes.unwrap_or_default();
            let found = Categories::new(&classes).find(&Cell::Text(class), Mark::PLAIN);
            let unknown = || {
                file(format!(
                    "the label {name} has no class {class:?} for --one-vs-rest; it has {}",
                    some(&classes)
                ))
            };
            return Ok(Target::Classes(vec![
                classes[found.ok_or_else(unknown)? as usize].clone(),
                Schema::OTHER.into(),
            ]));
        }
        let many = (self.rows as usize / 3).max(2);
        let Some(mut classes) = classes.filter(|all| self.options.outputs.is_some() || all.len() <= many)
        else {
            return match &column.odd {
                Some((line, text)) => {
                    Err(self.cell(*line, CellError::Number { column: name.clone(), text: text.clone() }))
                }
                None if self.options.outputs.is_none_or(|outputs| outputs == 1)
                    && column.numbers.count > 0 =>
                {
                    Ok(Target::Value(self.scale(&self.moments[at])))
                }
                None => Err(file(format!(
                    "the label {name} does not hold classes: choose another column with --label, or use a \
                         regression model"
                ))),
            };
        };
        for class in &self.options.classes {
            let known = classes.iter().any(|known| spelling::key(known) == spelling::key(class));
            classes.extend((!known).then(|| class.clone()));
        }
        let Some(outputs) = self.options.outputs else {
            return match classes.len() {
                0 | 1 if !self.options.is_summary => Err(file(format!(
                    "the label {name} is the same in all rows, so there is nothing to learn"
                ))),
                _ => Ok(Target::Classes(classes)),
            };
        };
        // This site may lack some of the class numbers that others have.
        let numbered = |name: &String| name.parse::<usize>().is_ok_and(|class| class < outputs);
        if classes.len() < outputs && classes.iter().all(numbered) {
            classes = (0..outputs).map(|class| class.to_string()).collect();
        }
        match classes.len() == outputs {
            true => Ok(Target::Classes(classes)),
            false => Err(file(format!(
                "the label {name} has {} classes ({}), but the model has {outputs}: omit the model's \
                     sizes, or choose another column with --label",
                classes.len(),
                some(&classes)
            ))),
        }
    }
}
