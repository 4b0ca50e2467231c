//! Has the dataset of a new language model prepared, and tells the user what was found.

use std::path::{Path, PathBuf};

use driftless_compute::{DataError, LanguageShape};
use driftless_tables::preparation::{Dataset, Prepared, Reads, load_tokenizer, sharding};

use super::pretrained::{Pretrained, Weights};
use crate::creation::config::{self, SessionConfig, TermsError};
use crate::creation::request::{Creator, Request};
use crate::error::CommandError;

/// How a language model's dataset is read.
#[derive(Debug, Clone, Default)]
pub(crate) struct TextOptions {
    pub tokenizer: Option<PathBuf>,
    /// The columns that hold the texts; detected if there are none.
    pub columns: Vec<String>,
}

/// Prepares the dataset for a pretrained model, and fits the model's context length to it.
pub(super) fn for_model(
    weights: &mut Weights,
    model: &Pretrained,
    request: &Request,
    scratch: &Path,
) -> Result<Prepared, CommandError> {
    let reads =
        Reads { tokenizer: weights.tokenizer.as_deref(), companions: weights.files.companions.as_deref() };
    let prepared = Dataset::new(&request.data, &model.text.columns, reads)?.prepare(scratch)?;
    if let (None, Some(language)) = (model.context, weights.shape.language()) {
        let window = prepared.summary.context(language.window, request.sites.are_private);
        weights.shape = LanguageShape { window, ..language }.into();
    }
    Ok(prepared)
}

/// The files to store. They are prepared here unless that was done for a pretrained model.
pub(super) fn files(
    prepared: Option<Prepared>,
    config: &SessionConfig,
    columns: &[String],
    creator: Creator<'_>,
) -> Result<Vec<PathBuf>, CommandError> {
    let reads = Reads { tokenizer: config.tokenizer.as_deref(), companions: None };
    let Prepared { files, summary } = match prepared {
        Some(prepared) => prepared,
        None => Dataset::new(&config.data, columns, reads)?.prepare(creator.scratch)?,
    };
    summary.notes(config.preset.model.context() as usize)?.iter().for_each(|line| creator.output.note(line));
    Ok(files)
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
