//! The subcommands. Each file holds a command's arguments, help, implementation and tests.

pub(crate) mod accept;
pub mod audit;
pub mod bench;
pub(crate) mod change;
pub mod chat;
pub(crate) mod dashboard;
pub(crate) mod devices;
pub(crate) mod doctor;
pub mod eval;
pub mod export;
pub mod guests;
pub mod history;
pub mod identity;
pub mod import;
pub(crate) mod invitations;
pub mod join;
pub(crate) mod list;
pub mod manuals;
pub mod members;
pub mod new;
mod open_sessions;
pub mod peer;
pub(crate) mod place;
pub mod plan;
pub mod predict;
pub mod preview;
pub(crate) mod remove;
mod replying;
pub mod run;
pub mod sample;
pub(crate) mod service;
pub mod sessions;
pub(crate) mod set;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod summarize;
pub mod verify;

use clap::Args;

use crate::states::earlier::Earlier;

/// Selects the session whose stored state a command reads.
#[derive(Debug, Clone, Default, Args)]
pub struct StateArgument {
    /// The session's name or a prefix of its id, or the path of a data folder or session folder.
    pub session: Option<String>,
}

/// Selects an earlier state instead of the latest.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct EarlierFlags {
    /// Use the session's state with the lowest measured loss instead of its latest.
    #[arg(long)]
    pub best: bool,
    /// Use the session's state at this height. `driftless status` lists those that are kept.
    #[arg(long, conflicts_with = "best")]
    pub height: Option<u64>,
}

impl EarlierFlags {
    pub(crate) fn choice(self) -> Option<Earlier> {
        self.height.map(Earlier::Height).or(self.best.then_some(Earlier::Best))
    }
}
