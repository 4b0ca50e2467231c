//! Accepts scripts over TCP on the loopback interface, since Python has no Unix sockets on Windows.
//!
//! Any local user can connect there. So a script must send a secret, which is in the session's private folder.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driftless_platform::{blocking_tcp, create_private_folder, private_file};
use driftless_protocol::Hash;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};

use super::ScriptPort;

/// The limits on the first message's size and time, and on the clients that have yet to send it.
const MAX_LINE: u64 = 4096;
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CLIENTS: usize = 32;

/// Listens until it is dropped.
#[derive(Debug)]
pub(super) struct Loopback(AbortHandle);

impl Loopback {
    /// Whether scripts need it. The Python package sets the variable wherever it finds no Unix sockets.
    pub(super) fn is_needed() -> bool {
        cfg!(windows) || std::env::var_os("DRIFTLESS_SCRIPTS_OVER_TCP").is_some()
    }

    /// Listens for scripts of this port, and writes the address and the secret into `folder`.
    pub(super) fn start(port: Weak<ScriptPort>, folder: &Path, secret: Hash) -> io::Result<Loopback> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        create_private_folder(folder)?;
        let file =
            private_file().write(true).create(true).truncate(true).open(folder.join("loopback.json"))?;
        serde_json::to_writer(
            file,
            &json!({ "port": listener.local_addr()?.port(), "secret": secret.to_string() }),
        )?;
        let listener = TcpListener::from_std(listener)?;
        Ok(Loopback(tokio::spawn(accept(listener, port, secret)).abort_handle()))
    }
}

impl Drop for Loopback {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn accept(listener: TcpListener, port: Weak<ScriptPort>, secret: Hash) {
    let mut clients = JoinSet::new();
    loop {
        if clients.len() >= MAX_CLIENTS {
            clients.join_next().await;
        }
        match (listener.accept().await, port.upgrade()) {
            (Ok((stream, _)), Some(port)) => {
                drop(clients.spawn(tokio::time::timeout(TIMEOUT, admit(stream, port, secret))))
            }
            // Out of file descriptors, most likely.
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn admit(mut stream: TcpStream, port: Arc<ScriptPort>, secret: Hash) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(MAX_LINE)).read_line(&mut line).await?;
    let request: Value = serde_json::from_str(&line)?;
    // Comparing hashes takes a time that says nothing about the secret.
    let is_known = request["secret"].as_str().map(|given| Hash::of(given.as_bytes()))
        == Some(Hash::of(secret.to_string().as_bytes()));
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    let refusal = match is_known {
        true => port.attach(blocking_tcp(stream.try_clone()?)).err(),
        false => Some("the secret is not this session's".into()),
    };
    match refusal {
        Some(reason) => {
            TcpStream::from_std(stream)?
                .write_all(format!("{}\n", json!({ "error": reason })).as_bytes())
                .await
        }
        None => Ok(()),
    }
}
