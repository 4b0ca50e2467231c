//! The text that a command prints for its user.

use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Instant;

use crate::peers::failure::Failure;
use crate::peers::process::{Lines, Process};
use crate::peers::program::{TIMEOUT, kill};

/// A running command whose two output streams are read as one. Dropping this kills it.
pub struct Console {
    process: Process,
    lines: Receiver<String>,
    /// The command line, and all lines read so far.
    transcript: String,
}

impl Console {
    /// Runs a command line in `shell`.
    pub(super) fn start(mut shell: Command, line: &str) -> Result<Console, Failure> {
        let (sender, lines) = sync_channel(1 << 16);
        let read = move |mut lines: Lines| drop(lines.try_for_each(|line| sender.send(line)));
        shell.arg("-c").arg(format!("exec 2>&1\nexec {line}")).stdin(Stdio::null());
        let process = Process::start(&mut shell, read, drop).map_err(Failure::system(line))?;
        Ok(Console { process, lines, transcript: format!("$ {line}\n") })
    }

    /// Reads until a line is wanted, and returns it, or `None` if the command ends first. Fails after [`TIMEOUT`].
    pub fn find(&mut self, is_wanted: impl Fn(&str) -> bool) -> Result<Option<String>, Failure> {
        let end = Instant::now() + TIMEOUT;
        loop {
            match self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    self.transcript.extend([&line, "\n"]);
                    if is_wanted(&line) {
                        return Ok(Some(line));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => return self.failed("timed out"),
            }
        }
    }

    /// Reads until a line contains `phrase`, and returns it. Fails if none does.
    pub fn until(&mut self, phrase: &str) -> Result<String, Failure> {
        let line = self.find(|line| line.contains(phrase))?;
        line.map_or_else(|| self.failed(&format!("ended without {phrase:?}")), Ok)
    }

    /// Reads to the end, and fails unless the exit code is 0.
    pub fn succeeds(&mut self) -> Result<(), Failure> {
        self.find(|_| false)?;
        let status = self.process.0.wait().map_err(Failure::system("waiting for a command"))?;
        if status.success() { Ok(()) } else { self.failed(&format!("ended with {status}")) }
    }

    /// Presses Ctrl-C, and fails unless the exit code is 0.
    pub fn interrupt(&mut self) -> Result<(), Failure> {
        kill(self.process.0.id(), libc::SIGINT);
        self.succeeds()
    }

    /// The command line and all that it has printed so far, which then counts as read.
    pub fn transcript(&mut self) -> &str {
        self.transcript.extend(self.lines.try_iter().map(|line| line + "\n"));
        &self.transcript
    }

    fn failed<T>(&self, how: &str) -> Result<T, Failure> {
        Failure::broken(format!("{} {how}", self.transcript.lines().next().unwrap_or_default()))
    }
}
