//! A background process whose output is read line by line.

use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};

/// A running process. Dropping this kills it.
pub struct Process(pub Child);

impl Process {
    /// Starts the command. `stdout` and `stderr` each run on a thread of their own, and get the lines of that stream
    /// until it is closed.
    pub fn start(
        command: &mut Command,
        stdout: impl FnOnce(Lines) + Send + 'static,
        stderr: impl FnOnce(Lines) + Send + 'static,
    ) -> io::Result<Process> {
        let mut child = without_router(command).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (output, errors) = (lines(child.stdout.take()), lines(child.stderr.take()));
        std::thread::spawn(move || stdout(output));
        std::thread::spawn(move || stderr(errors));
        Ok(Process(child))
    }
}

/// Keeps a node from asking this machine's real router. A test host has removed the variable, which is respected.
pub(crate) fn without_router(command: &mut Command) -> &mut Command {
    const NAME: &str = "DRIFTLESS_NO_UPNP";
    if command.get_envs().any(|(name, _)| name == NAME) { command } else { command.env(NAME, "1") }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The lines of a stream, without the incomplete last one that a killed process may leave.
pub type Lines = Box<dyn Iterator<Item = String> + Send>;

fn lines(stream: Option<impl Read + Send + 'static>) -> Lines {
    let mut reader = BufReader::new(stream.expect("the stream is piped"));
    Box::new(std::iter::from_fn(move || {
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line).ok()?;
        Some(String::from_utf8_lossy(line.strip_suffix(b"\n")?).into_owned())
    }))
}
