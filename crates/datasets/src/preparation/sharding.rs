//! Turns a large shared dataset into shards, of which each member fetches only those that it trains on.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use driftless_compute::{Corpus, DataError, Tokenizer, shards};
use driftless_protocol::agreed::manifest::DataFile;

use super::tokenizer::REPORT_EVERY;

/// A dataset of more bytes is sharded.
const SHARDED_ABOVE: u64 = 32 << 20;
/// The name of an index ends like this.
const SUFFIX: &str = ".shards";

/// Whether a dataset of these prepared files is sharded.
pub fn is_large(files: &[PathBuf]) -> bool {
    files.iter().filter_map(|path| path.metadata().ok()).map(|metadata| metadata.len()).sum::<u64>()
        > SHARDED_ABOVE
}

/// Whether a manifest's files are the index of a sharded dataset, as far as their names tell.
pub fn is_sharded(listed: &[DataFile]) -> bool {
    matches!(listed, [file] if file.name.ends_with(SUFFIX))
}

/// Tokenizes prepared files and writes their shards into `scratch`. Returns the path of the index.
pub fn write(
    files: &[PathBuf],
    tokenizer: Option<&Tokenizer>,
    context: u32,
    scratch: &Path,
    note: impl Fn(&str) + Sync,
) -> Result<PathBuf, DataError> {
    let name = files.first().and_then(|path| path.file_stem()).unwrap_or_default().to_string_lossy();
    let (index, cache) = (scratch.join("index").join(format!("{name}{SUFFIX}")), scratch.join("tokens"));
    let corpus = match tokenizer {
        Some(tokenizer) => Corpus::tokenised(files, tokenizer, &cache, context as usize, [0; 32])?,
        None => Corpus::open(files, context as usize, [0; 32])?,
    };
    let reported = Mutex::new(Instant::now());
    shards::write(&corpus, &index, |written, all| {
        let mut reported = reported.lock().unwrap_or_else(PoisonError::into_inner);
        if written == all || reported.elapsed() >= REPORT_EVERY {
            *reported = Instant::now();
            note(&format!("wrote {written} of the dataset's {all} shards"));
        }
    })?;
    drop(corpus);
    // The scratch folder is deleted later anyway.
    let _ = std::fs::remove_dir_all(cache);
    Ok(index)
}
