//! Looks up a cell among the categories of a column, whatever its spelling.

use std::collections::HashMap;

use driftless_protocol::agreed::manifest::Schema;

use crate::cell::Cell;
use crate::marks::Mark;

/// The listed categories of a column, or the classes of the label.
#[derive(Debug, Default)]
pub(crate) struct Categories {
    exact: HashMap<String, u32>,
    by_key: HashMap<String, u32>,
    /// The index of [`Schema::OTHER`].
    pub other: Option<u32>,
    /// Whether any category is not a number, so that `None` and `-` are words too.
    pub has_words: bool,
}

impl Categories {
    pub(crate) fn new(names: &[String]) -> Categories {
        let mut all = Categories::default();
        for (name, position) in names.iter().zip(0..) {
            all.exact.insert(name.clone(), position);
            all.by_key.entry(Mark::PLAIN.code(&Cell::Text(name)).0).or_insert(position);
            match name == Schema::OTHER {
                true => all.other = Some(position),
                false => all.has_words |= !Cell::Text(name).is_value(),
            }
        }
        all
    }

    /// The index of a listed category.
    pub(crate) fn find(&self, cell: &Cell<'_>, mark: Mark) -> Option<u32> {
        let exact = if let Cell::Text(text) = cell { self.exact.get(*text) } else { None };
        let by_key = || self.by_key.get(&mark.code(cell).0);
        // Schemas under rules 5 list numbers with the precision of an f32, and classes that are amounts are listed as numbers.
        let is_listed_so = || mark.is_rules_5() || crate::number::amount(&cell.to_text()).is_some();
        let rounded =
            || self.by_key.get(&mark.number(cell, "").ok()??.to_string()).filter(|_| is_listed_so());
        exact.or_else(by_key).or_else(rounded).copied()
    }
}
