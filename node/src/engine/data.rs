//! Loads a session's dataset for the trainer.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use driftless_compute::{Corpus, Data, DataError, Progress, Tokenizer};
use driftless_protocol::agreed::charter::Charter;
use driftless_shapes::shape_of;

use super::table::TableReader;
use crate::store::SessionFolder;

/// Opens the dataset that a session trains on. Tokenized text is cached in `cache`.
pub fn data_for(
    charter: &Charter,
    files: &[PathBuf],
    tokenizer: Option<&Path>,
    cache: &Path,
) -> Result<Data, DataError> {
    let shape = shape_of(&charter.manifest.model);
    let seed = charter.manifest.seed;
    if let Some(reader) = TableReader::shared(&charter.manifest) {
        return reader.open(files);
    }
    match (tokenizer, shape.text()) {
        (Some(path), Some(text)) => {
            let is_pretrained = charter.manifest.origin.companions().is_some();
            let tokenizer = load_tokenizer(path, is_pretrained, |text| tracing::info!("{text}"))?;
            Ok(Corpus::tokenised(files, &tokenizer, cache, text.context, seed)?.into())
        }
        _ => Data::open(files, &shape, seed),
    }
}

/// Like [`data_for`], with the settings and the token cache of a session's folder.
pub(crate) fn data_in(
    folder: &SessionFolder,
    charter: &Charter,
    files: &[PathBuf],
    tokenizer: Option<&Path>,
) -> Result<Data, DataError> {
    match TableReader::of(&charter.manifest, folder)? {
        Some(reader) => reader.open(files),
        None => data_for(charter, files, tokenizer, &folder.path().join("tokens")),
    }
}

/// The interval between progress reports while a file is tokenized.
pub(crate) const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Loads a session's tokenizer, which reports its progress and each file's token count to `report`. If the session `is_pretrained`
/// from a pretrained model, the pieces of a text are joined as they were for that model.
pub fn load_tokenizer(
    path: &Path,
    is_pretrained: bool,
    report: impl Fn(&str) + Send + Sync + 'static,
) -> Result<Tokenizer, DataError> {
    let tokenizer = Tokenizer::load(path)?;
    let tokenizer = if is_pretrained { tokenizer.joining() } else { tokenizer };
    let reported = Mutex::new(Instant::now());
    Ok(tokenizer.telling(move |Progress { path, read, bytes, tokens }| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut reported = reported.lock().unwrap_or_else(PoisonError::into_inner);
        if read == bytes {
            report(&format!("{name} has {tokens} tokens"));
        } else if reported.elapsed() >= REPORT_EVERY {
            *reported = Instant::now();
            report(&format!("reading {name}: {}%, {tokens} tokens so far", 100 * read / bytes));
        }
    }))
}
