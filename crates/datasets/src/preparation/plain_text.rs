//! Converts text datasets in other formats to plain text before a session lists them.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::datasets::{Contents, Files, Split};
use crate::texts::{self, Forms};
use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_compute::{CHATS, DataError, Tokenizer};
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::DataFile;

/// The document separator for byte-level models.
pub(super) const BETWEEN: &str = "\n\n";
/// Why a conversation cannot be read.
pub(super) const NO_TEMPLATE: &str = "this is a conversation, but the model has no chat_template; use a model that has \
    one, or write each example as {\"prompt\": \"...\", \"completion\": \"...\"} or {\"text\": \"...\"}";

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
    let mut files = Vec::new();
    for path in paths {
        if is_listed(path, listed) {
            files.push(path.clone());
            continue;
        }
        let mut contents = Contents::default();
        files.extend(plain_of(
            std::slice::from_ref(path),
            (&[], Default::default()),
            reads,
            folder,
            &mut contents,
        )?);
        let Files { read, skipped } = Files::of(path).map_err(|error| DataError::Other(error.into()))?;
        let unread = skipped.len() + read.iter().filter(|(_, split)| *split != Split::Training).count();
        if unread > 0 || contents.empty > 0 {
            let (path, empty) = (path.display(), contents.empty);
            tracing::warn!(
                "{path}: {unread} files that are not training data and {empty} empty records are skipped"
            );
        }
    }
    Ok(files)
}

/// Whether a manifest lists a file with this content.
pub(super) fn is_listed(path: &Path, listed: &[DataFile]) -> bool {
    let root = || -> std::io::Result<Hash> {
        Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().into())
    };
    !listed.is_empty() && root().is_ok_and(|root| listed.iter().any(|file| file.root == root))
}

/// Converts the given columns of the files, and adds what was found to `contents`.
pub(super) fn plain_of(
    paths: &[PathBuf],
    (columns, encoding): (&[String], crate::TextEncoding),
    reads: Reads<'_>,
    folder: &Path,
    contents: &mut Contents,
) -> Result<Vec<PathBuf>, DataError> {
    let other = |error: String| DataError::Other(error.into());
    let tokenizer = reads.tokenizer.map(Tokenizer::load).transpose()?;
    let companions =
        reads.companions.map(Companions::load).transpose().map_err(|error| other(error.to_string()))?;
    let template = companions.as_ref().map_or(Ok(None), ChatTemplate::of);
    let chat = |chat: &_| match &template {
        Ok(Some(template)) => template.write(chat),
        Ok(None) => Err(NO_TEMPLATE.into()),
        Err(error) => Err(error.clone()),
    };
    let between = tokenizer.as_ref().and_then(Tokenizer::end_of_text).unwrap_or(BETWEEN);
    let forms = Forms { between, chats: CHATS, chat: &chat };
    let plain = |path: &PathBuf| texts::plain(path, columns, encoding, &forms, folder, contents);
    paths.iter().map(plain).collect::<Result<_, _>>().map_err(|error| DataError::Other(Box::new(error)))
}
