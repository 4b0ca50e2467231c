//! Small tmpfs disks for the peers' folders, and a file that fills them.
//!
//! They are mounted in this process's own mount namespace, so they disappear when it ends.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use driftless_tests::peers::failure::Failure;

pub use mounts::{mount_disk, own_namespaces, unmount_disk};

#[cfg(target_os = "linux")]
mod mounts;

#[cfg(not(target_os = "linux"))]
mod mounts {
    use super::{Failure, Path};

    pub fn own_namespaces() -> Result<(), Failure> {
        Err(Failure::setup("namespaces need Linux"))
    }

    pub fn mount_disk(_: &Path) -> Result<(), Failure> {
        own_namespaces()
    }

    pub use mount_disk as unmount_disk;
}

/// A file that takes all the space that is left.
pub struct Filler {
    path: PathBuf,
    file: File,
}

impl Filler {
    /// Begins to fill the disk of `folder`.
    pub fn new(folder: &Path) -> Result<Filler, Failure> {
        let path = folder.join("filler");
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let file = file.map_err(Failure::system(path.display().to_string()))?;
        Ok(Filler { path, file })
    }

    /// Takes the space that is left now, to the last byte.
    pub fn fill(&mut self) -> Result<(), Failure> {
        let chunk = [0; 1 << 16];
        let mut length = chunk.len();
        while length > 0 {
            match self.file.write_all(&chunk[..length]) {
                Ok(()) => {}
                // What fitted was written; then try less.
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::WriteZero) => {
                    length /= 2
                }
                Err(error) => return Err(Failure::system(self.path.display().to_string())(error)),
            }
        }
        Ok(())
    }

    /// Gives all of it back.
    pub fn remove(self) -> Result<(), Failure> {
        std::fs::remove_file(&self.path).map_err(Failure::system(self.path.display().to_string()))
    }
}
