//! Who can reach this node, and what its user can do about it.
//!
//! `verdict` is the answer that `new`, `invite`, `run` and `doctor` share, and `next_step` is that of a `join` that gets no answer.

mod next_step;
#[cfg(test)]
mod tests;
mod verdict;

use driftless_protocol::agreed::manifest::{Admission, Manifest};
use serde::{Deserialize, Serialize};

use crate::daemon::local_socket::{self, Question, Verb};
use crate::daemon::saved;
use crate::daemon::settings::{Config, Settings};
use crate::error::CommandError;
use driftless_runtime::session::node::{StunServer, When};
use driftless_runtime::store::{Folder, SessionFolder, StoreError};

pub(crate) use next_step::NextStep;
pub(crate) use verdict::Verdict;

/// The server in printed commands. It is contacted only if the user runs one of them.
pub(crate) const SUGGESTED_STUN: &str = "stun.cloudflare.com";
/// Starts a bootstrap node that carries data.
pub(crate) const RELAY_COMMAND: &str = "driftless-bootstrap --relay 20Mbit";
/// This file in a session's folder says that a port may be opened although anyone can read the session.
const PUBLISHED: &str = "published";

/// What a running node changes and stores before it gives its verdict.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Changes {
    pub stun: Option<String>,
    pub bootstrap: Vec<String>,
    pub publish: bool,
}

/// Asks the running node for its verdict, whose commands name `session` where necessary.
pub(crate) async fn ask(
    folder: &Folder,
    session: Option<String>,
    changes: Changes,
) -> Result<Verdict, CommandError> {
    let question = Question { reach: Some(changes), ..Question::new(Verb::Reach, session) };
    let answer = local_socket::ask(folder, question).await?.pop().unwrap_or_default();
    serde_json::from_value(answer.into()).map_err(|error| CommandError::Failed(error.to_string()))
}

/// The data folder's STUN server. A node behind a proxy has none, since it sends no UDP.
pub(crate) fn stun_server(config: &Config) -> Result<Option<StunServer>, CommandError> {
    let text = Settings::default().or_those_of(&config.node.dir)?.stun;
    text.filter(|text| text != "none" && config.node.proxy.is_none())
        .map(|text| text.parse().map_err(CommandError::Usage))
        .transpose()
}

/// When the router is asked, if at all. All sessions share the port, so one that it would publish holds it back for all.
pub(crate) fn when_to_ask_router(folder: &Folder, config: &Config) -> Option<When> {
    let are_published =
        || readable(folder).iter().all(|(session, _)| session.path().join(PUBLISHED).exists());
    let is_off = std::env::var_os("DRIFTLESS_NO_UPNP").is_some_and(|value| !value.is_empty() && value != "0");
    (config.upnp && !is_off).then(|| if are_published() { When::Now } else { When::Seen })
}

/// Lets a port be opened for a session that admits anyone.
pub(crate) fn publish_if_open(session: &SessionFolder, manifest: &Manifest) -> Result<(), StoreError> {
    if matches!(manifest.admission, Admission::Open) { session.put(PUBLISHED, b"") } else { Ok(()) }
}

pub(crate) fn publish_all(folder: &Folder) -> Result<(), StoreError> {
    readable(folder).iter().try_for_each(|(session, _)| session.put(PUBLISHED, b""))
}

/// The sessions that need no invitation to be read, with their names.
fn readable(folder: &Folder) -> Vec<(SessionFolder, String)> {
    let sessions =
        folder.sessions().unwrap_or_default().into_iter().filter(|session| !saved::has_left(session));
    let named = |session: SessionFolder| {
        let signed = session.manifest().ok()?;
        signed.manifest().features().is_public().then(|| (session, signed.manifest().name.clone()))
    };
    sessions.filter_map(named).collect()
}
