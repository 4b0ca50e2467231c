//! Compares a site's table with the session's schema, and counts what is dropped, filled or unknown. The result stays at the site.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::{Gaps, Kind, Scale, Schema, Target};

use crate::encode::{Encoder, Value, short_hash};
use crate::error::{TableError, count, some};
use crate::mismatch::{FEWEST, has_other_unit, unlike};
use crate::missing_codes::MissingCodes;
use crate::moments::Moments;
use crate::reading::Reading;
use crate::sheet::Sheet;

/// The most unlisted categories of a column that are counted.
const COUNTED: usize = 1024;

/// What a table holds, in terms of a schema.
#[derive(Debug)]
pub struct Profile {
    schema: Schema,
    /// The rows that are used.
    pub rows: u64,
    /// The groups, and the rows that have none.
    pub records: u64,
    ungrouped: u64,
    columns: Vec<Tally>,
    label: Tally,
    skipped: Skipped,
}

/// What is not used of some files.
#[derive(Debug, Default)]
struct Skipped {
    rows: u64,
    columns: Vec<String>,
    remarks: Vec<String>,
}

/// The values of one column in the rows that are used.
#[derive(Debug, Default, Clone)]
struct Tally {
    missing: u64,
    numbers: Moments,
    /// The numbers that are over one scale from the centre. A few outliers move the mean, but not this count.
    far: u64,
    missing_codes: MissingCodes,
    listed: Vec<u64>,
    unlisted: u64,
    first_unlisted: Option<String>,
    /// The rows of each unlisted category.
    unlisted_rows: BTreeMap<String, u64>,
}

impl Tally {
    fn add(&mut self, value: Value, scale: Option<Scale>, text: impl FnOnce() -> String) {
        match value {
            Value::Missing => self.missing += 1,
            Value::Number(number) => {
                self.numbers.add(number);
                self.far +=
                    u64::from(scale.is_some_and(|scale| (number - scale.middle).abs() > scale.spread));
                self.missing_codes.add(number);
            }
            Value::Listed(at) => {
                self.listed.resize(self.listed.len().max(at as usize + 1), 0);
                self.listed[at as usize] += 1;
            }
            Value::Unlisted => {
                self.unlisted += 1;
                let text: String = text().chars().take(40).collect();
                self.first_unlisted.get_or_insert_with(|| text.clone());
                if self.unlisted_rows.len() < COUNTED || self.unlisted_rows.contains_key(&text) {
                    *self.unlisted_rows.entry(text).or_default() += 1;
                }
            }
        }
    }
}

/// A row that is used.
pub(crate) struct Row<'r> {
    /// By the schema's columns.
    pub values: &'r [Value],
    /// By its input columns.
    pub stored: &'r [f32],
    pub label: Value,
    pub group: Option<u64>,
    text: &'r dyn Fn(usize) -> String,
}

/// Passes each row that is used to `with`.
fn each_row(
    paths: &[PathBuf],
    schema: &Schema,
    reading: &Reading,
    needs_label: bool,
    with: &mut dyn FnMut(Row<'_>) -> Result<(), TableError>,
) -> Result<Skipped, TableError> {
    let (mut skipped, mut values, mut stored) = (Skipped::default(), Vec::new(), Vec::new());
    for path in paths {
        let sheet = Sheet::open(path, reading)?;
        let encoder = Encoder::new(&sheet, schema)?;
        needs_label.then(|| encoder.needs_label()).transpose()?;
        let last = sheet.scan(&mut |line, cells| {
            let label = if needs_label { encoder.label_value(line, cells)? } else { Value::Unlisted };
            if !encoder.values(line, cells, &mut values, &mut stored)? || label == Value::Missing {
                skipped.rows += 1;
                return Ok(());
            }
            Ok(with(Row {
                values: &values,
                stored: &stored,
                label,
                group: encoder.group(cells),
                text: &|at| encoder.text(at, cells),
            })?)
        })?;
        let last = last.map(|line| format!("skipped line {line}, which looks like a total or a note"));
        skipped.columns = encoder.unused().cloned().collect();
        skipped
            .remarks
            .extend(sheet.remarks().chain(last).map(|remark| format!("{}: {remark}", path.display())));
    }
    Ok(skipped)
}

/// The values of each of the schema's columns, and last of the label: numbers, days, or the indices of listed categories. Each
/// group gives one value to a column, drawn from its rows that have one. The draw depends on no other group.
///
/// # Errors
/// Fails if a value does not fit the schema.
pub fn column_values(
    paths: &[PathBuf],
    schema: &Schema,
    reading: &Reading,
) -> Result<Vec<Vec<f32>>, TableError> {
    let width = schema.columns.len() + 1;
    let (mut columns, mut groups) = (vec![Vec::new(); width], HashMap::new());
    // The rows without a group may all be of one subject.
    let unknown = schema.group_column().map(|_| 0);
    each_row(paths, schema, reading, true, &mut |row| {
        // For each column, the number of the group's values so far, and the index of the drawn one.
        let mut draws = row
            .group
            .or(unknown)
            .map(|group| groups.entry(group).or_insert_with(|| vec![(0_u32, 0_u32); width]));
        for (at, (column, value)) in columns.iter_mut().zip(row.values.iter().chain([&row.label])).enumerate()
        {
            let value = match value {
                Value::Number(number) => *number,
                Value::Listed(listed) => *listed as f32,
                // It takes part in the draw, since whether it is listed depends on other groups.
                Value::Unlisted => f32::NAN,
                Value::Missing => continue,
            };
            match draws.as_mut().map(|draws| &mut draws[at]) {
                Some((seen @ 1.., index)) => {
                    *seen += 1;
                    let lot = [row.group.unwrap_or(0), at as u64, u64::from(*seen)].map(u64::to_le_bytes);
                    if short_hash(lot.as_flattened()).is_multiple_of(u64::from(*seen)) {
                        column[*index as usize] = value;
                    }
                }
                first => {
                    first.into_iter().for_each(|draw| *draw = (1, column.len() as u32));
                    column.push(value);
                }
            }
        }
        Ok(())
    })?;
    columns.iter_mut().for_each(|column| column.retain(|value| !value.is_nan()));
    Ok(columns)
}

impl Profile {
    /// Reads all rows. Rows to predict need no label.
    ///
    /// # Errors
    /// Fails if a value does not fit the schema.
    pub fn read(
        paths: &[PathBuf],
        schema: &Schema,
        reading: &Reading,
        needs_label: bool,
    ) -> Result<Profile, TableError> {
        Profile::read_rows(paths, schema, reading, needs_label, &mut |_| Ok(()))
    }

    /// Also passes each row that is used to `with`.
    pub(crate) fn read_rows(
        paths: &[PathBuf],
        schema: &Schema,
        reading: &Reading,
        needs_label: bool,
        with: &mut dyn FnMut(Row<'_>) -> Result<(), TableError>,
    ) -> Result<Profile, TableError> {
        let (mut columns, mut label) = (vec![Tally::default(); schema.columns.len()], Tally::default());
        let (mut rows, mut ungrouped, mut groups) = (0, 0, HashSet::new());
        let label_scale = if let Target::Value(scale) = schema.label.holds { Some(scale) } else { None };
        let skipped = each_row(paths, schema, reading, needs_label, &mut |row| {
            groups.extend(row.group);
            (rows, ungrouped) = (rows + 1, ungrouped + u64::from(row.group.is_none()));
            label.add(row.label, label_scale, String::new);
            columns.iter_mut().zip(row.values).enumerate().for_each(|(at, (tally, value))| {
                tally.add(*value, schema.columns[at].holds.scale(), || (row.text)(at))
            });
            with(row)
        })?;
        Ok(Profile {
            schema: schema.clone(),
            rows,
            records: groups.len() as u64 + ungrouped,
            ungrouped,
            columns,
            label,
            skipped,
        })
    }

    /// Checks that the numbers can be what the schema means by them.
    ///
    /// # Errors
    /// Fails if a column has a code for missing values, or is plainly in another unit.
    pub fn check_values(&self) -> Result<(), TableError> {
        let label = if let Target::Value(scale) = self.schema.label.holds {
            Some((&self.schema.label.name, scale, &self.label))
        } else {
            None
        };
        let numeric = self
            .inputs()
            .filter(|(_, kind, _)| !kind.is_date())
            .filter_map(|(name, kind, tally)| Some((name, kind.scale()?, tally)));
        let refusal = |(name, scale, tally): (&String, Scale, &Tally)| {
            let unit = || {
                Some(format!(
                    "{name} {}",
                    unlike(&tally.numbers, &scale, false).filter(
                        |_| 2 * tally.far > tally.numbers.count && has_other_unit(&tally.numbers, scale)
                    )?
                ))
            };
            tally.missing_codes.refusal(name, tally.numbers.count).or_else(unit)
        };
        let reasons: Vec<String> = label.into_iter().chain(numeric).filter_map(refusal).take(8).collect();
        if reasons.is_empty() {
            return Ok(());
        }
        Err(TableError::Mismatch(format!(
            "{}. To use the values as they are, give --accept-values",
            reasons.join(". ")
        )))
    }

    fn inputs(&self) -> impl Iterator<Item = (&String, &Kind, &Tally)> {
        let columns = self.schema.columns.iter().zip(&self.columns);
        columns
            .map(|(column, tally)| (&column.name, &column.holds, tally))
            .filter(|(_, kind, _)| kind.inputs() > 0)
    }

    /// What was skipped, dropped, filled in or not recognized.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let mut notes = self.skipped.remarks.clone();
        if self.skipped.rows > 0 {
            let what = if self.schema.gaps == Gaps::Dropped { "missing values" } else { "a missing label" };
            notes.push(format!(
                "dropped {} with {what}; {} remain",
                count(self.skipped.rows, "row"),
                self.rows
            ));
        }
        let filled = self.inputs().filter(|(.., tally)| tally.missing > 0);
        let filled: Vec<String> =
            filled.map(|(name, _, tally)| format!("{} in {name}", tally.missing)).collect();
        if !filled.is_empty() {
            notes.push(format!(
                "missing values count as the column's mean, or as no category: {}",
                some(&filled)
            ));
        }
        for (name, kind, tally) in self.inputs() {
            let (Kind::Category(known), Some(first)) = (kind, &tally.first_unlisted) else { continue };
            let rows = count(tally.unlisted, "row");
            // Rare values are expected beside `(other)`, and may be private.
            notes.push(match known.iter().any(|one| one == Schema::OTHER) {
                true => format!("{name} counts as {} in {rows}", Schema::OTHER),
                false => format!(
                    "{name} has unlisted values such as {first:?} in {rows}; they count as no category"
                ),
            });
        }
        if let Target::Classes(names) = &self.schema.label.holds
            && let Some((other, rows @ 1..)) =
                names.iter().zip(&self.label.listed).find(|(name, _)| *name == Schema::OTHER)
        {
            notes.push(format!(
                "the label {} counts as {other} in {}",
                self.schema.label.name,
                count(*rows, "row")
            ));
        }
        notes.into_iter().map(|note| format!("note: {note}")).collect()
    }

    /// The columns and the frequent categories of a site's table that the session cannot use.
    #[must_use]
    pub fn unused(&self) -> Vec<String> {
        let columns = &self.skipped.columns;
        let columns = (!columns.is_empty()).then(|| format!("these columns: {}", columns.join(", ")));
        let categories = self.inputs().filter_map(|(name, _, tally)| {
            let frequent = tally.unlisted_rows.iter().filter(|(_, rows)| **rows >= FEWEST);
            let frequent: Vec<String> = frequent.map(|(text, _)| text.clone()).collect();
            (!frequent.is_empty()).then(|| format!("these categories of {name}: {}", some(&frequent)))
        });
        let mut notes: Vec<String> = columns
            .into_iter()
            .chain(categories)
            .map(|what| format!("note: the session does not use {what}"))
            .collect();
        if let Some(last) = notes.last_mut() {
            last.push_str(". A schema that is merged from every site's `driftless summarize` can list what only some sites have");
        }
        notes
    }

    /// Checks that record-level privacy can protect each group.
    ///
    /// # Errors
    /// Fails if the schema has a group column, and a row has no value in it. The error names this `path`.
    pub fn check_groups(&self, path: &Path) -> Result<(), TableError> {
        crate::split::check_groups(path, &self.schema, self.ungrouped)
    }

    /// The frequency of each class, rounded to two digits. No class counts as having fewer than ten rows.
    #[must_use]
    pub fn class_shares(&self) -> Option<Vec<f32>> {
        let Target::Classes(names) = &self.schema.label.holds else { return None };
        let rows = (0..names.len())
            .map(|class| self.label.listed.get(class).map_or(FEWEST, |rows| FEWEST.max(*rows)));
        let all: u64 = rows.clone().sum();
        rows.map(|rows| format!("{:.1e}", rows as f64 / all as f64).parse().ok()).collect()
    }

    /// The columns that do not look like the session's.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        const SHOWN: usize = 12;
        let label = match &self.schema.label.holds {
            Target::Value(scale) => {
                unlike(&self.label.numbers, scale, false).map(|text| (&self.schema.label.name, text))
            }
            Target::Classes(_) => None,
        };
        let columns =
            self.inputs().filter_map(|(name, kind, tally)| Some((name, self.mismatch(kind, tally)?)));
        let (names, mut warnings): (Vec<String>, Vec<String>) = label
            .into_iter()
            .chain(columns)
            .map(|(name, text)| (name.clone(), format!("warning: {name} {text}")))
            .unzip();
        if warnings.len() > SHOWN {
            warnings.truncate(SHOWN);
            warnings.push(format!(
                "warning: these columns are unlike the session's too: {}",
                some(&names[SHOWN..])
            ));
        }
        warnings
    }

    fn mismatch(&self, kind: &Kind, tally: &Tally) -> Option<String> {
        match kind {
            _ if self.rows < FEWEST => None,
            _ if tally.missing == self.rows => Some("has no values".into()),
            Kind::Category(known) if 10 * tally.unlisted >= 9 * self.rows => Some(format!(
                "has hardly any of the session's categories, which are {}; check how it is coded, and see --map",
                some(known)
            )),
            _ => unlike(&tally.numbers, &kind.scale()?, kind.is_date()),
        }
    }

    /// A warning if training rows cannot be split by the session's group column.
    #[must_use]
    pub fn ungrouped(&self) -> Option<String> {
        let group = self.schema.group_column()?;
        let rows = count(self.ungrouped, "row");
        (self.ungrouped > 0).then(|| {
            format!("warning: {} is missing in {rows}; each of them is a group of its own", group.name)
        })
    }

    /// A note on the rarest class, if a model could do well without ever predicting it.
    #[must_use]
    pub fn rare_class(&self) -> Option<String> {
        let Target::Classes(names) = &self.schema.label.holds else { return None };
        let (name, rows) = names
            .iter()
            .zip(&self.label.listed)
            .filter(|(_, rows)| **rows > 0)
            .min_by_key(|(_, rows)| **rows)?;
        let share = *rows as f64 / self.rows as f64;
        (share * (names.len() as f64) < 0.3 && !self.schema.balanced).then(|| {
            format!(
                "note: only {:.1}% of the rows have class {name}, so a model that never predicts it can have a high accuracy. \
                 Watch the balanced accuracy and the AUC. --balance lowers the probability at which it is predicted",
                100.0 * share
            )
        })
    }
}
