//! Several output files that belong together.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::Inputs;

/// Ends the name of a staging folder. One that a killed process left behind is removed by the next run.
const STAGING: &str = ".driftless-partial";

/// A folder whose files are written to a hidden staging folder, and moved into place when all of them are complete. Dropping it
/// leaves the folder as it was.
#[derive(Debug)]
pub struct OutputFolder {
    path: PathBuf,
    staging: PathBuf,
    is_new: bool,
}

impl OutputFolder {
    /// Prepares to write to the folder at `path`, which need not exist.
    ///
    /// # Errors
    /// The staging folder cannot be created.
    pub fn new(path: &Path) -> io::Result<OutputFolder> {
        // An existing folder may be a mount point, and files cannot be renamed across those.
        let beside = path.file_name().filter(|_| !path.exists()).map(|name| {
            let hidden: OsString = [".".as_ref(), name, STAGING.as_ref()].into_iter().collect();
            path.with_file_name(hidden)
        });
        let is_new = beside.is_some();
        let staging = beside.unwrap_or_else(|| path.join(STAGING));
        match fs::remove_dir_all(&staging) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir_all(&staging)?,
        }
        Ok(OutputFolder { path: path.to_owned(), staging, is_new })
    }

    /// Where to write the files.
    #[must_use]
    pub fn staging(&self) -> &Path {
        &self.staging
    }

    /// Moves the files into place. Other files stay, unless `is_stale` is true for their names.
    ///
    /// # Errors
    /// One of `inputs` would be replaced or removed, or a file cannot be moved.
    pub fn commit(self, inputs: &Inputs, is_stale: impl Fn(&str) -> bool) -> io::Result<()> {
        let written = names(&self.staging)?;
        for name in &written {
            // Windows flushes only a file that is open for writing.
            File::options().write(true).open(self.staging.join(name))?.sync_all()?;
        }
        if self.is_new {
            return fs::rename(&self.staging, &self.path);
        }
        let mut stale = names(&self.path)?;
        stale.retain(|name| {
            name != STAGING && !written.contains(name) && name.to_str().is_some_and(&is_stale)
        });
        written.iter().chain(&stale).try_for_each(|name| inputs.check(&self.path.join(name)))?;
        written.iter().try_for_each(|name| fs::rename(self.staging.join(name), self.path.join(name)))?;
        stale.iter().try_for_each(|name| fs::remove_file(self.path.join(name)))
    }
}

impl Drop for OutputFolder {
    fn drop(&mut self) {
        // After a commit the staging folder is empty or gone. After a failure, the failure is what matters.
        let _ = fs::remove_dir_all(&self.staging);
    }
}

fn names(folder: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect()
}
