//! One process with a researcher's code. For each request it connects to a loopback port and names its secret.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use serde_json::{Value, json};

use super::launcher::{Launcher, shown};

pub(super) const LOG: &str = "output.log";
/// The limits on a request's size, and on its time once it has begun.
const MAX_LINE: u64 = 1 << 16;
const LINE_TIMEOUT: Duration = Duration::from_secs(30);
/// The bounds of the pause between two looks at a process.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A Python file, and how to run it.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub launcher: Arc<Launcher>,
    pub file: PathBuf,
    /// Its working directory.
    pub directory: PathBuf,
    /// The real time after which it counts as hung.
    pub timeout: Duration,
    /// Whether it may begin as a copy of the launcher.
    pub forks: bool,
}

/// It is killed with its children when this is dropped. All errors have its name and its output.
#[derive(Debug)]
pub(super) struct Process {
    name: String,
    program: Program,
    listener: TcpListener,
    secret: String,
    pub folder: PathBuf,
}

impl Program {
    /// Starts a `job`, whose files and output go to `folder`.
    pub(super) fn start(&self, name: String, folder: &Path, mut job: Value) -> Result<Process, String> {
        let mut start = || -> io::Result<_> {
            std::fs::create_dir_all(folder)?;
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            job["port"] = listener.local_addr()?.port().into();
            let paths = [
                ("file", &*self.file),
                ("directory", &self.directory),
                ("folder", folder),
                ("log", &folder.join(LOG)),
            ];
            for (key, path) in paths {
                job[key] = serde_json::to_value(std::path::absolute(path)?)?;
            }
            let started =
                self.launcher.ask(&json!({ "command": "start", "job": job, "fork": self.forks }))?;
            let secret =
                started["secret"].as_str().ok_or_else(|| io::Error::other(started["error"].to_string()))?;
            Ok((listener, secret.to_owned()))
        };
        let (listener, secret) = start().map_err(|error| format!("cannot start {name}: {error}"))?;
        Ok(Process { name, program: self.clone(), listener, secret, folder: folder.into() })
    }
}

impl Process {
    fn ask(&self, command: &str) -> io::Result<Value> {
        self.program.launcher.ask(&json!({ "command": command, "secret": self.secret }))
    }

    /// Waits for its next request. There is none if it exits successfully.
    pub(super) fn next_request(&self) -> Result<Option<(Value, TcpStream)>, String> {
        let begun = Instant::now();
        loop {
            if let Ok(request) = self.accept() {
                return Ok(Some(request));
            }
            match self.ask("poll").map_err(|error| self.lost(&error))?["code"].as_i64() {
                None => self.check_time(begun)?,
                Some(0) => return Ok(None),
                Some(-9) => return Err(self.failure("was killed, perhaps for lack of memory")),
                Some(code @ ..0) => return Err(self.failure(format!("was ended by signal {}", -code))),
                Some(code) => return Err(self.failure(format!("failed with exit code {code}"))),
            }
            std::thread::sleep((begun.elapsed() / 8).clamp(MIN_PAUSE, MAX_PAUSE));
        }
    }

    fn accept(&self) -> io::Result<(Value, TcpStream)> {
        let (stream, mut line) = (self.listener.accept()?.0, String::new());
        stream.set_nonblocking(false)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LINE_TIMEOUT))?;
        // The process waits for an answer, so the buffer may be dropped.
        BufReader::new((&stream).take(MAX_LINE)).read_line(&mut line)?;
        let request: Value = serde_json::from_str(&line)?;
        // Comparing hashes takes a time that says nothing about the secret.
        if request["secret"].as_str().map(|given| Hash::of(given.as_bytes()))
            != Some(Hash::of(self.secret.as_bytes()))
        {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.limit(&stream).map(|()| (request, stream))
    }

    /// Gives a connection its timeouts. They are a little late, so that [`Process::check_time`] fails after one.
    pub(super) fn limit(&self, stream: &TcpStream) -> io::Result<()> {
        let timeout = Some(self.program.timeout + MAX_PAUSE);
        stream.set_read_timeout(timeout).and(stream.set_write_timeout(timeout))
    }

    /// Fails if it has not answered for too long `since` then. Its output then ends with its stack.
    pub(super) fn check_time(&self, since: Instant) -> Result<(), String> {
        if since.elapsed() < self.program.timeout {
            return Ok(());
        }
        let (_, seconds) = (self.ask("trace"), self.program.timeout.as_secs_f64());
        Err(self
            .failure(format!("has not answered for {seconds} s; if it is only slow, raise its `timeout`")))
    }

    pub(super) fn lost(&self, error: &dyn Display) -> String {
        self.failure(format!("cannot be served: {error}"))
    }

    pub(super) fn failure(&self, what: impl Display) -> String {
        format!("{} {what}. Its output ends with:\n{}", self.name, shown(&self.folder.join(LOG)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Without a launcher, the process ends with its connections.
        let _ = self.ask("kill");
    }
}
