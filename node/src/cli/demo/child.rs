//! Runs `driftless --json` as a child process and reads its output.
//!
//! The process does not outlive its [`Child`], nor on Linux the thread that started it.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{self, Command, Stdio};

use crate::terminal::report::Line;

/// One item of a child's output.
#[derive(Debug)]
pub(crate) enum Said {
    /// A JSON event.
    Line(Box<Line>),
    /// A line of standard output that cannot be parsed, with the parse error.
    Garbled(String),
    /// The child has closed its output.
    End,
}

/// A running child; dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Child {
    /// The process; its standard input is a pipe.
    pub process: process::Child,
}

impl Child {
    /// Starts the child. Standard error is appended to `log`; `hear` is called from other threads.
    pub(crate) fn start(
        command: &mut Command,
        log: &Path,
        hear: impl Fn(Said) + Send + Sync + 'static,
    ) -> io::Result<Child> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        // Ctrl-C on the terminal goes to the parent alone, which then stops its children in order.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        driftless_platform::shield_child(command);
        let mut process = command.spawn()?;
        let (stdout, stderr) = process.stdout.take().zip(process.stderr.take()).expect("both are piped");
        std::thread::spawn(move || {
            std::thread::scope(|scope| {
                scope.spawn(|| read_lines(stderr, Some(log), |_| ()));
                read_lines(stdout, None, |text| match serde_json::from_str(text) {
                    Ok(line) => hear(Said::Line(line)),
                    Err(error) => hear(Said::Garbled(format!("{error}: {text}"))),
                });
            });
            hear(Said::End);
        });
        Ok(Child { process })
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn read_lines(from: impl Read, mut copy: Option<File>, hear: impl Fn(&str)) {
    let (mut from, mut line) = (BufReader::new(from), Vec::new());
    while let Ok(1..) = from.read_until(b'\n', &mut line) {
        // The copy is only for debugging, so a write error is ignored.
        let _ = copy.as_mut().map(|copy| copy.write_all(&line));
        // A killed process may leave an incomplete last line.
        if let Some(whole) = line.strip_suffix(b"\n") {
            hear(&String::from_utf8_lossy(whole));
        }
        line.clear();
    }
}
