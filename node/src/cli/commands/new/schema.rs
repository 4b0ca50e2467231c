//! The schema of a new session: read from `--schema`, or inferred from the creator's table.

use std::path::Path;

use clap::Args;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Gaps, Kind, Manifest, Schema};
use driftless_tables::{Choices, LeftOut, Reading, Scaling, Wishes, column_values, describe_as};

use super::NewArguments;
use crate::cli::files;
use crate::creation::table;
use crate::creation::tables::{MOMENTS, Wanted};
use crate::error::CommandError;
use crate::privacy::{Budget, statistics};
use crate::terminal::output::Output;

#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "Tables")]
pub(crate) struct ColumnFlags {
    /// Columns to leave out.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub ignore: Vec<String>,
    /// Columns that hold categories or codes, even if they look like numbers or identifiers.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub categorical: Vec<String>,
    /// Columns that hold measurements, even if they look like identifiers or codes.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub numeric: Vec<String>,
    /// The column that names each row's subject, such as a patient. All rows of a subject are used either for training or
    /// for validation. Its values stay on this machine.
    #[arg(long, value_name = "NAME", conflicts_with = "schema")]
    pub group: Option<String>,
    /// Learn to tell this class of the label from all others.
    #[arg(long, value_name = "CLASS", conflicts_with_all = ["schema", "classes"])]
    pub one_vs_rest: Option<String>,
    /// The sheet to read from each workbook [default: the first visible one that holds a table].
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
}

impl ColumnFlags {
    pub(super) fn reading(&self) -> Reading {
        Reading { sheet: self.sheet.clone(), ..Reading::default() }
    }
}

/// Returns the schema, and prints it if it was inferred. With a `budget`, its statistics get noise, and their cost is noted there.
pub(super) fn schema(
    options: &NewArguments,
    flags: &ColumnFlags,
    wanted: &Wanted,
    private: bool,
    budget: Option<&mut Budget>,
    output: Output,
) -> Result<Schema, CommandError> {
    let table = &options.table;
    if let Some(path) = &table.schema {
        let schema = read(path)?;
        return Ok(Schema {
            gaps: table.gaps.map_or(schema.gaps, Gaps::from),
            balanced: schema.balanced || table.balance,
            ..schema
        });
    }
    let wishes = Wishes {
        label: table.label.clone(),
        classes: table.classes.clone(),
        gaps: table.gaps.map(Gaps::from).unwrap_or_default(),
        outputs: wanted.outputs(),
        scaling: wanted.scaling(),
        balanced: table.balance,
    };
    let ColumnFlags { ignore, categorical, numeric, group, one_vs_rest, .. } = flags.clone();
    let choices = Choices {
        ignored: ignore,
        categorical,
        numeric,
        group,
        one_vs_rest,
        private,
        fills_question_marks: table.gaps.is_none(),
    };
    let (mut described, mut advice) = describe_as(&options.data, &wishes, &choices, &flags.reading())?;
    let mut names = MOMENTS;
    if let Some(budget) = budget.filter(|_| private) {
        names = ["centre", "scale"];
        budget.terms.check().map_err(crate::daemon::saved::no_privacy)?;
        let values = column_values(&options.data, &described.schema, &flags.reading())?;
        let records = values.last().map_or(0, Vec::len);
        let noised = statistics::add_noise(&mut described.schema, &values, records, budget.terms)
            .map_err(CommandError::Failed)?;
        if wishes.scaling != Scaling::Standard {
            leave_uncentred(&mut described.schema, wishes.scaling);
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
    table::lines(&described, names).iter().chain(&advice).for_each(|line| output.note(line));
    Ok(described.schema)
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
