//! Runs `driftless` for a test, and reads its output.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tempfile::TempDir;

use super::built;
use super::process::{Lines, Process};

/// No step of a test takes longer than this, even where four peers share one slow core.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of a whole measurement, or of a command on the large folder that one leaves.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(1800);

/// As many layers, fragments and positions as gpt:tiny at a fifteenth of its cost: for tests that are not about learning.
pub const SMALL: &str = "gpt:4-2-32-64";
/// The flag for a session that outlasts its test. By default one ends after a few passes over the tests' short texts.
pub const LONG_RUN: &str = "--tokens=1536000";

/// The path of the program, built with the same cargo and profile as the caller.
pub fn path() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    let packages = ["driftless", "driftless-bootstrap", "driftless-sim"];
    PROGRAM.get_or_init(|| built::program("driftless", &packages).unwrap())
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
    /// Runs a command to its end, for at most [`TIMEOUT`].
    #[track_caller]
    pub fn of(command: &mut Command) -> Outcome {
        Outcome::within(TIMEOUT, command)
    }

    /// The same with another timeout, in whole seconds.
    #[track_caller]
    pub fn within(timeout: Duration, command: &mut Command) -> Outcome {
        let seconds = u32::try_from(timeout.as_secs()).unwrap();
        // SAFETY: between fork and exec only async-signal-safe calls are allowed; alarm is. Its timer survives exec.
        unsafe {
            command.pre_exec(move || {
                libc::alarm(seconds);
                Ok(())
            })
        };
        let Output { status, stdout, stderr } =
            super::process::without_router(command).stdin(Stdio::null()).output().unwrap();
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let outcome = Outcome { code: status.code(), stdout, stderr };
        assert!(
            status.signal() != Some(libc::SIGALRM),
            "{command:?} timed out after {timeout:?}: {outcome:?}"
        );
        outcome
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
    process: Process,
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
        let ((sender, lines), (ended, errors)) = (sync_channel(1 << 16), sync_channel(1));
        let stdout = move |lines: Lines| {
            let parse =
                |line: String| serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
            let _ = lines.map(parse).try_for_each(|value| sender.send(value));
        };
        let (started, id) = sync_channel(1);
        let stderr = move |lines: Lines| {
            let id: u32 = id.recv().unwrap_or_default();
            let lines = lines.inspect(|line| eprintln!("process {id}: {line}"));
            let _ = ended.send(lines.map(|line| line + "\n").collect());
        };
        let process = Process::start(command, stdout, stderr).unwrap();
        let _ = started.send(process.0.id());
        Running { process, errors, lines, said: Vec::new() }
    }

    /// Writes a line of JSON to its standard input.
    #[track_caller]
    pub fn send(&mut self, line: &impl Serialize) {
        let line = serde_json::to_string(line).unwrap();
        writeln!(self.process.0.stdin.as_mut().unwrap(), "{line}").unwrap();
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
        kill(self.process.0.id(), signal);
    }

    /// Reads to the end; returns the exit code.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => self.said.push(line),
                Err(RecvTimeoutError::Disconnected) => return self.process.0.wait().unwrap().code(),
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
        self.notes_at_end()
    }

    /// Waits until it ends without an error, and returns its error output.
    #[track_caller]
    pub fn notes_at_end(&mut self) -> String {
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
        if std::thread::panicking() {
            let _ = self.process.0.kill();
            // Its own children may keep the pipe open.
            let _ = self.errors.recv_timeout(Duration::from_secs(1));
            eprintln!("process {} last reported:{}", self.process.0.id(), self.tail());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "timed out after 1s"]
    fn a_command_that_does_not_end_fails_its_test() {
        Outcome::within(Duration::from_secs(1), Command::new("tail").args(["-f", "/dev/null"]));
    }
}
