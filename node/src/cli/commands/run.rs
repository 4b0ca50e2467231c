//! `driftless run` and `driftless serve`: resume the sessions of a folder.

use std::path::PathBuf;

use clap::Args;

use crate::cli::flags::NodeFlags;
use crate::daemon::resume::{self, Resumption};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::offline;
use driftless_runtime::store::Folder;

/// Resume the sessions in the data folder.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Example: driftless run --dir ~/driftless")]
pub(crate) struct Options {
    /// Network and compute options.
    #[command(flatten)]
    pub network: NodeFlags,
    /// Resume only this session: its name or a prefix of its id. A running node takes it over.
    pub session: Option<String>,
    /// Confirm that this data folder was moved here and is its only and newest copy. Until then, a copy spends no
    /// privacy budget.
    #[arg(long)]
    pub folder_moved: bool,
    /// Keep running without a session, so that `join` and `new` can hand theirs over. The service does this.
    #[arg(long)]
    pub wait: bool,
}

/// Runs the sessions until they end or are stopped. With `keep_serving`, complete sessions run on.
pub(crate) async fn run(
    options: &Options,
    keep_serving: bool,
    dir: PathBuf,
    output: Output,
) -> Result<(), CommandError> {
    let Options { network, session, folder_moved, wait } = options.clone();
    network.slow_down();
    let typed = network.settings()?;
    if network.tensorboard.is_some() {
        let folder = Folder::open(&dir)?;
        let chosen = session.as_deref().map(|name| offline::pick(&folder, Some(name))).transpose()?;
        let sessions = chosen.map_or_else(|| folder.sessions(), |session| Ok(vec![session]))?;
        sessions.iter().try_for_each(|session| network.keep_tensorboard(session))?;
    }
    resume::run(dir, typed, Resumption { session, wait, keep_serving, folder_moved }, output).await
}
