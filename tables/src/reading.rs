//! The options with which a table's files are read.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Manifest;

use crate::spelling::key;

/// How cells are interpreted. A session keeps the dialect of its rules, so that its samples never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Sessions under rules 5.
    Rules5,
    /// Percentages are fractions, times are in UTC, `None` and `-` can be categories, and unknown categories are accepted.
    /// Hidden sheets and the index of pandas are skipped, and merged cells and all scalar types of Parquet are read.
    #[default]
    Rules6,
}

/// Separates a column's name from one of its values in a key of [`Reading::renamed`]. No name contains it.
const SEPARATOR: char = '\0';

/// How a table's files are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// How cells are interpreted.
    pub dialect: Dialect,
    /// The sheet of each workbook. By default it is the first that holds a table.
    pub sheet: Option<String>,
    /// The name in the session of each column that has another one in the files. This struct cannot gain a field, so the entries of
    /// [`Reading::map_value`] are here too.
    pub renamed: BTreeMap<String, String>,
}

impl Reading {
    /// What the functions without a `Reading` parameter use.
    pub(crate) const RULES_5: Reading =
        Reading { dialect: Dialect::Rules5, sheet: None, renamed: BTreeMap::new() };

    /// Reads the value `own` as `value` in a column, which is given by either of its names.
    pub fn map_value(&mut self, column: &str, own: &str, value: &str) {
        self.renamed.insert(format!("{column}{SEPARATOR}{own}"), value.into());
    }

    /// The own name and the session's name of each renamed column.
    pub(crate) fn renamed_columns(&self) -> impl Iterator<Item = (&String, &String)> {
        self.renamed.iter().filter(|(own, _)| !own.contains(SEPARATOR))
    }

    /// The mapped values, each as its column's name in the session, the own value and the session's.
    pub(crate) fn mapped_values(&self) -> impl Iterator<Item = [&str; 3]> {
        self.renamed.iter().filter_map(|(entry, value)| {
            let (column, own) = entry.split_once(SEPARATOR)?;
            let renamed = self.renamed_columns().find(|(name, _)| key(name) == key(column));
            Some([renamed.map_or(column, |(_, name)| name), own, value])
        })
    }

    /// Adds the names and values of a site's `training` files, as far as a file with these `columns` needs them and they are not set.
    pub fn inherit(&mut self, training: &Reading, columns: &[String]) {
        let has = |name: &str| columns.iter().any(|column| key(column) == key(name));
        for (own, name) in training.renamed_columns() {
            let is_given =
                self.renamed_columns().any(|given| key(given.0) == key(own) || key(given.1) == key(name));
            let is_free = !has(name) || training.renamed_columns().any(|(other, _)| key(other) == key(name));
            if has(own) && is_free && !is_given {
                self.renamed.insert(own.clone(), name.clone());
            }
        }
        let given: Vec<String> = self.mapped_values().map(|[column, ..]| key(column)).collect();
        for [column, own, value] in
            training.mapped_values().filter(|[column, ..]| !given.contains(&key(column)))
        {
            let renamed =
                self.renamed_columns().find(|(_, name)| key(name) == key(column)).map(|(own, _)| own.clone());
            if let Some(column) = renamed.or(has(column).then(|| column.into())) {
                self.map_value(&column, own, value);
            }
        }
    }

    /// How a session reads files.
    #[must_use]
    pub fn of(manifest: &Manifest, sheet: Option<&str>) -> Reading {
        let dialect = if manifest.features().normalized_cells { Dialect::Rules6 } else { Dialect::Rules5 };
        Reading { dialect, sheet: sheet.map(str::to_owned), renamed: BTreeMap::new() }
    }
}
