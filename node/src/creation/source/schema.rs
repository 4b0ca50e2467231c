//! The schema of a new session: read from `--schema`, or inferred from the creator's table.

use std::path::{Path, PathBuf};

use driftless_datasets::{
    Described, LeftOut, Profile, Reading, Scaling, SchemaOptions, column_values, describe,
};
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Gaps, Kind, Manifest, Schema};
use serde::de::DeserializeOwned;

use crate::creation::tables::{self, Wanted};
use crate::error::{CommandError, no_privacy};
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::table::TableSettings;
use driftless_runtime::privacy::{Budget, Unit, statistics};

/// How a table's columns are read.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TableOptions {
    /// A file with the schema. Without one, the schema is inferred with the help of the other fields.
    pub schema: Option<PathBuf>,
    /// Classes that occur only at other sites.
    pub classes: Vec<String>,
    pub missing: Option<Gaps>,
    pub balance: bool,
    /// For some columns, the category that the others are compared with.
    pub references: Vec<(String, String)>,
    pub choices: SchemaOptions,
    /// The creator's own sheet, names and values.
    pub files: TableSettings,
}

impl TableOptions {
    pub(super) fn reading(&self) -> Reading {
        self.files.reading()
    }

    /// The mean number of rows of the sites whose summaries the schema was merged from, if it was.
    pub(super) fn rows_per_site(&self) -> Option<u64> {
        self.comment(ROWS_PER_SITE)
    }

    /// The number of those sites.
    pub(super) fn sites(&self) -> Option<u16> {
        self.comment(SITES)?.try_into().ok()
    }

    fn comment(&self, beginning: &str) -> Option<u64> {
        let text = files::read_text(self.schema.as_ref()?, MAX_BYTES).ok()?;
        text.lines()
            .find_map(|line| line.strip_prefix(beginning)?.trim().parse().ok())
            .filter(|number| *number > 0)
    }
}

/// These begin lines of a merged schema. They are comments, because the format of schemas is released and has no such fields.
pub(crate) const SITES: &str = "# An exact fit waits for this number of sites:";
pub(crate) const ROWS_PER_SITE: &str =
    "# `driftless new` fits its defaults to this mean number of rows per site:";

/// What kind of session a schema is for.
#[derive(Clone, Copy)]
pub(super) struct Purpose {
    pub is_private: bool,
    pub takes_bins: bool,
}

/// Returns the schema, and prints it if it was inferred. With a `budget`, its statistics get noise, and their cost is noted there.
pub(super) fn schema(
    data: &[PathBuf],
    table: &TableOptions,
    wanted: &Wanted,
    Purpose { is_private: private, takes_bins }: Purpose,
    budget: Option<&mut Budget>,
    output: Output,
) -> Result<Schema, CommandError> {
    if let Some(path) = &table.schema {
        let schema: Schema = read_toml(path)?;
        schema.check().map_err(|error| CommandError::Failed(format!("{}: {error}", path.display())))?;
        return Ok(Schema {
            gaps: table.missing.unwrap_or(schema.gaps),
            balanced: schema.balanced || table.balance,
            ..schema
        });
    }
    let options = SchemaOptions {
        classes: table.classes.clone(),
        gaps: table.missing.unwrap_or_default(),
        outputs: wanted.outputs(),
        scaling: wanted.scaling(),
        balanced: table.balance,
        private,
        fills_question_marks: table.missing.is_none(),
        accepts_values: table.files.accepts_values,
        ..table.choices.clone()
    };
    let (mut described, mut advice) = describe(data, &options, &table.reading())?;
    if let Some(budget) = budget.filter(|_| private) {
        advice.extend(add_noise(data, &mut described, &table.reading(), budget)?);
        if options.scaling != Scaling::Standard {
            leave_uncentred(&mut described.schema, options.scaling);
        }
    } else if takes_bins {
        driftless_datasets::add_bins_at(&mut described.schema, described.rows, &described.quantiles);
    }
    output.note(&format!(
        "{} rows. The following goes into the session's manifest, which every peer that joins receives:",
        described.rows
    ));
    lines(&described).iter().chain(&advice).for_each(|line| output.note(line));
    Ok(described.schema)
}

/// Replaces the statistics by noisy ones, and notes their cost in the `budget`. Returns what to tell the user.
pub(crate) fn add_noise(
    data: &[PathBuf],
    described: &mut Described,
    reading: &Reading,
    budget: &mut Budget,
) -> Result<Vec<String>, CommandError> {
    budget.terms.check().map_err(no_privacy)?;
    if budget.unit == Unit::Record
        && described.schema.columns.iter().any(|column| column.holds == Kind::Group)
    {
        Profile::read(data, &described.schema, reading, true)?.check_groups(&data[0])?;
    }
    let values = column_values(data, &described.schema, reading)?;
    let records = values.last().map_or(0, Vec::len);
    let noised = statistics::add_noise(&mut described.schema, &values, records, budget.terms)
        .map_err(CommandError::Failed)?;
    budget.schema_cost = noised.cost;
    let reason = "its values are too few or too rare to be described within the privacy budget; --schema can describe it";
    described.left_out.extend(noised.removed.into_iter().map(|name| LeftOut { name, reason: reason.into() }));
    let mut advice = vec![format!(
        "note: the centres, scales and categories above have noise. They take {:.0}% of a record-level budget, again each time \
         that they are computed and shared; a schema that you write for --schema takes none",
        100.0 * noised.share
    )];
    advice.extend(noised.is_rough.then(|| {
        format!("warning: {records} records are too few for good statistics at this epsilon; describe the columns with --schema")
    }));
    Ok(advice)
}

/// An inferred schema as text, with the columns that it leaves out.
pub(crate) fn lines(described: &Described) -> Vec<String> {
    let left_out =
        described.left_out.iter().map(|out| format!("ignoring column {}: {}", out.name, out.reason));
    tables::lines(&described.schema).into_iter().chain(left_out).collect()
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

/// Reads a schema or a summary.
pub(crate) fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<T, CommandError> {
    let text = files::read_text(path, MAX_BYTES)?;
    toml::from_str(&text)
        .map_err(|error| CommandError::Failed(format!("{}: {}", path.display(), explain(&text, &error))))
}
