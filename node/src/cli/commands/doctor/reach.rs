//! Who can reach this machine's node.

use super::{Finding, Verdict};
use crate::daemon::reach::{self, Changes};
use crate::daemon::settings::Config;
use crate::error::CommandError;
use driftless_runtime::session::node::{Node, NodeOptions};
use driftless_runtime::store::Folder;

/// Also returns whether a node is running and has peers.
pub(super) async fn check(folder: &Folder, config: &Config) -> (Finding, bool) {
    let (verdict, condition) = match folder.lock() {
        Ok(_lock) => (of_stand_in(folder, config).await, "once a session runs, "),
        Err(_) => (reach::ask(folder, None, Changes::default()).await, ""),
    };
    let has_peers =
        condition.is_empty() && verdict.as_ref().is_ok_and(|verdict| !verdict.exposure.peers.is_empty());
    let finding = match verdict {
        Ok(verdict) => {
            let is_reached = verdict.exposure.is_open() || verdict.exposure.has_relay();
            (
                if is_reached { Verdict::Ok } else { Verdict::Warning },
                format!("{condition}{}", verdict.with_reason()),
            )
        }
        Err(error) => (Verdict::Unknown, error.to_string()),
    };
    (finding, has_peers)
}

/// Briefly runs a node with the folder's port and settings, but with a throwaway key and no session.
async fn of_stand_in(folder: &Folder, config: &Config) -> Result<reach::Verdict, CommandError> {
    let stun = reach::stun_server(config)?;
    let dir = tempfile::tempdir_in(folder.path()).map_err(crate::terminal::files::failed(folder.path()))?;
    if let Some(port) = folder.port()? {
        Folder::create(dir.path())?.keep_port(port)?;
    }
    let node = Node::start(NodeOptions { dir: dir.path().into(), ..config.node.clone() }).await?;
    if let Some(when) = reach::when_to_ask_router(folder, config) {
        node.ask_router(when).await;
    }
    node.enter(config.bootstrap.clone()).await;
    let exposure = node.exposure(stun).await;
    node.shutdown().await;
    Ok(reach::Verdict::new(exposure, folder, config))
}
