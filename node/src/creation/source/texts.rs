//! Has the dataset of a new language model prepared, and tells the user what was found.

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::USUAL_WINDOW;
use driftless_compute::{DataError, LanguageShape};
use driftless_datasets::preparation::{Dataset, Prepared, Reads, Summary, load_tokenizer, sharding};
use driftless_protocol::agreed::manifest::HeldOut;
use driftless_protocol::planner;
use driftless_runtime::engine::memory;

use super::pretrained::{Pretrained, Weights};
use crate::creation::config::{self, SessionConfig, TermsError};
use crate::creation::fine_tuning::FineTuning;
use crate::creation::request::{Creator, Request};
use crate::creation::validation::{self};
use crate::error::CommandError;

/// How a language model's dataset is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct TextOptions {
    pub tokenizer: Option<PathBuf>,
    /// The columns that hold the texts; detected if there are none.
    pub columns: Vec<String>,
}

/// A prepared dataset, and the manifest's extension for its validation set.
pub(super) struct Texts {
    pub prepared: Prepared,
    pub held_out: Option<HeldOut>,
}

pub(super) fn prepare(
    request: &Request,
    columns: &[String],
    reads: Reads<'_>,
    scratch: &Path,
) -> Result<Texts, CommandError> {
    let dataset = Dataset::new(&request.data, columns, reads)?.encoded_in(request.encoding);
    let (dataset, held_out) =
        validation::apply(dataset, request.validation.as_ref(), request.sites.are_private)?;
    Ok(Texts { prepared: dataset.prepare(scratch)?, held_out })
}

/// Prepares the dataset for a pretrained model, and fits the model's context length to it.
pub(super) fn for_model(
    weights: &mut Weights,
    model: &Pretrained,
    request: &Request,
    scratch: &Path,
) -> Result<Texts, CommandError> {
    let reads =
        Reads { tokenizer: weights.tokenizer.as_deref(), companions: weights.files.companions.as_deref() };
    let texts = prepare(request, &model.text.columns, reads, scratch)?;
    if let (None, Some(language)) = (model.context, weights.shape.language()) {
        let tuned = FineTuning { shape: language, quantization: model.quantization };
        let window = context(tuned, &texts.prepared.summary, Some(request));
        weights.shape = LanguageShape { window, ..language }.into();
    }
    Ok(texts)
}

/// The default context length, for a model that is `tuned` at its usual one. It grows beyond that for long conversations, and reaches
/// it for the other sites of a private session, as long as training takes at most half of this machine's memory.
pub(crate) fn context(tuned: FineTuning, summary: &Summary, request: Option<&Request>) -> usize {
    let (usual, is_private) = (tuned.shape.window, request.is_some_and(|request| request.sites.are_private));
    let (peers, overrides) = request.map(|request| (request.peers, request.overrides)).unwrap_or_default();
    let least = summary.context(usual, is_private);
    let wanted = summary.context_of_prompts(longest_context(tuned.shape), is_private);
    let fits = |window: &usize| {
        let needed = |draft| planner::memory(&draft, peers.count(), 1).total();
        let draft = tuned.with_window(*window).draft(overrides);
        draft.is_ok_and(|draft| memory::total().is_none_or(|total| needed(draft) <= total / 2))
    };
    let first = if is_private { wanted.max(usual) } else { wanted };
    let shorter = std::iter::successors(Some(first), |window| Some(window.next_power_of_two() / 2));
    shorter.take_while(|window| *window > least).find(fits).unwrap_or(least)
}

/// The most that a default context grows to. A model whose usual one is shorter was imported with that, or has no more positions.
pub(crate) fn longest_context(shape: LanguageShape) -> usize {
    if shape.window < USUAL_WINDOW { shape.window } else { shape.family.longest_window() }
}

/// The files to store, and what is held out of them. They are prepared here unless that was done for a pretrained model.
pub(super) fn files(
    texts: Option<Texts>,
    config: &SessionConfig,
    columns: &[String],
    request: &Request,
    Creator { scratch, output, .. }: Creator<'_>,
) -> Result<(Vec<PathBuf>, Option<HeldOut>), CommandError> {
    let reads = Reads { tokenizer: config.tokenizer.as_deref(), companions: None };
    let Texts { prepared: Prepared { files, summary }, held_out } =
        texts.map_or_else(|| prepare(request, columns, reads, scratch), Ok)?;
    let context = config.preset.model.context() as usize;
    summary.notes(context)?.iter().chain([&summary.held_out(context)]).for_each(|line| output.note(line));
    Ok((files, held_out))
}

/// Shards the prepared files of a shared dataset, and returns the index.
pub(super) fn shards(
    config: &SessionConfig,
    is_pretrained: bool,
    Creator { scratch, output, .. }: Creator<'_>,
) -> Result<PathBuf, CommandError> {
    let (model, note) = (&config.preset.model, move |text: &str| output.note(text));
    let tokenizer =
        config.tokenizer.as_deref().map(|path| load_tokenizer(path, is_pretrained, note)).transpose()?;
    tokenizer.iter().try_for_each(|tokenizer| config::check_vocabulary(tokenizer, model))?;
    let index = sharding::write(&config.data, tokenizer.as_ref(), model.context(), scratch, note)?;
    output.note(
        "note: members fetch the dataset's shards as they need them, so they can train only while this peer, or one that \
         joined with --keep-dataset or --data, is online",
    );
    Ok(index)
}

/// Makes an error name the file that the user gave, instead of its converted copy.
pub(super) fn with_given_name(mut error: TermsError, converted: &[PathBuf], given: &[PathBuf]) -> TermsError {
    if let TermsError::Data(DataError::TooShort { path, .. }) = &mut error
        && let Some((_, given)) = converted.iter().zip(given).find(|(converted, _)| *converted == path)
    {
        path.clone_from(given);
    }
    error
}
