//! Controls and records what leaves a site: differential privacy, the audit log, and what a joiner requires of a session.
//!
//! | file | job |
//! |---|---|
//! | `disclosure` | the list of what can leave |
//! | `budget` | what a site asks for; site-level noise and its accountant |
//! | `dp_sgd`, `accountant` | record-level noise and its accountant |
//! | `statistics` | noise in a schema's column statistics |
//! | `summaries` | `summaries.json`: what summaries of a table have cost before any session began |
//! | `ledger` | `privacy.json`: how much of the budget is spent |
//! | `promise` | gives a session's folder its budget, or carries one over from the session that it continues |
//! | `stated` | keeps a data folder that has stated a budget from sending without one |
//! | `requirements` | `requirements.toml`: the terms and keys that the user insists on |
//! | `site_rules` | the rules in `config.toml` for all sessions |
//! | `log` | `audit.jsonl`: everything that left |
//! | `sent` | the log's entry for each message that says something about a site |
//! | `small_counts` | which metrics may leave if they would show a count below ten |
//! | `advice` | keeps messages from advising the best state where an epsilon would not cover it |
//! | `site` | the ledger, the requirements and the log while a session runs |
//! | `coverage` | the rows behind each update |
//! | `gate` | the wrapper around any engine, which all results pass on their way to the session |

mod accountant;
mod advice;
mod budget;
mod coverage;
mod disclosure;
mod dp_sgd;
mod gate;
mod ledger;
pub mod log;
mod promise;
mod requirements;
mod sent;
mod site;
mod site_rules;
pub mod small_counts;
pub mod stated;
pub mod statistics;
pub mod summaries;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

pub use advice::OwnNoise;
pub use budget::{Budget, DEFAULT_DELTA, Terms, Unit};
pub use disclosure::{Disclosed, Disclosure};
pub(crate) use gate::Gate;
pub use ledger::Ledger;
pub use promise::promise;
pub use requirements::{Requirements, rows_per_update};
pub(crate) use site::{DatasetSize, Site};
pub use site_rules::SiteRules;

/// The files of a session's folder that must outlast the session.
pub const RECORDS: [&str; 3] = [ledger::FILE, log::FILE, requirements::FILE];

use crate::store::StoreError;

/// Why a site's privacy cannot be guaranteed.
#[derive(Debug, thiserror::Error)]
pub enum PrivacyError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A file's content is invalid.
    #[error("{}: {reason}. Nothing is sent without this file", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A parameter is out of range.
    #[error("{field} is {found}, it must be {allowed}")]
    Field {
        /// The parameter.
        field: &'static str,
        /// Its value.
        found: f64,
        /// The valid range.
        allowed: &'static str,
    },
    /// Updates were already released under other parameters, or without noise.
    #[error(
        "this site already sends updates under other privacy terms ({0}), and they cannot be changed. A new folder would not \
         undo what was sent: the epsilons of all updates from the same data add up"
    )]
    Begun(String),
    /// The starting model was trained on this site's rows without noise.
    #[error(
        "this session starts from the model of session {0}, which this site trained without noise, so no epsilon would hold for \
         its rows. Start a new session without --from, or continue without --privacy-budget"
    )]
    NoiselessParent(String),
    /// Noise could make a running variance negative.
    #[error(
        "--privacy-budget does not work in a session that averages buffers such as BatchNorm's statistics. Its creator can keep \
         them local with local_buffers=True"
    )]
    Statistics,
    /// Exact sums have no noise.
    #[error(
        "--privacy-budget does not work in an exact fit. Ask the session's creator for one with a budget, which gives no intervals"
    )]
    Exact,
    /// Nothing is left of the budget.
    #[error(
        "this folder's summaries of the table (`driftless summarize`) have used up a budget of {0}; give a larger one"
    )]
    Summarized(f64),
    /// Nothing is left of the budget's delta.
    #[error(
        "this folder's summaries of the table (`driftless summarize`) have used a delta of {0:.1e}; give a larger --privacy-delta"
    )]
    SummarizedDelta(f64),
    /// One more summary would leave too little of the budget for training.
    #[error(
        "this folder has written {0} summaries of this table with noise, and another would take them past half of the budget. Send one \
         of those; `driftless summarize --preview` tries options for free"
    )]
    TooManySummaries(usize),
    /// The data folder has stated a budget, and this command has none.
    #[error(
        "this data folder has a privacy budget ({0}), and this command would send without noise, which cannot be undone. Give the budget \
         again. If this is other data, or you do want no noise, add --no-privacy-budget"
    )]
    BudgetStated(String),
    /// A file that has a budget would be sent to every peer.
    #[error("{} has a privacy budget in this data folder, and this session would send it to every peer. Add --private. To share the file, give --no-privacy-budget in place of a budget", .0.display())]
    SharedFile(PathBuf),
    /// The method's updates are not independent releases.
    #[error(
        "--privacy-budget does not work with this session's method, which uses error feedback or sends a value per sample. It \
         works with fedcompass, fedavg, muloco, streaming-diloco and co2"
    )]
    Method,
    /// The session does not support record-level privacy.
    #[error("--privacy-unit record {0}")]
    Unit(&'static str),
    /// The data folder's own rules forbid it.
    #[error("this does not meet the rules under [site] in the data folder's config.toml; {0}")]
    SiteRule(String),
    /// The session does not meet a joiner's requirement.
    #[error("the session does not meet {flag}: {reason}")]
    Unmet {
        /// The flag that states the requirement.
        flag: &'static str,
        /// What the session does instead.
        reason: String,
    },
}

impl PrivacyError {
    fn file(path: &Path, reason: impl ToString) -> PrivacyError {
        PrivacyError::File { path: path.to_owned(), reason: reason.to_string() }
    }
}
