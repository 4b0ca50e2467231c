//! Encodes rows as a model's numeric inputs, according to a schema.

use std::collections::HashSet;
use std::ops::Range;
use std::path::PathBuf;

use driftless_compute::Expand;
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::{Bins, Gaps, Kind, Schema, Target};

use crate::categories::Categories;
use crate::cell::Cell;
use crate::content::MAX_VALUES;
use crate::error::{CellError, TableError, some};
use crate::inputs::Inputs;
use crate::marks::Mark;
use crate::matching;
use crate::profile::Profile;
use crate::reading::Reading;
use crate::sheet::Sheet;

/// The rows of a table, with one value for each input column.
#[derive(Debug)]
pub struct Encoded {
    pub(crate) values: Vec<f32>,
    /// One label per row: a class, or the bits of a standardized regression target.
    pub labels: Vec<u32>,
    /// The follow-up time of each row, or nothing if the schema has none.
    pub times: Vec<f32>,
    /// The group of each row, or nothing if the schema has no group column.
    pub(crate) groups: Vec<Option<u64>>,
    pub(crate) inputs: Inputs,
    /// What the table holds.
    pub profile: Profile,
}

impl Encoded {
    /// The hash of a row's group, if it has one.
    #[must_use]
    pub fn group(&self, at: usize) -> Option<u64> {
        self.groups.get(at).copied().flatten()
    }

    /// A row's number, days or category's index in each input column, or else NaN.
    #[must_use]
    pub fn row(&self, at: usize) -> &[f32] {
        &self.values[at * self.inputs.width()..][..self.inputs.width()]
    }

    /// The inputs of these rows, one row after the other.
    #[must_use]
    pub fn features(&self, rows: Range<usize>) -> Vec<f32> {
        let mut features = Vec::new();
        rows.for_each(|at| self.inputs.expand(self.row(at), &mut features));
        features
    }
}

/// Reads the rows of some files, which form one table, in one pass.
///
/// # Errors
/// Fails if a value does not fit the schema. The error names the file, line and column.
pub fn read(paths: &[PathBuf], schema: &Schema, reading: &Reading) -> Result<Encoded, TableError> {
    let first = paths.first().ok_or(TableError::NoFiles)?;
    let (mut values, mut labels, mut groups) = (Vec::new(), Vec::new(), Vec::new());
    let has_groups = schema.group_column().is_some();
    let (time_column, mut times) =
        (schema.columns.iter().position(|column| matches!(column.holds, Kind::Time(_))), Vec::new());
    let profile = Profile::read_rows(paths, schema, reading, true, &mut |row| {
        values.extend_from_slice(row.stored);
        labels.push(match (row.label, &schema.label.holds) {
            (Value::Number(number), Target::Value(scale)) => scale.apply(number).to_bits(),
            (Value::Listed(class), _) => class,
            _ => 0,
        });
        times.extend(
            time_column.map(|at| if let Value::Number(time) = row.values[at] { time } else { f32::NAN }),
        );
        groups.extend(has_groups.then_some(row.group));
        if values.len() as u64 > MAX_VALUES { Err(TableError::too_large(first)) } else { Ok(()) }
    })?;
    Ok(Encoded {
        values,
        labels,
        times,
        groups,
        inputs: Inputs::of(schema, reading.dialect, reading.is_exact),
        profile,
    })
}

/// The first 64 bits of a hash.
pub(crate) fn short_hash(bytes: &[u8]) -> u64 {
    Hash::of(bytes).0.first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}

/// What a cell means in its column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value {
    Missing,
    /// A number, or a date in days.
    Number(f32),
    /// The index of a listed category.
    Listed(u32),
    /// A category that is not listed.
    Unlisted,
}

/// Encodes one file's rows.
#[derive(Debug)]
pub struct Encoder<'s> {
    sheet: &'s Sheet,
    schema: &'s Schema,
    /// The file's column index for each of the schema's columns.
    positions: Vec<Option<usize>>,
    label: Option<usize>,
    /// The index of the schema's group column.
    group_column: Option<usize>,
    marks: Vec<Mark>,
    categories: Vec<Categories>,
    classes: Categories,
    inputs: Inputs,
}

impl<'s> Encoder<'s> {
    /// Finds the schema's columns in a file. The label may be missing.
    ///
    /// # Errors
    /// Fails if a feature column is missing.
    pub fn new(sheet: &'s Sheet, schema: &'s Schema) -> Result<Encoder<'s>, TableError> {
        let (positions, label) = matching::positions(sheet, schema)?;
        let categories = schema.columns.iter().map(|column| match &column.holds {
            Kind::Category(names) => Categories::new(names),
            _ => Categories::default(),
        });
        let classes = match &schema.label.holds {
            Target::Classes(names) => Categories::new(names),
            Target::Value(_) => Categories::default(),
        };
        let group_column = schema.columns.iter().position(|column| column.holds == Kind::Group);
        let marks = Mark::all(sheet)?;
        Ok(Encoder {
            sheet,
            schema,
            positions,
            label,
            group_column,
            marks,
            categories: categories.collect(),
            classes,
            inputs: Inputs::of(schema, sheet.dialect, sheet.is_exact),
        })
    }

    /// Checks that the file has the label column.
    ///
    /// # Errors
    /// Fails if it does not, and names the column.
    pub(crate) fn needs_label(&self) -> Result<(), TableError> {
        let name = &self.schema.label.name;
        let missing = || match self.sheet.has_header() {
            true => {
                format!("the label column {name} is missing; the columns are {}", some(self.sheet.names()))
            }
            false => {
                format!("the table has {0} columns, but the label makes it {0} + 1", self.sheet.names().len())
            }
        };
        if self.label.is_some() { Ok(()) } else { Err(TableError::file(self.sheet.path(), missing())) }
    }

    /// Appends a row's inputs. Returns false, and appends nothing, if the row has missing values and must be dropped.
    ///
    /// # Errors
    /// Fails if a cell does not fit its column's type.
    pub fn features(&self, line: u64, cells: &[Cell<'_>], into: &mut Vec<f32>) -> Result<bool, TableError> {
        let (mut values, mut stored) = (Vec::new(), Vec::new());
        let is_whole = self.values(line, cells, &mut values, &mut stored)?;
        if is_whole {
            self.inputs.expand(&stored, into);
        }
        Ok(is_whole)
    }

    /// Replaces `values` by those of the schema's columns, and `stored` by what [`Inputs`] takes. Returns false if the row must be dropped.
    pub(crate) fn values(
        &self,
        line: u64,
        cells: &[Cell<'_>],
        values: &mut Vec<Value>,
        stored: &mut Vec<f32>,
    ) -> Result<bool, TableError> {
        values.clear();
        stored.clear();
        for (at, column) in self.schema.columns.iter().enumerate() {
            values.push(self.value(at, line, cells)?);
            stored.push(match values[at] {
                _ if matches!(column.holds, Kind::Group | Kind::Ignored) => continue,
                Value::Missing if self.schema.gaps == Gaps::Dropped => return Ok(false),
                _ if matches!(column.holds, Kind::Time(_)) => continue,
                Value::Number(number) => number,
                Value::Listed(found) => found as f32,
                Value::Unlisted => self.categories[at].other.map_or(f32::NAN, |other| other as f32),
                Value::Missing => f32::NAN,
            });
        }
        Ok(true)
    }

    /// A row's value in the schema's column `at`. A column that is not an input has none.
    pub(crate) fn value(&self, at: usize, line: u64, cells: &[Cell<'_>]) -> Result<Value, TableError> {
        let column = &self.schema.columns[at];
        let Some(position) = self.positions[at] else { return Ok(Value::Missing) };
        let (cell, mark, name) = (&cells[position], self.marks[position], &column.name);
        if let Kind::Number(_) | Kind::Binned(Bins { date: false, .. }) = column.holds
            && let Some(number) = mark.plain_number(cell)
        {
            return Ok(Value::Number(number));
        }
        let value = match &column.holds {
            Kind::Group | Kind::Ignored => return Ok(Value::Missing),
            Kind::Number(_) | Kind::Date(_) | Kind::Binned(_) | Kind::Time(_) if cell.is_blank() => {
                Ok(Value::Missing)
            }
            Kind::Number(_) | Kind::Time(_) | Kind::Binned(Bins { date: false, .. }) => {
                number(cell, mark, name)
            }
            Kind::Date(_) | Kind::Binned(_) => mark.date(cell, name).and_then(|days| {
                days.map(Value::Number)
                    .ok_or_else(|| CellError::Date { column: name.clone(), text: cell.to_text() })
            }),
            Kind::Category(known) => match category(&self.categories[at], cell, mark) {
                Value::Unlisted
                    if (mark.is_rules_5() || self.sheet.is_exact) && self.categories[at].other.is_none() =>
                {
                    Err(CellError::Word { column: name.clone(), text: cell.to_text(), known: some(known) })
                }
                value => Ok(value),
            },
        };
        let value = match value {
            Ok(Value::Missing) if self.schema.gaps == Gaps::Refused => {
                Err(CellError::Gap { column: name.clone() })
            }
            value => value,
        };
        value.map_err(|error| TableError::cell(self.sheet.path(), line, error))
    }

    pub(crate) fn label_value(&self, line: u64, cells: &[Cell<'_>]) -> Result<Value, TableError> {
        let Some(position) = self.label else { return Ok(Value::Missing) };
        let (cell, mark, name) = (&cells[position], self.marks[position], &self.schema.label.name);
        let value = match &self.schema.label.holds {
            Target::Value(_) if cell.is_blank() => Ok(Value::Missing),
            Target::Value(_) => number(cell, mark, name),
            Target::Classes(known) => match category(&self.classes, cell, mark) {
                Value::Unlisted => self.classes.other.map(Value::Listed).ok_or_else(|| CellError::Word {
                    column: name.clone(),
                    text: cell.to_text(),
                    known: some(known),
                }),
                value => Ok(value),
            },
        };
        let value = match value {
            Ok(Value::Missing) if self.schema.gaps == Gaps::Refused => {
                Err(CellError::NoLabel { column: name.clone() })
            }
            value => value,
        };
        value.map_err(|error| TableError::cell(self.sheet.path(), line, error))
    }

    /// The hash of a row's value in the group column, if it has one.
    pub(crate) fn group(&self, cells: &[Cell<'_>]) -> Option<u64> {
        let position = self.positions[self.group_column?]?;
        group_of(&cells[position], self.marks[position])
    }

    /// The names of the file's columns that the schema does not use.
    pub(crate) fn unused(&self) -> impl Iterator<Item = &String> {
        let used = self
            .schema
            .columns
            .iter()
            .zip(&self.positions)
            .filter(|(column, _)| column.holds != Kind::Ignored);
        let used: HashSet<usize> = used.filter_map(|(_, at)| *at).chain(self.label).collect();
        self.sheet.names().iter().enumerate().filter(move |(at, _)| !used.contains(at)).map(|(_, name)| name)
    }

    /// The text of a row's cell in the schema's column `at`.
    pub(crate) fn text(&self, at: usize, cells: &[Cell<'_>]) -> String {
        self.positions[at].map(|position| cells[position].to_text()).unwrap_or_default()
    }
}

pub(crate) fn group_of(cell: &Cell<'_>, mark: Mark) -> Option<u64> {
    (!cell.is_blank()).then(|| short_hash(mark.code(cell).0.as_bytes()))
}

fn number(cell: &Cell<'_>, mark: Mark, name: &str) -> Result<Value, CellError> {
    let none = || CellError::Number { column: name.to_owned(), text: cell.to_text() };
    mark.number(cell, name)?.or_else(|| mark.limit(cell)).map(Value::Number).ok_or_else(none)
}

pub(crate) fn category(categories: &Categories, cell: &Cell<'_>, mark: Mark) -> Value {
    let is_word = categories.has_words && categories.other.is_some() && !cell.is_missing();
    match (*cell != Cell::Empty).then(|| categories.find(cell, mark)).flatten() {
        Some(found) => Value::Listed(found),
        None if cell.is_blank() && !is_word => Value::Missing,
        None => Value::Unlisted,
    }
}
