//! The options with which a table's files are read.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Manifest;
use serde::{Deserialize, Serialize};

use crate::decoding::TextEncoding;
use crate::spelling::key;

/// How cells are interpreted. A session keeps the dialect of its rules, so that its samples never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    /// Sessions under rules 5.
    Rules5,
    /// Percentages are fractions, times are in UTC, `None` and `-` can be categories, and unknown categories are accepted.
    /// Hidden sheets and the index of pandas are skipped, and merged cells and all scalar types of Parquet are read.
    Rules6,
    /// The same with the extension [`strict_reading`](Manifest::strict_reading).
    #[default]
    Strict,
}

/// How a table's files are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// How cells are interpreted.
    pub dialect: Dialect,
    /// Whether the rows are for an exact fit. Numbers are then not clamped, and an unlisted category is an error.
    pub is_exact: bool,
    /// The encoding of a text file, if the user has named it.
    pub encoding: Option<TextEncoding>,
    /// The sheet of each workbook. By default it is the first that holds a table.
    pub sheet: Option<String>,
    /// The name in the session of each column that has another one in the files.
    pub renamed: BTreeMap<String, String>,
    /// The session's value for a column, which is given by either of its names, and one of its own values.
    pub mapped: BTreeMap<(String, String), String>,
}

impl Reading {
    /// The default reading of sessions under rules 5, and of the simulator.
    pub const RULES_5: Reading = Reading {
        dialect: Dialect::Rules5,
        is_exact: false,
        encoding: None,
        sheet: None,
        renamed: BTreeMap::new(),
        mapped: BTreeMap::new(),
    };

    /// Reads the value `own` as `value` in a column, which is given by either of its names.
    pub fn map_value(&mut self, column: &str, own: &str, value: &str) {
        self.mapped.insert((column.into(), own.into()), value.into());
    }

    /// The mapped values, each as its column's name in the session, the own value and the session's.
    pub(crate) fn mapped_values(&self) -> impl Iterator<Item = [&str; 3]> {
        self.mapped.iter().map(|((column, own), value)| {
            let renamed = self.renamed.iter().find(|(name, _)| key(name) == key(column));
            [renamed.map_or(column, |(_, name)| name), own, value].map(String::as_str)
        })
    }

    /// Adds the names and values of a site's `training` files, as far as a file with these `columns` needs them and they are not set.
    pub fn inherit(&mut self, training: &Reading, columns: &[String]) {
        let has = |name: &str| columns.iter().any(|column| key(column) == key(name));
        for (own, name) in training.renamed.iter() {
            let is_given =
                self.renamed.iter().any(|given| key(given.0) == key(own) || key(given.1) == key(name));
            let is_free = !has(name) || training.renamed.iter().any(|(other, _)| key(other) == key(name));
            if has(own) && is_free && !is_given {
                self.renamed.insert(own.clone(), name.clone());
            }
        }
        let given: Vec<String> = self.mapped_values().map(|[column, ..]| key(column)).collect();
        for [column, own, value] in
            training.mapped_values().filter(|[column, ..]| !given.contains(&key(column)))
        {
            let renamed =
                self.renamed.iter().find(|(_, name)| key(name) == key(column)).map(|(own, _)| own.clone());
            if let Some(column) = renamed.or(has(column).then(|| column.into())) {
                self.map_value(&column, own, value);
            }
        }
    }

    /// How a session reads files.
    #[must_use]
    pub fn of(manifest: &Manifest, sheet: Option<&str>) -> Reading {
        let dialect = match (manifest.features().normalized_cells, manifest.strict_reading) {
            (false, _) => Dialect::Rules5,
            (true, false) => Dialect::Rules6,
            (true, true) => Dialect::Strict,
        };
        Reading {
            dialect,
            is_exact: manifest.method.is_exact(),
            sheet: sheet.map(str::to_owned),
            ..Reading::default()
        }
    }
}
