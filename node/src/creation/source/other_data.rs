//! Gives the successor of a language model's session another shared dataset.

use std::path::PathBuf;

use driftless_compute::huggingface;
use driftless_datasets::preparation::{Prepared, Reads, load_tokenizer, sharding};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::model::{Model, TokenRowsShape};
use driftless_runtime::engine::shape_of;
use driftless_runtime::offline::Offline;

use super::texts::{self, Texts};
use crate::creation::config;
use crate::creation::request::{Creator, Request};
use crate::creation::tuning;
use crate::error::CommandError;

/// The context is not made longer than this for the new samples.
const LONGEST: usize = 2048;

/// Puts the request's dataset into the `inherited` manifest. Returns its files, and the default number of epochs.
pub(super) fn replace(
    inherited: &mut Manifest,
    parent: &Offline,
    columns: &[String],
    request: &Request,
    Creator { scratch, output, .. }: Creator<'_>,
) -> Result<(Vec<PathBuf>, u32), CommandError> {
    let (tokenizer, companions) = (parent.tokenizer(), parent.companions());
    let reads = Reads { tokenizer: tokenizer.as_deref(), companions: companions.as_deref() };
    let Texts { prepared: Prepared { mut files, summary }, held_out } =
        texts::prepare(request, columns, reads, scratch)?;
    output.note(&format!("note: this is another dataset than that of {}, and replaces it", inherited.name));
    let limit =
        shape_of(&inherited.model).language().map_or(0, |shape| shape.family.longest_window().min(LONGEST));
    if summary.has_prompts() && summary.context(limit, false) > inherited.model.context() as usize {
        inherited.model = with_context(inherited.model, summary.context(limit, false))?;
    }
    let (context, note) = (inherited.model.context(), move |text: &str| output.note(text));
    summary
        .notes(context as usize)?
        .iter()
        .chain([&summary.held_out(context as usize)])
        .for_each(|line| note(line));
    let tokenizer =
        tokenizer.as_deref().map(|path| load_tokenizer(path, companions.is_some(), note)).transpose()?;
    if sharding::is_large(&files) {
        files = vec![sharding::write(&files, tokenizer.as_ref(), context, scratch, note)?];
    }
    let listed = config::list_data_as(&files, tokenizer.as_ref(), &inherited.model, inherited.seed);
    inherited.data = listed.map_err(|error| texts::with_given_name(error, &files, &request.data))?;
    inherited.validation = held_out;
    inherited.hub_datasets = Some(request.hub_datasets.clone()).filter(|names| !names.is_empty());
    Ok((files, if summary.has_prompts() { tuning::INSTRUCTION_EPOCHS } else { tuning::EPOCHS }))
}

fn with_context(model: Model, context: usize) -> Result<Model, CommandError> {
    let longer = config::preset_of(&huggingface::with_context(shape_of(&model), context)?)?.model;
    Ok(match (model, longer.language()) {
        (Model::TokenRows(rows), Some(language)) => {
            Model::TokenRows(TokenRowsShape::new(language, &rows.tokens().flatten().collect::<Vec<_>>()))
        }
        _ => longer,
    })
}
