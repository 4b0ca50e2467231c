//! Infers a schema from the creator's files: each column's type and scaling, and the label.

mod codes;
mod columns;
mod label;
mod names;
mod rare;
mod strata;
mod subjects;
mod survival;

use std::collections::BTreeMap;
use std::path::PathBuf;

use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale, Schema, Target};

use crate::cohort::Stratum;
use crate::disclosure::MIN_RECORDS;
use crate::error::{CellError, TableError};
use crate::matching::named;
use crate::moments::Moments;
use crate::reading::{Dialect, Reading};
use crate::sheet::Sheet;
use crate::survey::{self, survey};
use columns::Verdict;

/// How numbers are scaled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scaling {
    /// Standardizes each column by its mean and standard deviation.
    #[default]
    Standard,
    /// Divides each column by its largest value, so zeros stay zero.
    Largest,
    /// Divides all columns by their common largest value, which suits pixels.
    Alike,
}

/// The options of schema inference. Columns are given by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchemaOptions {
    /// The label column.
    pub label: Option<String>,
    /// Further classes that occur only at other sites.
    pub classes: Vec<String>,
    /// The treatment of rows with missing values.
    pub gaps: Gaps,
    /// The model's number of classes, or 1 for regression.
    pub outputs: Option<usize>,
    /// How numeric columns are scaled.
    pub scaling: Scaling,
    /// Whether to balance the classes by oversampling.
    pub balanced: bool,
    /// Columns to leave out.
    pub ignored: Vec<String>,
    /// Columns of categories.
    pub categorical: Vec<String>,
    /// Columns of numbers, even if they look like identifiers or codes.
    pub numeric: Vec<String>,
    /// The column whose rows stay together in the split. By default it is found by its name, and `none` declines that.
    pub group: Option<String>,
    /// The column of follow-up times. Without one, a table that looks like survival data is refused, and `none` declines that.
    pub time: Option<String>,
    /// With a time, the value of the label that is the event, unless it is the usual one.
    pub event: Option<String>,
    /// The only class to list. All others become one.
    pub one_vs_rest: Option<String>,
    /// Whether the schema must not list rare values.
    pub private: bool,
    /// Whether a table that marks missing values with `?` has them filled, instead of refused.
    pub fills_question_marks: bool,
    /// Whether a number that looks like a code for a missing value is taken as it is.
    pub accepts_values: bool,
    /// Whether this is one of several sites, so that what is constant here is described too. The result is then no valid schema.
    pub is_summary: bool,
}

impl SchemaOptions {
    /// The value of `group` or `time` that declines one.
    pub const NONE: &str = "none";

    /// A model that is given with all its sizes expects every column of numbers as an input.
    fn keeps_all_numbers(&self) -> bool {
        self.outputs.is_some() && !self.is_summary
    }
}

/// The result of schema inference.
#[derive(Clone, Debug)]
pub struct Described {
    /// The inferred schema.
    pub schema: Schema,
    /// The number of rows.
    pub rows: u64,
    /// The columns that were dropped.
    pub left_out: Vec<LeftOut>,
    /// In a private table, the quantiles of each numeric column that has enough values.
    pub quantiles: BTreeMap<String, Vec<f32>>,
    /// For a summary, the description of its rows.
    pub cohort: Vec<Stratum>,
}

/// A column that is not used as a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// Its name.
    pub name: String,
    /// Why it was dropped.
    pub reason: String,
}

/// Infers the schema of some files, which form one table, for [`crate::read`]. It also returns advice for the user.
///
/// # Errors
/// Fails if a file cannot be read or a column is ambiguous. The error names the file, and the line where there is one.
pub fn describe(
    paths: &[PathBuf],
    options: &SchemaOptions,
    reading: &Reading,
) -> Result<(Described, Vec<String>), TableError> {
    let sheets: Vec<Sheet> = paths.iter().map(|path| Sheet::open(path, reading)).collect::<Result<_, _>>()?;
    let first = sheets.first().ok_or(TableError::NoFiles)?;
    let mut roles = Roles::find(first, options)?;
    let (rows, mut columns) = survey(&sheets)?;
    // Groups came with the dialect of rules 6.
    if options.group.is_none() && reading.dialect != Dialect::Rules5 {
        roles.group = subjects::find(first, (&columns, rows), &roles, options)?;
        roles.ignored.retain(|at| roles.group != Some(*at));
    }
    roles.unsurveyed().into_iter().for_each(|at| columns[at].forget_statistics());
    if let Some((_, error)) =
        columns.iter_mut().filter_map(|column| column.error.take()).min_by_key(|(row, _)| *row)
    {
        return Err(error);
    }
    let mut advice = columns::accept_limits(&mut columns, first.names(), &roles);
    let records = codes::records(roles.group.map(|at| &columns[at]), rows);
    let fills = options.fills_question_marks && columns.iter().any(|column| column.has_question_marks);
    let options = &SchemaOptions { gaps: if fills { Gaps::Filled } else { options.gaps }, ..options.clone() };
    let statistics = |column: &survey::Column| match options.private {
        true => rare::disclosed(column, &records, roles.group.is_some()),
        false => (if column.numbers.count > 0 { column.numbers } else { column.dates }, Vec::new()),
    };
    let (moments, points): (Vec<_>, Vec<_>) = columns.iter().map(statistics).unzip();
    let table = Table {
        sheet: first,
        rows,
        columns: &columns,
        records: &records,
        moments: &moments,
        options,
        roles: &roles,
    };
    let at = table.label()?;
    if options.time.is_none() {
        table.check_no_survival(at)?;
    }
    let holds =
        if roles.time.is_some() { table.event(at, options.event.as_deref())? } else { table.target(at)? };
    let mut label = Label { name: first.names()[at].clone(), holds };
    let (mut described, mut left_out, mut quantiles) = (Vec::new(), Vec::new(), BTreeMap::new());
    if matches!(label.holds, Target::Value(_)) {
        table.check_missing_codes(at)?;
    }
    if roles.time.is_none() {
        advice.extend(table.hide_rare_classes(at, &mut label.holds)?);
    }
    let is_sparse = |at: usize| options.private && moments[at].count == 0;
    let too_few = format!(
        "it has values in fewer than {MIN_RECORDS} {}, which its mean would disclose; --schema can describe it",
        table.unit()
    );
    if is_sparse(at) && matches!(label.holds, Target::Value(_)) {
        return Err(TableError::file(
            first.path(),
            format!("the label {} cannot be used: {too_few}", label.name),
        ));
    }
    for (position, Verdict { holds, advice: more }) in table.verdicts(at)? {
        let name = first.names()[position].clone();
        advice.extend(more);
        // What one site ignores must be absent from its summary, so that no other site's description brings it back.
        if options.is_summary && roles.ignored.contains(&position) {
            continue;
        }
        match holds.and_then(|holds| {
            if is_sparse(position) && holds.scale().is_some() { Err(too_few.clone()) } else { Ok(holds) }
        }) {
            Ok(holds) => {
                table.check_missing_values(position, &holds)?;
                if let Some(scale) = holds.scale().filter(|scale| scale.spread > 0.0) {
                    table.check_missing_codes(position)?;
                    quantiles.extend(
                        (!points[position].is_empty())
                            .then(|| (name.clone(), crate::bins::rounded(&points[position], scale))),
                    );
                }
                described.push(Column { name, holds });
            }
            Err(reason) => {
                // Other files are matched by position, so the schema must show how many columns there are.
                if position + 1 == columns.len() && !first.has_header() && reading.dialect != Dialect::Rules5
                {
                    described.push(Column { name: name.clone(), holds: Kind::Ignored });
                }
                left_out.push(LeftOut { name, reason });
            }
        }
    }
    if described.iter().all(|column| column.holds.inputs() == 0) {
        let reasons: String =
            left_out.iter().take(8).map(|out| format!("; {}: {}", out.name, out.reason)).collect();
        return Err(TableError::file(first.path(), format!("no column can be an input{reasons}")));
    }
    if options.scaling == Scaling::Alike {
        scale_alike(&mut described);
    }
    let schema = Schema { label, gaps: options.gaps, columns: described, balanced: options.balanced };
    if !options.is_summary {
        schema.check()?;
    }
    let cohort = if options.is_summary { table.strata(&schema, at) } else { Vec::new() };
    Ok((Described { schema, rows, left_out, quantiles, cohort }, advice))
}

/// The indices of the columns that the user named.
struct Roles {
    label: Option<usize>,
    ignored: Vec<usize>,
    categorical: Vec<usize>,
    numeric: Vec<usize>,
    group: Option<usize>,
    time: Option<usize>,
}

impl Roles {
    fn find(sheet: &Sheet, options: &SchemaOptions) -> Result<Roles, TableError> {
        // A name that is not a column may be several, separated by commas.
        let all = |names: &[String], flag| -> Result<Vec<usize>, TableError> {
            let parts = |name: &String| match named(sheet, name, flag) {
                Ok(at) => vec![Ok(at)],
                Err(_) => name.split(',').map(|part| named(sheet, part.trim(), flag)).collect(),
            };
            names.iter().flat_map(parts).collect()
        };
        let one =
            |name: &Option<String>, flag| name.as_ref().map(|name| named(sheet, name, flag)).transpose();
        let roles = Roles {
            label: one(&options.label, "--label")?,
            ignored: all(&options.ignored, "--ignore")?,
            categorical: all(&options.categorical, "--categorical")?,
            numeric: all(&options.numeric, "--numeric")?,
            group: one(&options.group.clone().filter(|name| name != SchemaOptions::NONE), "--group")?,
            time: one(&options.time.clone().filter(|name| name != SchemaOptions::NONE), "--time")?,
        };
        let flags = |at: usize| {
            let lists = [
                &roles.ignored[..],
                &roles.categorical,
                &roles.numeric,
                roles.group.as_slice(),
                roles.label.as_slice(),
                roles.time.as_slice(),
            ];
            lists.iter().filter(|list| list.contains(&at)).count()
        };
        match (0..sheet.names().len()).find(|at| flags(*at) > 1) {
            None => Ok(roles),
            Some(at) => {
                let reason = format!(
                    "{} is named by two of --label, --ignore, --categorical, --numeric, --time and --group",
                    sheet.names()[at]
                );
                Err(TableError::file(sheet.path(), reason))
            }
        }
    }

    /// The columns whose cells need not be numbers, dates or words.
    fn unsurveyed(&self) -> Vec<usize> {
        [&self.ignored[..], &self.categorical, self.group.as_slice()].concat()
    }
}

/// The surveyed table.
struct Table<'a> {
    sheet: &'a Sheet,
    rows: u64,
    columns: &'a [survey::Column],
    /// The record of each row.
    records: &'a [u32],
    /// The only source of the columns' scales.
    moments: &'a [Moments],
    options: &'a SchemaOptions,
    roles: &'a Roles,
}

impl Table<'_> {
    fn cell(&self, line: u64, error: CellError) -> TableError {
        TableError::cell(self.sheet.path(), line, error)
    }

    /// The values of a column as categories.
    fn codes(&self, at: usize) -> codes::Codes {
        let column = &self.columns[at];
        codes::count(column, column.others > 0 || self.roles.categorical.contains(&at), self.records)
    }

    fn check_missing_codes(&self, at: usize) -> Result<(), TableError> {
        let column = &self.columns[at];
        match column
            .missing_codes
            .refusal(&self.sheet.names()[at], column.numbers.count)
            .filter(|_| !self.options.accepts_values)
        {
            Some(reason) => Err(TableError::file(
                self.sheet.path(),
                format!("{reason}. If it is a measurement, give --accept-values"),
            )),
            None => Ok(()),
        }
    }

    fn check_missing_values(&self, at: usize, kind: &Kind) -> Result<(), TableError> {
        let column = &self.columns[at];
        let placeholder = column.first_placeholder.filter(|_| !matches!(kind, Kind::Category(_)));
        match (column.first_missing.into_iter().chain(placeholder).min(), self.options.gaps) {
            (Some(line), Gaps::Refused) => {
                Err(self.cell(line, CellError::Gap { column: self.sheet.names()[at].clone() }))
            }
            _ => Ok(()),
        }
    }
}

fn scale_alike(columns: &mut [Column]) {
    let mut scales: Vec<&mut Scale> = columns
        .iter_mut()
        .filter_map(|column| if let Kind::Number(scale) = &mut column.holds { Some(scale) } else { None })
        .collect();
    let all = Scale { middle: 0.0, spread: scales.iter().map(|scale| scale.spread).fold(0.0, f32::max) };
    scales.iter_mut().for_each(|scale| **scale = all);
}

impl Table<'_> {
    /// A figure that follows from a column's extreme values. In a private schema it is a power of two, so that it shows no row's value.
    fn extreme(&self, value: f64, round: fn(f64) -> f64) -> f64 {
        if self.options.private { round(value.log2()).exp2() } else { value }
    }

    fn scale_by(&self, scaling: Scaling, numbers: &Moments) -> Scale {
        let largest = self.extreme(numbers.least.abs().max(numbers.most.abs()).into(), f64::ceil) as f32;
        match scaling {
            Scaling::Standard => self.scale(numbers),
            Scaling::Largest | Scaling::Alike if largest > 0.0 => Scale { middle: 0.0, spread: largest },
            Scaling::Largest | Scaling::Alike => Scale { middle: 0.0, spread: 1.0 },
        }
    }

    /// The centre and the scale of a column: its mean, and its standard deviation or more.
    ///
    /// The scale is at least a tenth of the range, because other sites may have more varied values. In a sparse column it is at least
    /// the usual value, since its few values would otherwise outweigh all other columns.
    fn scale(&self, numbers: &Moments) -> Scale {
        let range = f64::from(numbers.most) - f64::from(numbers.least);
        let scale = rounded(
            numbers.mean(),
            numbers.deviation().max(self.extreme(range / 10.0, f64::floor)).max(numbers.sparse_step()),
        );
        if self.options.is_summary && range == 0.0 {
            Scale { middle: numbers.least, spread: 0.0 }
        } else {
            scale
        }
    }
}

/// A scale with two digits, because every member of the session sees it.
pub(crate) fn rounded(mean: f64, deviation: f64) -> Scale {
    let spread = if deviation > 0.0 { deviation } else { mean.abs().max(1.0) };
    let digit = 10_f64.powf(spread.log10().floor() - 1.0);
    let round = |value: f64| ((value / digit).round() * digit) as f32;
    // Remove the digits that only come from representing a decimal fraction in f32.
    let short = |value: f32| format!("{value:.6e}").parse().unwrap_or(value);
    Scale { middle: short(round(mean)), spread: short(round(spread)) }
}
