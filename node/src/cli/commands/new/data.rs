//! Prepares the dataset of a new session that trains a language model, and tells the user what was found.

use std::path::{Path, PathBuf};

use driftless_compute::{DataError, LanguageShape};

use super::NewArguments;
use super::from::Beginning;
use crate::creation::config::{self, SessionConfig, TermsError};
use crate::error::CommandError;
use crate::store::SessionFolder;
use crate::terminal::output::Output;
use driftless_tables::preparation::{self, Dataset, Prepared, sharding};
use driftless_tables::preparation::{Reads, load_tokenizer};

/// Prepares the dataset for a pretrained model, and fits the model's context length to it.
pub(super) fn for_model(
    beginning: &mut Beginning,
    options: &NewArguments,
    columns: &[String],
    scratch: &Path,
) -> Result<Prepared, CommandError> {
    let reads = Reads {
        tokenizer: beginning.tokenizer.as_deref(),
        companions: beginning.files.companions.as_deref(),
    };
    let prepared = Dataset::new(&options.data, columns, reads)?.prepare(scratch)?;
    if let (None, Some(language)) = (options.context, beginning.shape.language()) {
        let window = prepared.summary.context(language.window, options.table.private);
        beginning.shape = LanguageShape { window, ..language }.into();
    }
    Ok(prepared)
}

/// The files to store. They are prepared here unless that was done for a pretrained model.
pub(super) fn files(
    prepared: Option<Prepared>,
    terms: &SessionConfig,
    data: &[PathBuf],
    columns: &[String],
    scratch: &Path,
    output: Output,
) -> Result<Vec<PathBuf>, CommandError> {
    let reads = Reads { tokenizer: terms.tokenizer.as_deref(), companions: None };
    let Prepared { files, summary } = match prepared {
        Some(prepared) => prepared,
        None => Dataset::new(data, columns, reads)?.prepare(scratch)?,
    };
    summary.notes(terms.preset.model.context() as usize)?.iter().for_each(|line| output.note(line));
    Ok(files)
}

/// Shards the prepared files of a shared dataset, and returns the index.
pub(super) fn shards(
    terms: &SessionConfig,
    is_pretrained: bool,
    scratch: &Path,
    output: Output,
) -> Result<PathBuf, CommandError> {
    let (model, note) = (&terms.preset.model, move |text: &str| output.note(text));
    let tokenizer =
        terms.tokenizer.as_deref().map(|path| load_tokenizer(path, is_pretrained, note)).transpose()?;
    tokenizer.iter().try_for_each(|tokenizer| config::check_vocabulary(tokenizer, model))?;
    let index = sharding::write(&terms.data, tokenizer.as_ref(), model.context(), scratch, note)?;
    output.note(
        "note: members fetch the dataset's shards as they need them, so they can train only while this peer, or one that \
         joined with --keep-dataset or --data, is online",
    );
    Ok(index)
}

/// The files of `--data`, in the form in which the parent session stores its own.
pub(super) fn for_successor(
    parent: &SessionFolder,
    data: &[PathBuf],
    columns: &[String],
    scratch: &Path,
    output: Output,
) -> Result<Vec<PathBuf>, CommandError> {
    let manifest = parent.manifest()?;
    if !manifest.manifest().model.is_of_texts() {
        return refuse_columns(columns).map(|()| data.to_vec());
    }
    let (files, notes) =
        preparation::for_session(manifest.manifest(), &parent.blobs(), data, columns, scratch)?;
    notes.iter().for_each(|line| output.note(line));
    Ok(files)
}

pub(super) fn refuse_columns(columns: &[String]) -> Result<(), CommandError> {
    match columns.is_empty() {
        true => Ok(()),
        false => Err(CommandError::Usage(
            "--column applies only to language models, and not with --manifest".into(),
        )),
    }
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
