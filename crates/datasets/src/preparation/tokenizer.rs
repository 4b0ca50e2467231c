//! Loads a session's tokenizer.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use driftless_compute::{DataError, Progress, Tokenizer};

/// The interval between progress reports while a file is tokenized.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(5);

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
