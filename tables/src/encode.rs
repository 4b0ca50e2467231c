//! Encodes rows as a model's numeric inputs, according to a schema.

use std::collections::HashMap;
use std::path::PathBuf;

use driftless_protocol::agreed::manifest::{Gaps, Kind, Schema, Target};

use crate::cell::{Cell, truth};
use crate::content::MAX_VALUES;
use crate::error::{CellError, TableError, some};
use crate::marks::Mark;
use crate::sheet::Sheet;
use crate::{matching, spelling};

/// Standardized inputs are clamped to this magnitude, so that one misplaced decimal point cannot ruin the shared
/// model.
pub const LIMIT: f32 = 10.0;

/// An encoded table.
#[derive(Debug, Default, PartialEq)]
pub struct Encoded {
    /// (rows, inputs)
    pub features: Vec<f32>,
    /// One label per row: a class, or the bits of a standardized regression target.
    pub labels: Vec<u32>,
}

/// Reads and encodes the rows of some files, which form one table.
///
/// # Errors
/// Fails if a value does not fit the schema. The error names the file, line and column.
pub fn read(paths: &[PathBuf], schema: &Schema) -> Result<Encoded, TableError> {
    if paths.is_empty() {
        return Err(TableError::NoFiles);
    }
    let mut encoded = Encoded::default();
    for path in paths {
        let sheet = Sheet::open(path)?;
        let inputs = schema.inputs();
        let values = sheet.most_rows().saturating_mul(inputs as u64);
        let encoder = Encoder::new(&sheet, schema)?;
        encoder.needs_label()?;
        // The number of rows is only an upper bound, so the table may fit even if this fails.
        let _ = encoded.features.try_reserve_exact(values.min(MAX_VALUES) as usize);
        sheet.rows(&mut |line, cells| {
            let label = encoder.label(line, cells)?;
            let whole = encoder.features(line, cells, &mut encoded.features)?;
            match label {
                Some(label) if whole => encoded.labels.push(label),
                _ => encoded.features.truncate(encoded.labels.len() * inputs),
            }
            if encoded.features.len() as u64 > MAX_VALUES { Err(TableError::too_large(path)) } else { Ok(()) }
        })?;
    }
    Ok(encoded)
}

/// Looks up the values of a category, tolerating different spellings.
#[derive(Debug, Default)]
struct Words {
    exact: HashMap<String, u32>,
    /// Indices by normalized spelling.
    folded: HashMap<String, u32>,
    /// Numbers by their bits: 1.0 is 1, and so is true.
    numbers: HashMap<u32, u32>,
}

fn bits(number: f32) -> u32 {
    // Treats -0 as 0.
    (number + 0.0).to_bits()
}

impl Words {
    fn new(words: &[String]) -> Words {
        let mut all = Words::default();
        for (word, position) in words.iter().zip(0..) {
            all.exact.insert(word.clone(), position);
            all.folded.entry(spelling::key(word)).or_insert(position);
            let number = word.parse().ok().or_else(|| truth(word).map(|truth| f32::from(u8::from(truth))));
            number.map(|number| all.numbers.entry(bits(number)).or_insert(position));
        }
        all
    }

    fn find(&self, cell: &Cell<'_>, mark: Mark) -> Option<u32> {
        if let Cell::Text(text) = cell {
            let word = self.exact.get(*text).or_else(|| self.folded.get(&spelling::key(text)));
            if word.is_some() {
                return word.copied();
            }
        }
        let number = mark.number(cell, "").ok()??;
        self.numbers.get(&bits(number)).copied()
    }
}

/// Encodes one file's rows.
#[derive(Debug)]
pub struct Encoder<'s> {
    sheet: &'s Sheet,
    schema: &'s Schema,
    /// The file's column index for each of the schema's columns.
    positions: Vec<usize>,
    label: Option<usize>,
    marks: Vec<Mark>,
    /// The lookup table of each categorical column.
    words: Vec<Words>,
    classes: Words,
}

impl<'s> Encoder<'s> {
    /// Finds the schema's columns in a file. The label may be missing.
    ///
    /// # Errors
    /// Fails if a feature column is missing.
    pub fn new(sheet: &'s Sheet, schema: &'s Schema) -> Result<Encoder<'s>, TableError> {
        let (positions, label) = matching::positions(sheet, schema)?;
        let words = schema.columns.iter().map(|column| match &column.holds {
            Kind::Category(words) => Words::new(words),
            Kind::Number(_) | Kind::Date(_) => Words::default(),
        });
        let classes = match &schema.label.holds {
            Target::Classes(names) => Words::new(names),
            Target::Value(_) => Words::default(),
        };
        Ok(Encoder {
            sheet,
            schema,
            positions,
            label,
            marks: Mark::all(sheet)?,
            words: words.collect(),
            classes,
        })
    }

    /// Checks that the file has the label column.
    ///
    /// # Errors
    /// Fails if it does not, and names the column.
    pub fn needs_label(&self) -> Result<(), TableError> {
        let name = &self.schema.label.name;
        let missing =
            || format!("the label column {name} is missing; the columns are {}", some(self.sheet.names()));
        if self.label.is_some() { Ok(()) } else { Err(TableError::file(self.sheet.path(), missing())) }
    }

    /// Appends a row's inputs. Returns false if the row has missing values and must be dropped; `into` then holds a
    /// partial row.
    ///
    /// # Errors
    /// Fails if a cell does not fit its column's type.
    pub fn features(&self, line: u64, cells: &[Cell<'_>], into: &mut Vec<f32>) -> Result<bool, TableError> {
        for ((column, position), words) in self.schema.columns.iter().zip(&self.positions).zip(&self.words) {
            let (cell, mark, name) = (&cells[*position], self.marks[*position], &column.name);
            let wrong = |error| TableError::cell(self.sheet.path(), line, error);
            if *cell == Cell::Empty {
                match self.schema.gaps {
                    Gaps::Refused => return Err(wrong(CellError::Gap { column: name.clone() })),
                    Gaps::Dropped => return Ok(false),
                    Gaps::Filled => into.resize(into.len() + column.holds.inputs(), 0.0),
                }
                continue;
            }
            let text = || cell.to_text();
            match &column.holds {
                Kind::Number(scale) => {
                    let number = mark.number(cell, name).map_err(wrong)?;
                    let none = || wrong(CellError::Number { column: name.clone(), text: text() });
                    into.push(scale.apply(number.ok_or_else(none)?).clamp(-LIMIT, LIMIT));
                }
                Kind::Date(scale) => {
                    let days = mark.date(cell, name).map_err(wrong)?;
                    let none = || wrong(CellError::Date { column: name.clone(), text: text() });
                    into.push(scale.apply(days.ok_or_else(none)?).clamp(-LIMIT, LIMIT));
                }
                Kind::Category(known) => {
                    let unknown =
                        || CellError::Word { column: name.clone(), text: text(), known: some(known) };
                    let found = words.find(cell, mark).ok_or_else(|| wrong(unknown()))?;
                    into.extend((0..known.len() as u32).map(|word| f32::from(u8::from(word == found))));
                }
            }
        }
        Ok(true)
    }

    /// A row's label in the engine's encoding, if it has one.
    ///
    /// # Errors
    /// Fails for an unknown class, or a regression target that is not a number.
    pub fn label(&self, line: u64, cells: &[Cell<'_>]) -> Result<Option<u32>, TableError> {
        let Some(position) = self.label else { return Ok(None) };
        let (cell, mark, column) = (&cells[position], self.marks[position], self.schema.label.name.clone());
        let wrong = |error| TableError::cell(self.sheet.path(), line, error);
        if *cell == Cell::Empty {
            return match self.schema.gaps {
                Gaps::Refused => Err(wrong(CellError::NoLabel { column })),
                Gaps::Filled | Gaps::Dropped => Ok(None),
            };
        }
        let text = cell.to_text();
        match &self.schema.label.holds {
            Target::Classes(known) => match self.classes.find(cell, mark) {
                Some(class) => Ok(Some(class)),
                None => Err(wrong(CellError::Word { column, text, known: some(known) })),
            },
            Target::Value(scale) => match mark.number(cell, &column).map_err(wrong)? {
                Some(value) => Ok(Some(scale.apply(value).to_bits())),
                None => Err(wrong(CellError::Number { column, text })),
            },
        }
    }
}
