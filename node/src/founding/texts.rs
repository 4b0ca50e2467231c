//! Converts text datasets in other formats to plain text before a session lists them.

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_compute::{CHATS, DataError, Tokenizer};
use driftless_protocol::agreed::manifest::DataFile;
use driftless_tables::texts::{self, Forms};

use super::terms;
pub use crate::engine::data::load_tokenizer as tokenizer;

/// The document separator for byte-level models.
const BETWEEN: &str = "\n\n";

/// The model's files that determine how text is formatted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reads<'a> {
    /// Its tokenizer, whose end-of-text token separates documents.
    pub tokenizer: Option<&'a Path>,
    /// Its settings, which may contain a chat template.
    pub companions: Option<&'a Path>,
}

/// Converts the files to plain text in `folder` where necessary. Files that a manifest has `listed` are used
/// unchanged.
pub fn plain(
    paths: &[PathBuf],
    listed: &[DataFile],
    reads: Reads<'_>,
    folder: &Path,
) -> Result<Vec<PathBuf>, DataError> {
    let other = |error: String| DataError::Other(error.into());
    let tokenizer = reads.tokenizer.map(Tokenizer::load).transpose()?;
    let companions =
        reads.companions.map(Companions::load).transpose().map_err(|error| other(error.to_string()))?;
    let template = companions.as_ref().map_or(Ok(None), ChatTemplate::of);
    let chat = |chat: &_| match &template {
        Ok(Some(template)) => template.write(chat),
        Ok(None) => Err(
            "this is a conversation, but the model has no chat_template; use a model that has one, or write \
             each example as {\"text\": \"...\"}"
                .into(),
        ),
        Err(error) => Err(error.clone()),
    };
    let between = tokenizer.as_ref().and_then(Tokenizer::end_of_text).unwrap_or(BETWEEN);
    let forms = Forms { between, chats: CHATS, chat: &chat };
    let is_listed = |path: &Path| {
        let file = if listed.is_empty() { None } else { terms::list_file(path).ok() };
        file.is_some_and(|file| listed.iter().any(|listed| listed.root == file.root))
    };
    let plain = |path: &PathBuf| match is_listed(path) {
        true => Ok(path.clone()),
        false => texts::plain(path, &forms, folder),
    };
    paths.iter().map(plain).collect::<Result<_, _>>().map_err(|error| DataError::Other(Box::new(error)))
}
