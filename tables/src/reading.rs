//! The options with which a table's files are read.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Manifest;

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

/// How a table's files are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// How cells are interpreted.
    pub dialect: Dialect,
    /// The sheet of each workbook. By default it is the first that holds a table.
    pub sheet: Option<String>,
    /// The name in the session of each column that has another one in the files.
    pub renamed: BTreeMap<String, String>,
}

impl Reading {
    /// What the functions without a `Reading` parameter use.
    pub(crate) const RULES_5: Reading =
        Reading { dialect: Dialect::Rules5, sheet: None, renamed: BTreeMap::new() };

    /// How a session reads files.
    #[must_use]
    pub fn of(manifest: &Manifest, sheet: Option<&str>) -> Reading {
        let dialect = if manifest.features().normalized_cells { Dialect::Rules6 } else { Dialect::Rules5 };
        Reading { dialect, sheet: sheet.map(str::to_owned), renamed: BTreeMap::new() }
    }
}
