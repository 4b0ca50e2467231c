//! Describes a demo's peer processes, which run this program's hidden `__peer` command.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// Number of log lines shown after a failure.
const TAIL_LINES: usize = 20;
/// Bytes read from the end of the log to find those lines.
const TAIL_BYTES: u64 = 16 << 10;

/// How a peer's process is started.
#[derive(Debug, Clone)]
pub(crate) struct ChildSpec {
    /// This program.
    pub program: PathBuf,
    /// The peer's data folder.
    pub dir: PathBuf,
    /// Its arguments.
    pub arguments: Vec<OsString>,
}

impl ChildSpec {
    /// Where the child's standard error goes.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The end of the child's log.
    pub(crate) fn log_tail(&self) -> String {
        tail(&self.log()).unwrap_or_else(|error| format!("{}: {error}", self.log().display()))
    }
}

fn tail(path: &Path) -> io::Result<String> {
    let mut file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines: VecDeque<&str> = VecDeque::new();
    for line in text.lines() {
        if lines.len() == TAIL_LINES {
            lines.pop_front();
        }
        lines.push_back(line);
    }
    Ok(lines.into_iter().map(|line| format!("  {line}\n")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_the_last_lines() {
        let folder = tempfile::tempdir().unwrap();
        let spec = ChildSpec { program: "x".into(), dir: folder.path().into(), arguments: Vec::new() };
        assert!(spec.log_tail().contains("No such file"));
        let text: String = (0..5000).map(|line| format!("line {line}\n")).collect();
        std::fs::write(spec.log(), text).unwrap();
        let tail = spec.log_tail();
        assert_eq!(tail.lines().count(), TAIL_LINES);
        assert!(tail.ends_with("  line 4999\n") && tail.starts_with("  line 4980\n"));
    }
}
