//! Output that nobody reads stops neither the session nor `status`, and does not keep SIGTERM from ending the process.

use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use driftless_tests::peers::program::{LONG_RUN, eventually, kill, path, run, text};
use serde_json::Value;

/// A node that is killed when the test ends.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A pipe that is full of empty lines, so that the next write to it blocks.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    // SAFETY: a plain system call on an open pipe.
    let capacity = unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_GETPIPE_SZ) };
    writer.write_all(&vec![b'\n'; usize::try_from(capacity).unwrap()]).unwrap();
    (reader, writer)
}

/// Starts a session, and returns once `status` shows that it has certified a few blocks.
fn train(folder: &Path, stdout: PipeWriter, stderr: Stdio) -> Node {
    let (dir, data) = (folder.join("node"), folder.join("digits.csv"));
    std::fs::write(&data, driftless_compute::DIGITS).unwrap();
    let mut command = Command::new(path());
    command.args(["--json", "new", "x", "--dir", text(&dir), "--data", text(&data), "--threads", "1"]);
    command.args([LONG_RUN, "--no-upnp", "--listen", "127.0.0.1:0"]);
    let node = Node(command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn().unwrap());
    eventually("block 3", || {
        let status: Value =
            serde_json::from_str(&run(["status", "--json", "--dir", text(&dir)]).stdout).ok()?;
        status["height"].as_u64().filter(|height| *height >= 3)
    });
    node
}

#[test]
fn a_node_trains_answers_and_stops_while_nothing_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let ((_unread, stdout), (_also_unread, stderr)) = (full_pipe(), full_pipe());
    let mut node = train(folder.path(), stdout, stderr.into());
    kill(node.0.id(), libc::SIGTERM);
    assert_eq!(eventually("the exit", || node.0.try_wait().unwrap()).code(), Some(0));
}

#[test]
fn a_reader_that_comes_after_the_end_gets_every_line() {
    let folder = tempfile::tempdir().unwrap();
    let (reader, stdout) = full_pipe();
    let mut node = train(folder.path(), stdout, Stdio::null());
    run(["finish", "--dir", text(&folder.path().join("node"))]).done();
    let lines = BufReader::new(reader).lines().map(Result::unwrap).filter(|line| !line.is_empty());
    let events: Vec<Value> = lines.map(|line| serde_json::from_str(&line).unwrap()).collect();
    let blocks = events.iter().filter(|line| line["event"] == "block");
    let heights: Vec<u64> = blocks.map(|line| line["height"].as_u64().unwrap()).collect();
    assert!(heights.len() >= 3 && heights.iter().copied().eq(1..=heights.len() as u64), "{heights:?}");
    assert_eq!(events.last().unwrap()["event"], "ended");
    assert_eq!(node.0.wait().unwrap().code(), Some(0));
}
