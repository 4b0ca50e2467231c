//! The files that a command must not overwrite.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The files and folders that a command reads.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    paths: Vec<PathBuf>,
}

impl Inputs {
    /// A folder stands for all the files below it. Paths that do not exist are ignored.
    pub fn new(paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Inputs {
        Inputs::default().and(paths)
    }

    /// Adds more paths.
    #[must_use]
    pub fn and(mut self, paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Inputs {
        self.paths.extend(paths.into_iter().map(Into::into));
        self
    }

    /// Checks that writing to `output` destroys no input. Files are compared by device and inode, so links and other spellings
    /// of a path make no difference.
    ///
    /// # Errors
    /// `output` is an input file, or an existing file below an input folder.
    pub fn check(&self, output: &Path) -> io::Result<()> {
        if !output.is_file() {
            return Ok(());
        }
        let resolved = fs::canonicalize(output).unwrap_or_else(|_| output.to_owned());
        let covering: Vec<_> = resolved.ancestors().filter_map(inode).collect();
        let covers = |input: &&PathBuf| inode(input).is_some_and(|inode| covering.contains(&inode));
        let Some(input) = self.paths.iter().find(covers) else { return Ok(()) };
        let (what, input) = (if input.is_dir() { "a file in " } else { "" }, input.display());
        let text =
            format!("this would overwrite {what}{input}, which is an input; choose another output path");
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }
}

fn inode(path: &Path) -> Option<file_id::FileId> {
    file_id::get_file_id(path).ok()
}
