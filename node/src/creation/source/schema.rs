//! The schema of a new session: read from `--schema`, or inferred from the creator's table.

use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Gaps, Kind, Manifest, Schema};
use driftless_tables::{
    Choices, Described, LeftOut, Reading, Scaling, SchemaOptions, column_values, describe_as,
};

use crate::creation::tables::{self, MOMENTS, Wanted};
use crate::error::{CommandError, no_privacy};
use crate::files;
use crate::privacy::{Budget, statistics};
use crate::terminal::output::Output;

/// How a table's columns are read.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TableOptions {
    /// A file with the schema. Without one, the schema is inferred with the help of the other fields.
    pub schema: Option<PathBuf>,
    pub label: Option<String>,
    /// Classes that occur only at other sites.
    pub classes: Vec<String>,
    pub missing: Option<Gaps>,
    pub balance: bool,
    pub choices: Choices,
    pub sheet: Option<String>,
}

impl TableOptions {
    pub(super) fn reading(&self) -> Reading {
        Reading { sheet: self.sheet.clone(), ..Reading::default() }
    }
}

/// Returns the schema, and prints it if it was inferred. With a `budget`, its statistics get noise, and their cost is noted there.
pub(super) fn schema(
    data: &[PathBuf],
    table: &TableOptions,
    wanted: &Wanted,
    private: bool,
    budget: Option<&mut Budget>,
    output: Output,
) -> Result<Schema, CommandError> {
    if let Some(path) = &table.schema {
        let schema = read(path)?;
        return Ok(Schema {
            gaps: table.missing.unwrap_or(schema.gaps),
            balanced: schema.balanced || table.balance,
            ..schema
        });
    }
    let options = SchemaOptions {
        label: table.label.clone(),
        classes: table.classes.clone(),
        gaps: table.missing.unwrap_or_default(),
        outputs: wanted.outputs(),
        scaling: wanted.scaling(),
        balanced: table.balance,
    };
    let choices = Choices { private, fills_question_marks: table.missing.is_none(), ..table.choices.clone() };
    let (mut described, mut advice) = describe_as(data, &options, &choices, &table.reading())?;
    let mut names = MOMENTS;
    if let Some(budget) = budget.filter(|_| private) {
        names = ["centre", "scale"];
        budget.terms.check().map_err(no_privacy)?;
        let values = column_values(data, &described.schema, &table.reading())?;
        let records = values.last().map_or(0, Vec::len);
        let noised = statistics::add_noise(&mut described.schema, &values, records, budget.terms)
            .map_err(CommandError::Failed)?;
        if options.scaling != Scaling::Standard {
            leave_uncentred(&mut described.schema, options.scaling);
        }
        budget.schema_cost = noised.cost;
        let reason = "none of its values is frequent enough to be listed within the privacy budget; --schema can list them";
        described
            .left_out
            .extend(noised.removed.into_iter().map(|name| LeftOut { name, reason: reason.into() }));
        advice.push(format!(
            "note: the centres, scales and categories above have noise. They take {:.0}% of a record-level budget, again each time \
             that they are computed and shared; --schema takes none",
            100.0 * noised.share
        ));
        advice.extend(noised.is_rough.then(|| {
            format!("warning: {records} records are too few for good statistics at this epsilon; describe the columns with --schema")
        }));
    }
    output.note(&format!(
        "{} rows. The following goes into the session's manifest, which every peer that joins receives:",
        described.rows
    ));
    lines(&described, names).iter().chain(&advice).for_each(|line| output.note(line));
    Ok(described.schema)
}

/// An inferred schema as text, with the columns that it leaves out. `statistics` names a column's centre and scale.
pub(crate) fn lines(described: &Described, statistics: [&str; 2]) -> Vec<String> {
    let left_out =
        described.left_out.iter().map(|out| format!("ignoring column {}: {}", out.name, out.reason));
    tables::lines_with(&described.schema, statistics).into_iter().chain(left_out).collect()
}

/// For the models that expect zeros to stay zero.
fn leave_uncentred(schema: &mut Schema, scaling: Scaling) {
    let numbers = schema
        .columns
        .iter_mut()
        .filter_map(|column| if let Kind::Number(scale) = &mut column.holds { Some(scale) } else { None });
    let mut scales: Vec<_> = numbers.collect();
    scales.iter_mut().for_each(|scale| scale.spread += std::mem::take(&mut scale.middle).abs());
    if scaling == Scaling::Alike {
        let largest = scales.iter().map(|scale| scale.spread).fold(0.0, f32::max);
        scales.iter_mut().for_each(|scale| scale.spread = largest);
    }
}

/// A schema has to fit into a manifest; as TOML it takes a few times as much room.
const MAX_BYTES: u64 = 8 * Manifest::MAX_BYTES as u64;

fn read(path: &Path) -> Result<Schema, CommandError> {
    let text = files::read_text(path, MAX_BYTES)?;
    let wrong =
        |reason: &dyn std::fmt::Display| CommandError::Failed(format!("{}: {reason}", path.display()));
    let schema: Schema = toml::from_str(&text).map_err(|error| wrong(&explain(&text, &error)))?;
    schema.check().map_err(|error| wrong(&error))?;
    Ok(schema)
}
