//! What to expect of a new session. `new` prints its speedup, and stores the details for `driftless plan SESSION`.

use crate::terminal::output::{Output, is_verbose};
use driftless_runtime::store::SessionFolder;
use driftless_runtime::store::notes::Note;

const DETAILS: Note<Vec<String>> = Note::named("plan.json");

#[derive(Debug, Default)]
pub(crate) struct Outlook {
    /// The expected peers' speedup, and what would be better.
    pub speedup: Option<String>,
    pub details: Vec<String>,
}

/// Whether `new` prints the details itself, as it does for programs and with `-v`.
pub(crate) fn shows_details(output: Output) -> bool {
    output.is_json() || is_verbose()
}

/// Adds `details` to those of the session. They are printed if that is wanted, or if they cannot be stored.
pub(crate) fn keep_details(folder: &SessionFolder, details: &[String], output: Output) {
    let all = [stored_details(folder).as_slice(), details].concat();
    if DETAILS.write(folder, &all).is_err() || shows_details(output) {
        details.iter().for_each(|line| output.note(line));
    }
}

/// The details of a session that was created in this folder. Any other has none.
pub(crate) fn stored_details(folder: &SessionFolder) -> Vec<String> {
    DETAILS.read(folder)
}
