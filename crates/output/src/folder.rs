//! Several output files that belong together.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::Inputs;
use crate::destination::{Destination, Hashes, hash, list};

/// Ends the name of a staging folder. One that a killed process left behind is removed by the next run.
const STAGING: &str = ".driftless-partial";

/// A result whose files are written to a hidden staging folder, and moved into place when all of them are complete. Dropping it
/// leaves the folder as it was.
///
/// It replaces the whole result that Driftless has written there before, and no other file.
#[derive(Debug)]
pub struct OutputFolder {
    pub(crate) destination: Destination,
    staging: PathBuf,
    is_new: bool,
}

impl OutputFolder {
    /// Prepares to write to the folder at `path`, which need not exist.
    ///
    /// # Errors
    /// The folder cannot be read, or the staging folder cannot be created.
    pub fn new(path: &Path) -> io::Result<OutputFolder> {
        OutputFolder::at(Destination::open(path)?)
    }

    /// Prepares to write to a folder that was read already.
    ///
    /// # Errors
    /// The staging folder cannot be created.
    pub fn at(destination: Destination) -> io::Result<OutputFolder> {
        let path = &destination.path;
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
        Ok(OutputFolder { destination, staging, is_new })
    }

    /// Where to write the files. They may be in direct subfolders.
    #[must_use]
    pub fn staging(&self) -> &Path {
        &self.staging
    }

    /// Moves the files into place, and removes the rest of the earlier result.
    ///
    /// # Errors
    /// Nothing changes if one of `inputs` or a file that Driftless has not written would be lost, or if the folder has such a
    /// file that `is_misleading` beside this result. It also fails if a file cannot be moved.
    pub fn commit(self, inputs: &Inputs, is_misleading: impl Fn(&str) -> bool) -> io::Result<()> {
        let (path, earlier) = (&self.destination.path, &self.destination.own);
        let mut written = Hashes::new();
        for name in list(&self.staging)? {
            let file = self.staging.join(&name);
            // Windows flushes only a file that is open for writing.
            File::options().write(true).open(&file)?.sync_all()?;
            written.insert(name, hash(&file)?);
        }
        if self.is_new {
            Destination::record(&self.staging, &written)?;
            return fs::rename(&self.staging, path);
        }
        // A file that has the new content already may stay, also if it is the user's or an input.
        let is_in_place = |name: &String, new: &mut String| match earlier.get(name) {
            Some(old) => old == new && inputs.check(&path.join(name)).is_err(),
            None => hash(&path.join(name)).is_ok_and(|old| old == *new),
        };
        let in_place: Hashes = written.extract_if(.., is_in_place).collect();
        self.destination.check(inputs, |name| {
            let is_affected = written.contains_key(name) || earlier.contains_key(name) || is_misleading(name);
            is_affected && !in_place.contains_key(name)
        })?;
        if let Some(name) =
            written.keys().find(|name| !earlier.contains_key(*name) && path.join(name).exists())
        {
            return Err(io::Error::other(format!(
                "its {name} is in the way; give a new or empty folder with --out"
            )));
        }
        // After a crash, the files of both results must still count as Driftless's.
        Destination::record(path, earlier.iter().chain(&written))?;
        let (kept, stale): (Vec<_>, Vec<_>) = earlier
            .iter()
            .filter(|(name, _)| !written.contains_key(*name))
            .partition(|(name, _)| in_place.contains_key(*name));
        for (name, _) in stale {
            fs::remove_file(path.join(name))?;
            // This fails unless the subfolder is empty.
            let _ = name.split_once('/').map(|(subfolder, _)| fs::remove_dir(path.join(subfolder)));
        }
        for name in written.keys() {
            name.split_once('/')
                .map(|(subfolder, _)| fs::create_dir_all(path.join(subfolder)))
                .transpose()?;
            fs::rename(self.staging.join(name), path.join(name))?;
        }
        Destination::record(path, written.iter().chain(kept))
    }
}

impl Drop for OutputFolder {
    fn drop(&mut self) {
        // After a commit the staging folder has nothing of value. After a failure, the failure is what matters.
        let _ = fs::remove_dir_all(&self.staging);
    }
}
