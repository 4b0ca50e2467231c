//! Infers a schema from the creator's files: each column's type and scaling, and the label.

use std::path::PathBuf;

use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale, Schema, Target};

use crate::error::{CellError, TableError, some};
use crate::matching::{find, usual_labels};
use crate::sheet::Sheet;
use crate::spelling;
use crate::survey::{self, Moments, survey};

/// The most distinct values of an inferred categorical column.
const WORDS: usize = 64;
/// The most distinct integers in a label that is inferred as classes. With more, the task is regression.
const NUMBERED: usize = 20;
/// The most different numbers of a column that also holds words, such as 0, 1, 2 and 3+.
const CODES: usize = 16;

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

/// The options of schema inference.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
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
}

/// A column that is not used as a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// Its name.
    pub name: String,
    /// Why it was dropped.
    pub reason: String,
}

/// Infers the schema of some files, which form one table.
///
/// # Errors
/// Fails if a file cannot be read or a column is ambiguous. The error names the file, and the line where there is one.
pub fn describe(paths: &[PathBuf], options: &Wishes) -> Result<Described, TableError> {
    describe_with(paths, options, false)
}

impl Described {
    /// Like [`describe`], but leaves out categorical columns that look like names or other identifiers, because a schema lists
    /// every value of such a column.
    #[doc(hidden)]
    pub fn without_rare_values(paths: &[PathBuf], options: &Wishes) -> Result<Described, TableError> {
        describe_with(paths, options, true)
    }
}

/// A value in fewer rows than this is rare.
const RARE: u64 = 10;

/// Whether most of a column's values, and at least three, are rare.
fn has_rare_values(column: &survey::Column) -> bool {
    let Some(words) = &column.words else { return false };
    let rare = words.values().filter(|rows| **rows < RARE).count();
    rare >= 3 && 2 * rare > words.len()
}

fn describe_with(paths: &[PathBuf], options: &Wishes, hide_rare: bool) -> Result<Described, TableError> {
    let sheets: Vec<Sheet> = paths.iter().map(|path| Sheet::open(path)).collect::<Result<_, _>>()?;
    let (rows, columns) = survey(&sheets)?;
    let first = &sheets[0];
    let table = Table { sheet: first, rows, columns: &columns };
    let at = table.label(options)?;
    let label = Label { name: first.names()[at].clone(), holds: table.target(at, options)? };
    let (mut described, mut left_out) = (Vec::new(), Vec::new());
    for (position, name) in first.names().iter().enumerate().filter(|(position, _)| *position != at) {
        match table.kind(position, options.scaling)? {
            Ok(Kind::Category(_)) if hide_rare && has_rare_values(&columns[position]) => {
                let reason = format!(
                    "most of its values occur in fewer than {RARE} rows and could identify people (name it in --schema to use it)"
                );
                left_out.push(LeftOut { name: name.clone(), reason });
            }
            Ok(holds) => {
                table.check_missing_values(position, options)?;
                described.push(Column { name: name.clone(), holds });
            }
            Err(reason) => left_out.push(LeftOut { name: name.clone(), reason }),
        }
    }
    if options.scaling == Scaling::Alike {
        let largest = described.iter().filter_map(|column| match &column.holds {
            Kind::Number(scale) => Some(scale.spread),
            Kind::Date(_) | Kind::Category(_) => None,
        });
        let all = Scale { middle: 0.0, spread: largest.fold(0.0, f32::max) };
        for column in &mut described {
            if let Kind::Number(scale) = &mut column.holds {
                *scale = all;
            }
        }
    }
    let schema = Schema { label, gaps: options.gaps, columns: described, balanced: options.balanced };
    schema.check()?;
    Ok(Described { schema, rows, left_out })
}

struct Table<'a> {
    sheet: &'a Sheet,
    rows: u64,
    columns: &'a [survey::Column],
}

impl Table<'_> {
    fn cell(&self, line: u64, error: CellError) -> TableError {
        TableError::cell(self.sheet.path(), line, error)
    }

    /// The index of the label column.
    fn label(&self, options: &Wishes) -> Result<usize, TableError> {
        let names = self.sheet.names();
        if let Some(name) = &options.label {
            return find(self.sheet, name).ok_or_else(|| {
                let reason = format!("it has no column {name:?}; it has {}", some(names));
                TableError::file(self.sheet.path(), reason)
            });
        }
        let usual = if self.sheet.has_header() { usual_labels(self.sheet) } else { Vec::new() };
        if let Some(first) = usual.first() {
            return Ok(*usual.iter().find(|at| self.is_label(**at, options)).unwrap_or(first));
        }
        // Constant columns, such as remarks, may follow the label.
        let says = |at: &usize| self.says_something(*at);
        let last = (0..names.len()).rev().find(says).unwrap_or(names.len() - 1);
        if self.is_label(last, options) {
            return Ok(last);
        }
        let fits = |at: &usize| self.is_label(*at, options) || *at == last;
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
        let words = column.others > 0 && many(column.words.as_ref().map(|words| words.len()));
        words || many(column.few.as_ref().map(Vec::len)) || column.dates.count > 0 || column.truths > 0
    }

    /// Whether a column could be the label.
    fn is_label(&self, at: usize, options: &Wishes) -> bool {
        let column = &self.columns[at];
        match options.outputs {
            Some(1) => column.others == 0 && column.dates.count == 0 && column.truths == 0,
            outputs => {
                let most = outputs.unwrap_or((self.rows as usize / 3).clamp(2, Schema::MAX_WORDS));
                self.classes(column, options).is_some_and(|classes| classes.len() <= most)
            }
        }
    }

    /// The names of a column's classes, if it has some.
    fn classes(&self, column: &survey::Column, options: &Wishes) -> Option<Vec<String>> {
        if column.dates.count > 0 {
            return None;
        }
        let mut classes = Vec::new();
        if column.truths < column.numbers.count {
            let few = column.few.as_ref()?;
            let many = options.outputs.is_none() && few.len() > NUMBERED;
            if many || few.iter().any(|number| number.fract() != 0.0) {
                return None;
            }
            classes.extend(few.iter().map(f32::to_string));
        }
        column.words.as_ref()?;
        classes.extend(column.spellings());
        Some(classes)
    }

    /// The label's classes, or its scale for regression.
    fn target(&self, at: usize, options: &Wishes) -> Result<Target, TableError> {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        if column.filled == 0 {
            let what = if self.rows == 0 { "there are no rows below the header" } else { "it is empty" };
            return Err(TableError::file(
                self.sheet.path(),
                format!("the label {name} cannot be used: {what}"),
            ));
        }
        if let (Some(line), Gaps::Refused) = (column.first_missing, options.gaps) {
            return Err(self.cell(line, CellError::NoLabel { column: name.clone() }));
        }
        let file = |reason: String| TableError::file(self.sheet.path(), reason);
        let classes = self.classes(column, options).filter(|_| options.outputs != Some(1));
        let many = (self.rows as usize / 3).max(2);
        let Some(mut classes) = classes.filter(|all| options.outputs.is_some() || all.len() <= many) else {
            return match &column.odd {
                Some((line, text)) => {
                    Err(self.cell(*line, CellError::Number { column: name.clone(), text: text.clone() }))
                }
                None if options.outputs.is_none_or(|outputs| outputs == 1) && column.numbers.count > 0 => {
                    Ok(Target::Value(scale(&column.numbers)))
                }
                None => Err(file(format!(
                    "the label {name} does not hold classes: choose another column with --label, or use a \
                         regression model"
                ))),
            };
        };
        for class in &options.classes {
            let known = classes.iter().any(|known| spelling::key(known) == spelling::key(class));
            classes.extend((!known).then(|| class.clone()));
        }
        let Some(outputs) = options.outputs else {
            return match classes.len() {
                0 | 1 => Err(file(format!(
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

    /// A column's type, or the reason to drop it.
    fn kind(&self, at: usize, scaling: Scaling) -> Result<Result<Kind, String>, TableError> {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        let out = |reason: &str| Ok(Err(reason.to_owned()));
        let (numbers, dates) = (column.numbers.count, column.dates.count);
        if column.filled == 0 {
            return out("it is empty");
        }
        if numbers == column.filled {
            let ids =
                self.sheet.has_header() && column.counts && numbers >= 10 && column.first_missing.is_none();
            return if ids {
                out("it is a row counter")
            } else {
                Ok(Ok(Kind::Number(scale_by(scaling, &column.numbers))))
            };
        }
        if dates == column.filled {
            return Ok(Ok(Kind::Date(scale(&column.dates))));
        }
        let mut words = column.spellings();
        if numbers > 0 || dates > 0 {
            // A word that occurs only once is a typo.
            let counts = column.words.iter().flatten().all(|(_, count)| *count > 1);
            let few = |few: &&Vec<f32>| few.len() + words.len() <= CODES && dates == 0 && counts;
            let codes = column.few.as_ref().filter(few);
            let Some(codes) = codes else {
                let (line, text) = column.odd.clone().unwrap_or_default();
                let error = match dates > numbers {
                    true => CellError::Date { column: name.clone(), text },
                    false => CellError::Number { column: name.clone(), text },
                };
                return Err(self.cell(line, error));
            };
            words = codes.iter().map(f32::to_string).chain(words).collect();
        }
        match words.len() {
            _ if column.words.is_none() => out("nearly every row has a different text"),
            1 => out("it is the same in all rows"),
            many if many > WORDS || 2 * many as u64 > column.filled => {
                out("nearly every row has a different text")
            }
            _ => Ok(Ok(Kind::Category(words))),
        }
    }

    fn check_missing_values(&self, at: usize, options: &Wishes) -> Result<(), TableError> {
        match (self.columns[at].first_missing, options.gaps) {
            (Some(line), Gaps::Refused) => {
                Err(self.cell(line, CellError::Gap { column: self.sheet.names()[at].clone() }))
            }
            _ => Ok(()),
        }
    }
}

fn scale_by(scaling: Scaling, numbers: &Moments) -> Scale {
    let largest = numbers.least.abs().max(numbers.most.abs());
    match scaling {
        Scaling::Standard => scale(numbers),
        Scaling::Largest | Scaling::Alike if largest > 0.0 => Scale { middle: 0.0, spread: largest },
        Scaling::Largest | Scaling::Alike => Scale { middle: 0.0, spread: 1.0 },
    }
}

/// The mean and standard deviation of a column, rounded because every member of the session sees them.
///
/// The standard deviation is at least a tenth of the range, because other sites may have more varied values.
fn scale(numbers: &Moments) -> Scale {
    let range = f64::from(numbers.most) - f64::from(numbers.least);
    let spread = match numbers.deviation().max(range / 10.0) {
        spread if spread > 0.0 => spread,
        _ => numbers.mean().abs().max(1.0),
    };
    let digit = 10_f64.powf(spread.log10().floor() - 1.0);
    let round = |value: f64| ((value / digit).round() * digit) as f32;
    // Remove the digits that only come from representing a decimal fraction in f32.
    let short = |value: f32| format!("{value:.6e}").parse().unwrap_or(value);
    Scale { middle: short(round(numbers.mean())), spread: short(round(spread)) }
}
