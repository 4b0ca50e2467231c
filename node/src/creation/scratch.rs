//! A temporary folder in the data folder, for the files that `new` converts. It may hold a whole model.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tempfile::TempDir;

use crate::error::CommandError;
use crate::terminal::files;

const PREFIX: &str = "texts-";
/// The folder's owner has locked this file in it.
const LOCK: &str = "lock";

pub(crate) struct Scratch {
    _lock: File,
    folder: TempDir,
}

impl Scratch {
    /// Also removes the folders of commands that were killed.
    pub(crate) fn create(parent: &Path) -> Result<Scratch, CommandError> {
        let create = || -> io::Result<Scratch> {
            for entry in fs::read_dir(parent)?.flatten() {
                let is_free =
                    || File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok());
                if entry.file_name().to_string_lossy().starts_with(PREFIX) && is_free() {
                    // Another command may be removing it too.
                    let _ = fs::remove_dir_all(entry.path());
                }
            }
            let folder = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
            // The file gets its name only once it is locked.
            let lock = tempfile::NamedTempFile::new_in(folder.path())?;
            lock.as_file().lock()?;
            Ok(Scratch { _lock: lock.persist(folder.path().join(LOCK))?, folder })
        };
        create().map_err(files::failed(parent))
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_whose_owner_is_gone_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let used = Scratch::create(parent.path()).unwrap();
        let abandoned = parent.path().join("texts-killed");
        fs::create_dir(&abandoned).unwrap();
        fs::write(abandoned.join(LOCK), "").unwrap();
        drop(Scratch::create(parent.path()).unwrap());
        assert!(used.path().exists() && !abandoned.exists());
    }
}
