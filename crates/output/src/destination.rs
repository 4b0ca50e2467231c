//! Tells the files that Driftless has written to a folder from all others.
//!
//! The folder's record lists them with their hashes, in the format of `b3sum`. A file that was changed since is the user's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::{Inputs, OutputFile};

const RECORD: &str = ".driftless-files";

/// Files by their names within a folder, each with its hash.
pub(crate) type Hashes = BTreeMap<String, String>;

/// What a folder holds before a result is written to it.
#[derive(Debug)]
pub struct Destination {
    pub(crate) path: PathBuf,
    pub(crate) own: Hashes,
    pub(crate) foreign: BTreeSet<String>,
    has_record: bool,
}

impl Destination {
    /// Reads the folder at `path`, which need not exist.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn open(path: &Path) -> io::Result<Destination> {
        let record = fs::read_to_string(path.join(RECORD)).ok();
        let entries: BTreeSet<(&str, &str)> =
            record.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once("  ")).collect();
        let recorded: BTreeSet<&str> = entries.iter().map(|(_, name)| *name).collect();
        let (own, foreign, has_record) = (Hashes::new(), list(path)?, record.is_some());
        let mut found = Destination { path: path.into(), own, foreign, has_record };
        found.claim(|name| recorded.contains(name), |name, hash| entries.contains(&(hash, name)));
        Ok(found)
    }

    /// Recognizes the files of releases that kept no record.
    #[must_use]
    pub fn with_earlier(mut self, is_own: impl Fn(&str) -> bool) -> Destination {
        if !self.has_record {
            self.claim(is_own, |_, _| true);
        }
        self
    }

    fn claim(&mut self, may_be_own: impl Fn(&str) -> bool, is_own: impl Fn(&str, &str) -> bool) {
        for name in self.foreign.iter().filter(|name| may_be_own(name)) {
            let path = self.path.join(name);
            if let Some(hash) = hash(&path).ok().filter(|hash| !path.is_symlink() && is_own(name, hash)) {
                self.own.insert(name.clone(), hash);
            }
        }
        self.foreign.retain(|name| !self.own.contains_key(name));
    }

    /// Checks that a result can be written whose files, and those that could be mistaken for them, satisfy `is_needed`.
    ///
    /// # Errors
    /// Such a file is one of `inputs`, or Driftless has not written it.
    pub fn check(&self, inputs: &Inputs, is_needed: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut needed = self.own.keys().chain(&self.foreign).filter(|name| is_needed(name));
        needed.try_for_each(|name| inputs.check(&self.path.join(name)))?;
        match self.foreign.iter().find(|name| is_needed(name)) {
            None => Ok(()),
            Some(name) => Err(io::Error::new(
                ErrorKind::AlreadyExists,
                format!(
                    "it has a {name} that Driftless has not written, or that was changed since; give a new or empty \
                     folder with --out, or move that file away"
                ),
            )),
        }
    }

    /// Replaces the folder's record.
    pub(crate) fn record<'a>(
        folder: &Path,
        files: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> io::Result<()> {
        let text: String = files.into_iter().map(|(name, hash)| format!("{hash}  {name}\n")).collect();
        OutputFile::new(&folder.join(RECORD), &Inputs::default())?.write(text.as_bytes())
    }
}

pub(crate) fn hash(path: &Path) -> io::Result<String> {
    // Opening a pipe would block.
    if !path.is_file() {
        return Err(ErrorKind::InvalidInput.into());
    }
    Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize().to_string())
}

/// The files in a folder and in its direct subfolders, except hidden ones. Links are not followed.
pub(crate) fn list(folder: &Path) -> io::Result<BTreeSet<String>> {
    let entries = |folder: &Path| -> io::Result<Vec<(String, bool)>> {
        let named = |entry: fs::DirEntry| {
            Some((entry.file_name().into_string().ok()?, entry.file_type().ok()?.is_dir()))
        };
        Ok(fs::read_dir(folder)?
            .flatten()
            .filter_map(named)
            .filter(|(name, _)| !name.starts_with('.'))
            .collect())
    };
    let top = match entries(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        top => top?,
    };
    let mut names = BTreeSet::new();
    for (name, is_folder) in top {
        if is_folder {
            let below = entries(&folder.join(&name)).unwrap_or_default();
            names.extend(below.into_iter().map(|(file, _)| format!("{name}/{file}")));
        } else {
            names.insert(name);
        }
    }
    Ok(names)
}
