//! The local control socket, through which commands reach a running node: a Unix socket in the data folder, or a named pipe.
//!
//! A request is one JSON line with the fields of [`Question`], such as `{"v":1,"command":"status"}`. The reply is one JSON
//! object per line, and the last has `"done":true`. A failure is `{"error":...,"done":true}`. After `attach` succeeds, the
//! connection belongs to `driftless_external_trainer`.

mod server;
#[cfg(all(test, unix))]
mod tests;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use driftless_platform::{BlockingStream, connect_local};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot};

use crate::daemon::limits::Limits;
use driftless_runtime::session::node::InvitationOptions;
use driftless_runtime::store::Folder;

pub(crate) use server::Server;

/// The version of requests.
pub(crate) const VERSION: u32 = 1;
/// Maximum length of a reply, which may contain a manifest.
const MAX_REPLY: u64 = 64 << 20;
/// How long a client waits for an answer that needs no download or loading.
const ANSWER: Duration = Duration::from_secs(30);

/// The commands that a running node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verb {
    /// Report the status of the sessions.
    Status,
    /// Pause training.
    Pause,
    /// Resume training.
    Resume,
    /// Resume signing.
    Vote,
    /// Finish the current slot, then leave.
    Finish,
    /// Leave now.
    Leave,
    /// Reset the committee.
    Reset,
    /// Create an invitation.
    Invite,
    /// Revoke a membership or an invitation.
    Revoke,
    /// Save a checkpoint and end, without leaving.
    Stop,
    /// Use this connection for a training script.
    Attach,
    /// Change the machine's limits.
    Set,
    /// Report the node's limits, usage and sessions.
    Overview,
    /// Report who can reach the node.
    Reach,
    /// Start the dashboard, and report its address.
    Dashboard,
    /// Fetch the manifest that an invitation names.
    Inspect,
    /// Download the files that an invitation names, and create the session's folder.
    Fetch,
    /// Run a session of the data folder.
    Open,
    /// Change a running session.
    Change,
    /// Ask the other members for the hashes of the creator's labels.
    Labels,
}

/// A request as it is serialized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Question {
    /// The version of the request.
    pub v: u32,
    /// The command.
    pub command: Verb,
    /// The session's name or id prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Whether the user confirmed with `--yes`. With `revoke`: whether the client saw this peer's signature on the invitation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub yes: bool,
    /// The voters after a reset; if empty, the reachable peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seats: Vec<PeerKey>,
    /// The restrictions of an invitation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest: Option<InvitationOptions>,
    /// The peer key or ticket key to revoke.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PeerKey>,
    /// The group size that an invitation grants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u16>,
    /// With `pause`: whether to stop the traffic too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub offline: bool,
    /// With `set`: the changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// With `change`: the changes, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// With `change`: whether a person can be asked. A doubtful change is then answered with `doubts`, and is not made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub interactive: bool,
    /// With `reach`: the changes to make first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reach: Option<super::reach::Changes>,
    /// With `reset`: the member that takes over from a sole voter that is online.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voter: Option<PeerKey>,
}

/// What `inspect`, `fetch` and `open` need of the command that hands a session over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handover {
    pub invitation: String,
    /// The absolute paths of `--data`.
    pub data: Vec<PathBuf>,
    pub columns: Vec<String>,
    /// The command's settings for the session, as TOML.
    pub settings: String,
    pub uses_script: bool,
    pub model: super::model_sources::ModelSources,
}

impl Question {
    /// A request for one session, or for all.
    pub(crate) fn new(command: Verb, session: Option<String>) -> Question {
        Question {
            v: VERSION,
            command,
            session,
            yes: false,
            seats: Vec::new(),
            guest: None,
            key: None,
            group: None,
            offline: false,
            limits: None,
            handover: None,
            changes: Vec::new(),
            interactive: false,
            reach: None,
            voter: None,
        }
    }
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct Request {
    /// The request.
    pub question: Question,
    /// With `attach`: the client's connection.
    pub(crate) stream: Option<BlockingStream>,
    answer: oneshot::Sender<Result<Vec<Value>, String>>,
}

impl Request {
    /// Passes a question to the node, and waits for its answer.
    pub(crate) async fn submit(
        node: &mpsc::Sender<Request>,
        question: Question,
        stream: Option<BlockingStream>,
    ) -> Result<Vec<Value>, String> {
        let (answer, answered) = oneshot::channel();
        let _ = node.send(Request { question, stream, answer }).await;
        answered.await.unwrap_or_else(|_| Err("the node is stopping".into()))
    }

    /// Resolves when the client no longer waits for the answer.
    pub(crate) async fn abandoned(&mut self) {
        self.answer.closed().await;
    }

    /// Replies with objects or an error message.
    pub(crate) fn answer(self, result: Result<Vec<Value>, String>) {
        // The client may have disconnected.
        let _ = self.answer.send(result);
    }
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    /// No node runs in the folder.
    #[error("no node is running in {}: start one with `driftless run`", folder.display())]
    NotRunning {
        /// The folder.
        folder: PathBuf,
    },
    /// The node refused the request.
    #[error("{0}")]
    Refused(String),
    /// The connection failed.
    #[error("the node in {} does not answer: {source}", folder.display())]
    Broken {
        /// The folder.
        folder: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Sends a request to a folder's node and returns the reply's objects, without the end marker.
pub(crate) async fn ask(folder: &Folder, question: Question) -> Result<Vec<Map<String, Value>>, AskError> {
    let is_slow = matches!(question.command, Verb::Inspect | Verb::Fetch | Verb::Open | Verb::Reset);
    let talk = tokio::time::timeout(if is_slow { Duration::MAX } else { ANSWER }, converse(folder, question));
    let talk = talk.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let folder = folder.path().to_owned();
    let mut objects = talk.map_err(|source| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => AskError::NotRunning { folder },
        _ => AskError::Broken { folder, source },
    })?;
    if let Some(error) = objects.iter_mut().find_map(|object| object.remove("error")) {
        return Err(AskError::Refused(error.as_str().unwrap_or("the node refused the request").to_owned()));
    }
    Ok(objects)
}

async fn converse(folder: &Folder, question: Question) -> io::Result<Vec<Map<String, Value>>> {
    let mut stream = connect_local(&folder.socket()).await?;
    let line = serde_json::to_string(&question).map_err(io::Error::other)?;
    stream.write_all(format!("{line}\n").as_bytes()).await?;
    let mut lines = BufReader::new(stream.take(MAX_REPLY)).lines();
    let mut objects = Vec::new();
    while let Some(line) = lines.next_line().await? {
        let mut object: Map<String, Value> = serde_json::from_str(&line).map_err(io::Error::other)?;
        let done = object.remove("done").is_some();
        if !object.is_empty() {
            objects.push(object);
        }
        if done {
            return Ok(objects);
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// A field of an answer as text.
pub(crate) fn text_of(object: &Map<String, Value>, field: &str) -> String {
    match object.get(field) {
        None | Some(Value::Null) => "-".into(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}
