//! What a user or a calling program sees: text, progress bars, `--json` events, the log and files, and what it answers.

pub(crate) mod files;
pub(crate) mod hints;
pub(crate) mod log_file;
pub(crate) mod output;
pub(crate) mod prompt;
pub mod report;
pub(crate) mod signals;
pub(crate) mod streams;
pub(crate) mod tensorboard;
pub(crate) mod verification;
