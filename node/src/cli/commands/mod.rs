//! The subcommands. Each file holds a command's arguments, help, implementation and tests.

pub(crate) mod accept;
pub(crate) mod audit;
pub(crate) mod bench;
pub(crate) mod change;
pub(crate) mod chat;
pub(crate) mod dashboard;
pub(crate) mod devices;
pub(crate) mod doctor;
mod early;
pub(crate) mod eval;
pub(crate) mod export;
pub(crate) mod guests;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod import;
pub(crate) mod invitations;
pub(crate) mod join;
pub(crate) mod labels;
pub(crate) mod list;
pub(crate) mod manuals;
pub(crate) mod members;
pub(crate) mod new;
mod open_sessions;
pub(crate) mod peer;
pub(crate) mod plan;
pub(crate) mod predict;
pub(crate) mod preview;
pub(crate) mod remove;
mod replying;
pub(crate) mod run;
pub(crate) mod sample;
pub(crate) mod service;
pub(crate) mod sessions;
pub(crate) mod set;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod summarize;
pub(crate) mod verify;

use clap::Args;

use crate::states::earlier::Earlier;

/// Selects the session whose stored state a command reads.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct StateArgument {
    /// The session's name or a prefix of its id, or the path of a data folder or session folder.
    pub session: Option<String>,
}

/// Selects another state than the session's result.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct EarlierFlags {
    /// Use the session's state with the lowest measured loss .
    #[arg(long)]
    pub best: bool,
    /// Use the session's latest state, even if it is a table that has stopped by validation, whose result is its best state.
    #[arg(long, conflicts_with_all = ["best", "height"])]
    pub latest: bool,
    /// Use the session's state at this height. `driftless status` lists those that are kept.
    #[arg(long, conflicts_with = "best")]
    pub height: Option<u64>,
}

impl EarlierFlags {
    pub(crate) fn choice(self) -> Option<Earlier> {
        self.height
            .map(Earlier::Height)
            .or(self.best.then_some(Earlier::Best))
            .or(self.latest.then_some(Earlier::Latest))
    }
}
