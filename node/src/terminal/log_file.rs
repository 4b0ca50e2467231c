//! The node's log: what it prints for people, with the time, in `DIR/logs/driftless.log` and two older files.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use driftless_network::spool::Spool;
use driftless_output::printable;
use file_rotate::compression::Compression;
use file_rotate::suffix::AppendCount;
use file_rotate::{ContentLimit, FileRotate};

const FILE_BYTES: usize = 1_000_000;
const OLDER_FILES: usize = 2;
/// How long an exiting process waits for the disk.
const LAST_WRITE: Duration = Duration::from_secs(1);

static LOG: OnceLock<Spool> = OnceLock::new();

/// Starts the log. Call it under the data folder's lock.
pub(crate) fn start(dir: &Path) -> std::io::Result<()> {
    driftless_platform::create_private_folder(&dir.join("logs"))?;
    let spool = Spool::start(rotated(&dir.join("logs/driftless.log")), FILE_BYTES, |lines| {
        format!("{lines} lines were dropped")
    })?;
    LOG.get_or_init(|| spool);
    Ok(())
}

fn rotated(path: &Path) -> FileRotate<AppendCount> {
    FileRotate::new(
        path,
        AppendCount::new(OLDER_FILES),
        ContentLimit::BytesSurpassed(FILE_BYTES),
        Compression::None,
        None,
    )
}

/// Adds a line, without waiting for the disk.
pub(crate) fn write(text: &str) {
    if let Some(log) = LOG.get() {
        let now = chrono::Local::now().format("%Y-%m-%d %H:%M:%S");
        log.push(format!("{now} {}\n", printable(text.trim_end())).as_bytes());
    }
}

pub(crate) async fn flush() {
    if let Some(log) = LOG.get() {
        let _ = tokio::time::timeout(LAST_WRITE, log.drained()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn the_files_keep_the_newest_three_megabytes_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("driftless.log");
        for run in 0..20 {
            let mut log = rotated(&path);
            (0..400).for_each(|_| log.write_all(format!("{run:999}\n").as_bytes()).unwrap());
        }
        assert_eq!(dir.path().read_dir().unwrap().count(), 3);
        assert!((2_000_000..3_100_000).contains(&driftless_runtime::store::size::folder_size(dir.path())));
        assert!(std::fs::read_to_string(path).unwrap().ends_with(" 19\n"));
    }
}
