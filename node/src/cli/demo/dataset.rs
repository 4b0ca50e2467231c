//! Chooses the demo's model, and reads its table as `new` does.

use std::path::PathBuf;

use driftless_compute::Example;
use driftless_datasets::{Profile, Reading, Scaling, SchemaOptions, TableError, describe};
use driftless_protocol::agreed::manifest::{Gaps, Manifest, Preset, Schema};
use driftless_protocol::model::Model;

use super::Options;
use super::setup::write;
use crate::creation::source::schema;
use crate::creation::tables::{self, Wanted};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::shape_of;

/// The preset of the demo's model, and the schema if it trains on a table.
pub(super) fn choose(options: &Options, output: Output) -> Result<(Preset, Option<Schema>), CommandError> {
    let usage = |error: driftless_protocol::model::ModelError| CommandError::Usage(error.to_string());
    if tables::are_described(&options.data, options.model.as_deref()) {
        let wanted = Wanted::named(options.model.as_deref().unwrap_or("mlp"))
            .transpose()
            .map_err(usage)?
            .unwrap_or(Wanted::Linear);
        match (own_table(options, &wanted, output), &wanted) {
            (Err(TableError::TooWide { .. }), Wanted::Whole(_)) => {}
            (schema, _) => {
                let schema = schema?;
                let model = wanted.for_table(&schema).map_err(CommandError::Usage)?;
                return Ok((Manifest::preset_of_rows(model), Some(schema)));
            }
        }
    }
    // Zeroth-order methods can barely train a language model from scratch.
    let is_small =
        options.method.is_some_and(|method| method.preset().is_fine_tuning() || method.is_for_sites());
    let name = options.model.as_deref().unwrap_or(if is_small { "mlp:64-32-10" } else { "gpt:tiny" });
    let preset = Manifest::preset(name).map_err(usage)?;
    if preset.model.vocabulary().is_some_and(|tokens| tokens > 256) {
        return Err(CommandError::Usage(format!(
            "{name} needs a tokenizer, but the demo uses byte-level tokens; choose gpt:tiny, gpt:small or llama:tiny",
        )));
    }
    let example = Example::of(&shape_of(&preset.model))
        .filter(|_| options.data.is_empty() && !preset.model.is_of_texts());
    let schema = example.map(|example| bundled_table(example, preset.model)).transpose()?;
    Ok((preset, schema))
}

/// The demo has no options for columns, so it fills missing values.
fn own_table(options: &Options, wanted: &Wanted, output: Output) -> Result<Schema, TableError> {
    let columns = SchemaOptions {
        gaps: Gaps::Filled,
        accepts_values: true,
        time: Some(SchemaOptions::NONE.into()),
        group: Some(SchemaOptions::NONE.into()),
        outputs: wanted.outputs(),
        scaling: wanted.scaling(),
        ..SchemaOptions::default()
    };
    let (described, _) = describe(&options.data, &columns, &Reading::default())?;
    let notes = Profile::read(&options.data, &described.schema, &Reading::default(), true)?.notes();
    schema::lines(&described).iter().chain(&notes).for_each(|line| output.note(line));
    Ok(described.schema)
}

/// The presets of the bundled datasets expect inputs between 0 and 1.
fn bundled_table(example: Example, model: Model) -> Result<Schema, CommandError> {
    let folder =
        tempfile::tempdir().map_err(|source| CommandError::File { path: std::env::temp_dir(), source })?;
    let path: PathBuf = folder.path().join(example.name);
    write(&path, example.bytes)?;
    let scaling = if matches!(model, Model::Logistic(_)) { Scaling::Largest } else { Scaling::Alike };
    let columns =
        SchemaOptions { outputs: Wanted::Whole(model).outputs(), scaling, ..SchemaOptions::default() };
    Ok(describe(&[path], &columns, &Reading::default())?.0.schema)
}
