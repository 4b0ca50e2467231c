//! Counters for the cost of disk writes: syncs, bytes, and the time that threads waited for both.

use std::io;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// Makes the names in a folder durable. Some file systems (SMB, many FUSE drivers) cannot do that; then this warns once and
/// succeeds.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    static WARNED: Once = Once::new();
    match driftless_platform::sync_folder(folder) {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            WARNED.call_once(|| {
                let folder = folder.display();
                tracing::warn!(
                    "the file system of {folder} cannot sync folders, so a power cut may lose recent files"
                );
            });
            Ok(())
        }
        result => result,
    }
}

/// What it cost so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Barriers waited for: fsync and fdatasync of files and folders.
    pub fsyncs: u64,
    /// Bytes handed to the disk, the database's own included.
    pub bytes_written: u64,
    /// Seconds spent writing and waiting, all threads together.
    pub seconds: f64,
}

impl DiskUse {
    /// What was added since `before`.
    pub fn since(self, before: DiskUse) -> DiskUse {
        DiskUse {
            fsyncs: self.fsyncs.saturating_sub(before.fsyncs),
            bytes_written: self.bytes_written.saturating_sub(before.bytes_written),
            seconds: (self.seconds - before.seconds).max(0.0),
        }
    }
}

impl std::ops::Add for DiskUse {
    type Output = DiskUse;

    fn add(self, other: DiskUse) -> DiskUse {
        DiskUse {
            fsyncs: self.fsyncs + other.fsyncs,
            bytes_written: self.bytes_written + other.bytes_written,
            seconds: self.seconds + other.seconds,
        }
    }
}

/// A counter of disk use, shared by all threads that write to one folder.
#[derive(Debug, Default)]
pub struct DiskMeter {
    fsyncs: AtomicU64,
    bytes: AtomicU64,
    micros: AtomicU64,
}

impl DiskMeter {
    /// What it came to so far.
    pub fn total(&self) -> DiskUse {
        DiskUse {
            fsyncs: self.fsyncs.load(Ordering::Relaxed),
            bytes_written: self.bytes.load(Ordering::Relaxed),
            seconds: self.micros.load(Ordering::Relaxed) as f64 / 1e6,
        }
    }

    /// A barrier.
    pub fn barrier<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        self.time(wait)
    }

    /// A write of this many bytes.
    pub fn write<T, E>(&self, bytes: usize, write: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let done = self.time(write)?;
        self.add_bytes(bytes as u64);
        Ok(done)
    }

    /// Adds bytes that were written by other code.
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Something that writes.
    pub fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        let done = call();
        self.micros.fetch_add(begun.elapsed().as_micros() as u64, Ordering::Relaxed);
        done
    }
}
