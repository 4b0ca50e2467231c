//! The local control socket: a Unix socket in the data folder through which commands reach a running node.
//!
//! A request is one JSON line, such as `{"v":1,"command":"status"}`, optionally with `"session"`, `"yes"`,
//! `"seats"`, `"guest"`, `"group"` and `"key"`. The reply is one JSON object per line, and the last has `"done":true`. A
//! failure is `{"error":...,"done":true}`. After `attach` succeeds, the connection belongs to `engine::script`.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use driftless_protocol::PeerKey;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::session::node::InvitationOptions;
use crate::store::{Folder, StoreError, set_private_mode};

/// The version of requests.
pub const VERSION: u32 = 1;
/// Maximum length of a request or reply.
const MAX_LINE: u64 = 1 << 20;
/// Capacity of the request queue.
const QUEUE: usize = 16;
/// Timeout for a client to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client waits for an answer.
const ANSWER: Duration = Duration::from_secs(30);

/// The commands that a running node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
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
}

/// A request as it is serialized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    v: u32,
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
    pub(crate) group: Option<u16>,
}

impl Question {
    /// A request for one session, or for all.
    pub fn new(command: Verb, session: Option<String>) -> Question {
        Question {
            v: VERSION,
            command,
            session,
            yes: false,
            seats: Vec::new(),
            guest: None,
            key: None,
            group: None,
        }
    }

    /// Sets the `--yes` confirmation.
    pub fn meant(self, yes: bool) -> Question {
        Question { yes, ..self }
    }

    /// Sets the new voters.
    pub fn seating(self, seats: Vec<PeerKey>) -> Question {
        Question { seats, ..self }
    }

    /// Sets the restrictions of an invitation.
    pub fn letting_in(self, guest: Option<InvitationOptions>) -> Question {
        Question { guest, ..self }
    }

    /// Sets the group size of an invitation.
    pub(crate) fn for_group(self, group: Option<u16>) -> Question {
        Question { group, ..self }
    }

    /// Sets the key to revoke.
    pub fn revoking(self, key: PeerKey) -> Question {
        Question { key: Some(key), ..self }
    }
}

/// A request that waits for its answer.
#[derive(Debug)]
pub struct Request {
    /// The request.
    pub question: Question,
    /// With `attach`: the client's connection.
    pub(crate) stream: Option<std::os::unix::net::UnixStream>,
    answer: oneshot::Sender<Result<Vec<Value>, String>>,
}

impl Request {
    /// Replies with objects or an error message.
    pub fn answer(self, result: Result<Vec<Value>, String>) {
        // The client may have disconnected.
        let _ = self.answer.send(result);
    }
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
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

/// The socket server. Dropping it removes the socket file.
#[derive(Debug)]
pub struct Server {
    path: PathBuf,
    task: JoinHandle<()>,
}

impl Server {
    /// Listens in the folder. The caller holds its lock, so an existing socket is stale.
    pub fn start(folder: &Folder) -> Result<(Server, mpsc::Receiver<Request>), StoreError> {
        let mut path = folder.new_socket()?;
        let mut listener = listen(&path);
        if let Err(error) = &listener {
            // exFAT, SMB and Windows drives under WSL cannot hold a socket, or cannot keep other users away from it.
            tracing::debug!(%error, "cannot listen in the data folder; trying the temporary folder");
            path = folder.new_socket_elsewhere()?;
            listener = listen(&path);
        }
        let listener = listener.map_err(|source| StoreError::Io { path: path.clone(), source })?;
        let (requests, receiver) = mpsc::channel(QUEUE);
        let task = tokio::spawn(accept(listener, requests));
        Ok((Server { path, task }, receiver))
    }
}

/// Binds a socket that only this user can connect to.
fn listen(path: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    if !set_private_mode(path, 0o600)? {
        std::fs::remove_file(path)?;
        return Err(io::Error::other(
            "this file system cannot make a socket private; set TMPDIR to another one",
        ));
    }
    Ok(listener)
}

/// Connects to a socket, even if the client's name for its folder is too long for a socket address.
async fn connect(path: &Path) -> io::Result<UnixStream> {
    match (UnixStream::connect(path).await, path.parent().zip(path.file_name())) {
        (Err(error), Some((folder, name))) if error.kind() == io::ErrorKind::InvalidInput => {
            let folder = std::fs::File::open(folder)?;
            UnixStream::connect(Path::new(&format!("/proc/self/fd/{}", folder.as_raw_fd())).join(name)).await
        }
        (result, _) => result,
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.path);
    }
}

/// One client at a time: requests are rare and short.
async fn accept(listener: UnixListener, requests: mpsc::Sender<Request>) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the local socket");
                // Out of file descriptors, most likely: do not spin.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        match tokio::time::timeout(REQUEST_TIMEOUT + ANSWER, serve(stream, &requests)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "a local client disconnected"),
            Err(_) => tracing::debug!("a local client timed out"),
        }
    }
}

async fn serve(stream: UnixStream, requests: &mpsc::Sender<Request>) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    let mut reader = BufReader::new(reader.take(MAX_LINE));
    tokio::time::timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await.map_err(io::Error::other)??;
    let result = match parse(&line) {
        Err(reason) => Err(reason),
        Ok(question) => {
            let (answer, answered) = oneshot::channel();
            let attaches = question.command == Verb::Attach;
            let stream =
                attaches.then(|| writer.as_ref().as_fd().try_clone_to_owned()).transpose()?.map(Into::into);
            let stopping = || "the node is stopping".to_string();
            let result = match requests.send(Request { question, stream, answer }).await {
                Ok(()) => answered.await.unwrap_or_else(|_| Err(stopping())),
                Err(_) => Err(stopping()),
            };
            if attaches && result.is_ok() {
                // Dropping the writer would shut the connection down.
                writer.forget();
                return Ok(());
            }
            result
        }
    };
    writer.write_all(reply_text(result).as_bytes()).await?;
    writer.shutdown().await
}

fn parse(line: &str) -> Result<Question, String> {
    let version = serde_json::from_str::<Value>(line).ok().and_then(|value| value["v"].as_u64());
    if let Some(version) = version.filter(|version| *version != u64::from(VERSION)) {
        return Err(format!(
            "the request has version {version}, but this node supports version {VERSION}; use the same \
             driftless release as the running node"
        ));
    }
    serde_json::from_str(line).map_err(|error| format!("invalid request: {error}"))
}

/// Serializes a reply and marks its last object.
fn reply_text(result: Result<Vec<Value>, String>) -> String {
    let mut objects = result.unwrap_or_else(|error| vec![serde_json::json!({ "error": error })]);
    match objects.last_mut().and_then(Value::as_object_mut) {
        Some(last) => {
            last.insert("done".into(), true.into());
        }
        None => objects.push(serde_json::json!({ "done": true })),
    }
    objects.iter().map(|object| format!("{object}\n")).collect()
}

/// Sends a request to a folder's node and returns the reply's objects, without the end marker.
pub async fn ask(folder: &Folder, question: Question) -> Result<Vec<Map<String, Value>>, AskError> {
    let here = || folder.path().to_owned();
    let stream = connect(&folder.socket()).await.map_err(|source| match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => AskError::NotRunning { folder: here() },
        _ => AskError::Broken { folder: here(), source },
    })?;
    let talk = tokio::time::timeout(ANSWER, converse(stream, question));
    let talk = talk.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let mut objects = talk.map_err(|source| AskError::Broken { folder: here(), source })?;
    if let Some(error) = objects.iter_mut().find_map(|object| object.remove("error")) {
        return Err(AskError::Refused(error.as_str().unwrap_or("the node refused the request").to_owned()));
    }
    Ok(objects)
}

async fn converse(stream: UnixStream, question: Question) -> io::Result<Vec<Map<String, Value>>> {
    let (reader, mut writer) = stream.into_split();
    let line = serde_json::to_string(&question).map_err(io::Error::other)?;
    writer.write_all(format!("{line}\n").as_bytes()).await?;
    let mut lines = BufReader::new(reader.take(MAX_LINE)).lines();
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    async fn node(folder: &Folder) -> (Server, JoinHandle<()>) {
        let (server, mut requests) = Server::start(folder).unwrap();
        let task = tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                let result = match (request.question.command, &request.question.session) {
                    (Verb::Status, _) => {
                        Ok(vec![serde_json::json!({"height": 1}), serde_json::json!({"height": 2})])
                    }
                    (Verb::Pause, Some(name)) => Err(format!("no session {name}")),
                    _ => Ok(Vec::new()),
                };
                request.answer(result);
            }
        });
        (server, task)
    }

    fn about(verb: Verb, session: Option<&str>) -> Question {
        Question::new(verb, session.map(str::to_owned))
    }

    #[tokio::test]
    async fn requests_are_answered_and_refusals_reported() {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder::create(directory.path()).unwrap();
        assert!(matches!(ask(&folder, about(Verb::Status, None)).await, Err(AskError::NotRunning { .. })));
        let (server, _task) = node(&folder).await;
        let mode = std::fs::metadata(folder.socket()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let status = ask(&folder, about(Verb::Status, None)).await.unwrap();
        assert_eq!(
            status.iter().map(|object| object["height"].as_u64().unwrap()).collect::<Vec<_>>(),
            [1, 2]
        );
        let refused = ask(&folder, about(Verb::Pause, Some("x"))).await.unwrap_err();
        assert_eq!(refused.to_string(), "no session x");
        assert!(ask(&folder, about(Verb::Resume, None)).await.unwrap().is_empty());
        drop(server);
        assert!(!folder.socket().exists());
    }

    #[tokio::test]
    async fn invalid_requests_and_other_versions_get_an_error_message() {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder::create(directory.path()).unwrap();
        let (_server, _task) = node(&folder).await;
        for (line, expected) in [
            ("nonsense\n", "invalid request"),
            ("{\"v\":2,\"command\":\"status\"}\n", "version 2"),
            ("{\"v\":1,\"command\":\"explode\"}\n", "unknown variant"),
            ("{\"v\":1,\"command\":\"status\",\"x\":1}\n", "unknown field"),
        ] {
            let mut stream = UnixStream::connect(folder.socket()).await.unwrap();
            stream.write_all(line.as_bytes()).await.unwrap();
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await.unwrap();
            assert!(reply.contains(expected) && reply.contains("\"done\":true"), "{reply}");
        }
    }

    #[tokio::test]
    async fn a_long_path_is_replaced_by_a_short_one() {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder::create(directory.path().join("x".repeat(120))).unwrap();
        let (server, _task) = node(&folder).await;
        assert!(!folder.socket().starts_with(folder.path()));
        assert_eq!(ask(&folder, about(Verb::Status, None)).await.unwrap().len(), 2);
        drop(server);
    }

    #[tokio::test]
    async fn a_client_may_know_the_folder_by_a_long_name() {
        let directory = tempfile::tempdir().unwrap();
        let long = Folder::create(directory.path().join("ü".repeat(100))).unwrap();
        let short = directory.path().join("short");
        std::os::unix::fs::symlink(long.path(), &short).unwrap();
        assert!(matches!(ask(&long, about(Verb::Status, None)).await, Err(AskError::NotRunning { .. })));
        let (_server, _task) = node(&Folder::open(short).unwrap()).await;
        assert_eq!(ask(&long, about(Verb::Status, None)).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn a_folder_that_cannot_hold_the_socket_points_to_another_path() {
        let directory = tempfile::tempdir().unwrap();
        let folder = Folder::open(directory.path()).unwrap();
        std::fs::create_dir(folder.socket()).unwrap();
        let (_server, _task) = node(&folder).await;
        assert_eq!(ask(&folder, about(Verb::Status, None)).await.unwrap().len(), 2);
    }
}
