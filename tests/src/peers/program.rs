//! Builds the program once, runs it, and reads its output.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tempfile::TempDir;

/// No step of a test takes longer than this, even where four peers share one slow core.
pub const TIMEOUT: Duration = Duration::from_secs(300);

/// As many layers, fragments and positions as gpt:tiny at a fifteenth of its cost: for tests that are not about learning.
pub const SMALL: &str = "gpt:4-2-32-64";

/// The path of the program, built with the same cargo and profile as the caller.
pub fn path() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let own = std::env::current_exe().unwrap();
        // TARGET/PROFILE/deps/end_to_end-HASH or TARGET/PROFILE/driftless-machines
        let folder =
            own.ancestors().skip(1).find(|folder| folder.file_name() != Some(OsStr::new("deps"))).unwrap();
        // `./test` has already built it. Building it alone would select other features and recompile its
        // dependencies.
        if std::env::var_os("DRIFTLESS_IS_BUILT").is_some() {
            return folder.join("driftless");
        }
        let mut build = Command::new(env!("CARGO"));
        build.args([
            "build",
            "--quiet",
            "--package",
            "driftless",
            "--package",
            "driftless-bootstrap",
            "--package",
            "driftless-sim",
            "--bins",
            "--target-dir",
        ]);
        build.arg(folder.parent().unwrap()).current_dir(env!("CARGO_MANIFEST_DIR"));
        // Cargo sets these for tests, and dependencies whose build scripts read them would be rebuilt.
        let ours = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        for (name, _) in std::env::vars().filter(|(name, _)| ours(name)) {
            build.env_remove(name);
        }
        if folder.file_name() == Some(OsStr::new("release")) {
            build.arg("--release");
        }
        assert!(build.status().unwrap().success(), "the program does not build");
        folder.join("driftless")
    })
}

/// The path of `driftless-bootstrap`.
pub fn bootstrap() -> PathBuf {
    path().with_file_name("driftless-bootstrap")
}

/// Runs a command to its end.
pub fn run<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Outcome {
    Outcome::of(Command::new(path()).args(arguments))
}

/// A command's exit code and output.
#[derive(Debug)]
pub struct Outcome {
    /// Its exit code, if it ended by itself.
    pub code: Option<i32>,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Outcome {
    /// Runs a command of the program to its end.
    pub fn of(command: &mut Command) -> Outcome {
        let Output { status, stdout, stderr } = command.stdin(Stdio::null()).output().unwrap();
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Outcome { code: status.code(), stdout, stderr }
    }

    /// Exit code 0; returns standard output.
    #[track_caller]
    pub fn done(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout
    }

    /// Exit code 0 and one JSON object; returns it.
    #[track_caller]
    pub fn object(self) -> Value {
        let text = self.done();
        assert_eq!(text.lines().count(), 1, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Exit code `code`, nothing on standard output, and all of `phrases` in the error.
    #[track_caller]
    pub fn refused(self, code: i32, phrases: &[&str]) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert_eq!(self.stdout, "", "{self:?}");
        for phrase in phrases {
            assert!(self.stderr.contains(phrase), "{phrase:?} is not in {:?}", self.stderr);
        }
        assert!(!self.stderr.contains("panicked"), "{:?}", self.stderr);
    }
}

/// A running command that writes lines of JSON. Its error output becomes the test's, which is shown if the test fails.
pub struct Running {
    child: Child,
    /// Delivers all error output once it has ended.
    errors: Receiver<String>,
    lines: Receiver<Value>,
    /// All lines read so far.
    pub said: Vec<Value>,
}

impl Running {
    /// Starts `driftless --json ARGUMENTS`.
    pub fn start<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Running {
        Running::of(Command::new(path()).arg("--json").args(arguments).stdin(Stdio::null()))
    }

    /// The same with a standard input that `send` writes to.
    pub fn listening<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Running {
        Running::of(Command::new(path()).arg("--json").args(arguments).stdin(Stdio::piped()))
    }

    /// Starts a command that already has `--json`.
    pub fn of(command: &mut Command) -> Running {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (id, stderr) = (child.id(), BufReader::new(child.stderr.take().unwrap()));
        let (ended, errors) = sync_channel(1);
        std::thread::spawn(move || {
            let mut all = String::new();
            for line in stderr.split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                eprintln!("process {id}: {line}");
                all.extend([&*line, "\n"]);
            }
            let _ = ended.send(all);
        });
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = sync_channel(1 << 16);
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let value = serde_json::from_str(&line);
                if sender.send(value.unwrap_or_else(|error| panic!("{error}: {line}"))).is_err() {
                    return;
                }
            }
        });
        Running { child, errors, lines, said: Vec::new() }
    }

    /// Writes a line of JSON to its standard input.
    #[track_caller]
    pub fn send(&mut self, line: &impl Serialize) {
        let line = serde_json::to_string(line).unwrap();
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Reads until `wanted` holds for a line.
    #[track_caller]
    pub fn until(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.within(TIMEOUT, wanted).unwrap_or_else(|| panic!("no {what} in {TIMEOUT:?}: {}", self.tail()))
    }

    /// Reads until `wanted` holds for a line, or time is up.
    #[track_caller]
    pub fn within(&mut self, timeout: Duration, wanted: impl Fn(&Value) -> bool) -> Option<Value> {
        let end = Instant::now() + timeout;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.said.push(line.clone());
                    if wanted(&line) {
                        return Some(line);
                    }
                }
                Err(RecvTimeoutError::Timeout) => return None,
                Err(RecvTimeoutError::Disconnected) => panic!("it ended: {}", self.tail()),
            }
        }
    }

    /// Reads until an event of this name.
    #[track_caller]
    pub fn event(&mut self, name: &str) -> Value {
        self.until(name, |line| line["event"] == name)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: i32) {
        kill(self.child.id(), signal);
    }

    /// Reads to the end; returns the exit code.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => self.said.push(line),
                Err(RecvTimeoutError::Disconnected) => return self.child.wait().unwrap().code(),
                Err(RecvTimeoutError::Timeout) => panic!("it does not end: {}", self.tail()),
            }
        }
    }

    /// All lines of an event so far.
    pub fn events<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Value> {
        self.said.iter().filter(move |line| line["event"] == name)
    }

    /// Stops it with Ctrl-C and returns its error output.
    #[track_caller]
    pub fn interrupt(&mut self) -> String {
        self.signal(libc::SIGINT);
        assert_eq!(self.wait(), Some(0));
        self.errors.recv_timeout(TIMEOUT).unwrap()
    }

    fn tail(&self) -> String {
        let last = self.said.iter().rev().take(5).rev();
        last.map(|line| format!("\n  {line}")).collect()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            // Its own children may keep the pipe open.
            let _ = self.errors.recv_timeout(Duration::from_secs(1));
            eprintln!("process {} last reported:{}", self.child.id(), self.tail());
        }
    }
}

/// Repeats a question about something that no event reports.
#[track_caller]
pub fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(Instant::now() < end, "{what} did not happen in {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Sends a signal to a process that a test started, directly or through the program.
pub fn kill(pid: u32, signal: i32) {
    // SAFETY: a plain system call.
    let result = unsafe { libc::kill(pid as libc::pid_t, signal) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

/// The process that works in a data folder, as its lock file says.
pub fn pid_of(folder: &Path) -> u32 {
    std::fs::read_to_string(folder.join("lock")).unwrap().trim().parse().unwrap()
}

/// Waits until no process holds the folder's lock.
#[track_caller]
pub fn await_unlocked(folder: &Path) {
    let file = std::fs::File::options().read(true).write(true).open(folder.join("lock")).unwrap();
    let (sender, locked) = sync_channel(1);
    std::thread::spawn(move || {
        let _ = file.lock();
        let _ = sender.send(());
    });
    locked.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("{} stays locked", folder.display()));
}

/// A folder with a small text in it: enough for some epochs of training and a quick evaluation.
pub fn folder_with_text() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let text = folder.path().join("text.txt");
    std::fs::write(&text, &driftless_compute::TINY_SHAKESPEARE[..40_000]).unwrap();
    (folder, text)
}

/// A path as an argument.
pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
