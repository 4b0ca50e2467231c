//! The node's end of the local socket.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use driftless_platform::{LocalListener, LocalStream, blocking_copy};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Question, Request, VERSION, Verb};
use driftless_runtime::store::{Folder, StoreError};

/// Maximum length of a request.
const MAX_REQUEST: u64 = 1 << 20;
/// Capacity of the request queue, and the most clients at a time.
const CLIENTS: usize = 32;
/// Timeout for a client to send its request, and to take its reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
const LAST_REPLIES: Duration = Duration::from_secs(1);

/// The socket server. Dropping it removes the socket file.
#[derive(Debug)]
pub(crate) struct Server {
    path: PathBuf,
    task: JoinHandle<()>,
    requests: mpsc::Sender<Request>,
    /// Each client holds a permit.
    clients: Arc<Semaphore>,
}

impl Server {
    /// Listens in the folder. The caller holds its lock, so an existing socket is stale.
    pub(crate) fn start(folder: &Folder) -> Result<(Server, mpsc::Receiver<Request>), StoreError> {
        let mut path = folder.new_socket()?;
        let mut listener = listen(&path);
        if let Err(error) = &listener {
            // exFAT, SMB and Windows drives under WSL cannot hold a socket, or cannot keep other users away from it.
            tracing::debug!(%error, "cannot listen in the data folder; trying the temporary folder");
            path = folder.new_socket_elsewhere()?;
            listener = listen(&path);
        }
        let listener = listener.map_err(|source| StoreError::Io { path: path.clone(), source })?;
        let (requests, receiver) = mpsc::channel(CLIENTS);
        let clients = Arc::new(Semaphore::new(CLIENTS));
        let task = tokio::spawn(accept(listener, requests.clone(), clients.clone()));
        Ok((Server { path, task, requests, clients }, receiver))
    }

    /// Waits briefly until all clients have their replies, which an exiting process would otherwise cut off.
    pub(crate) async fn flush(&self) {
        let _ = timeout(LAST_REPLIES, self.clients.acquire_many(CLIENTS as u32)).await;
    }

    /// The queue of requests, which the dashboard uses too.
    pub(crate) fn requests(&self) -> mpsc::Sender<Request> {
        self.requests.clone()
    }
}

fn listen(path: &Path) -> io::Result<LocalListener> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => LocalListener::bind(path),
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.path);
    }
}

async fn accept(mut listener: LocalListener, requests: mpsc::Sender<Request>, clients: Arc<Semaphore>) {
    loop {
        match listener.accept().await {
            Ok(stream) => {
                let (permit, requests) = (clients.clone().acquire_owned().await, requests.clone());
                tokio::spawn(async move {
                    if let Err(error) = serve(stream, requests).await {
                        tracing::debug!(%error, "a local client disconnected");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the local socket");
                // Out of file descriptors, most likely: do not spin.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve(mut stream: LocalStream, requests: mpsc::Sender<Request>) -> io::Result<()> {
    let mut line = String::new();
    timeout(CLIENT_TIMEOUT, BufReader::new((&mut stream).take(MAX_REQUEST)).read_line(&mut line)).await??;
    let result = match parse(&line) {
        Err(reason) => Err(reason),
        Ok(question) if question.command == Verb::Attach => {
            let attached = Request::submit(&requests, question, Some(blocking_copy(&stream)?)).await;
            if attached.is_ok() {
                return Ok(());
            }
            attached
        }
        // The user may interrupt a download.
        Ok(question) if question.command == Verb::Fetch => tokio::select! {
            result = Request::submit(&requests, question, None) => result,
            _ = stream.read_u8() => return Ok(()),
        },
        Ok(question) => Request::submit(&requests, question, None).await,
    };
    timeout(CLIENT_TIMEOUT, stream.write_all(reply_text(result).as_bytes())).await??;
    stream.shutdown().await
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
