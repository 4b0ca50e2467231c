//! One output file, replaced atomically.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Seek, Write};
use std::path::{Path, PathBuf};

use crate::{Inputs, is_model_file};

/// The number of symbolic links that Linux follows in one path.
const MAX_LINKS: usize = 40;

/// A path that may be written. Nothing on disk changes before the whole content is known.
#[derive(Debug, Clone)]
pub struct OutputFile {
    path: PathBuf,
    /// Devices, pipes and open descriptors such as `/dev/stdout` cannot be replaced by renaming.
    in_place: bool,
}

impl OutputFile {
    /// The file at `path`, or the one that a symbolic link there points to.
    ///
    /// # Errors
    /// The file is one of `inputs`, or a part of a model.
    pub fn new(path: &Path, inputs: &Inputs) -> io::Result<OutputFile> {
        inputs.check(path)?;
        let has_content = path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0);
        if has_content && path.file_name().and_then(|name| name.to_str()).is_some_and(is_model_file) {
            return Err(io::Error::other(
                "this would overwrite a part of a model; choose another output path",
            ));
        }
        let is_special = path.exists() && !path.is_file();
        Ok(match follow_links(path).filter(|_| !is_special) {
            Some(path) => OutputFile { path, in_place: false },
            None => OutputFile { path: path.to_owned(), in_place: true },
        })
    }

    /// Replaces the file's content.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.replace(|file| file.write_all(bytes))
    }

    /// Starts content that is too large to hold in memory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn stream(self) -> io::Result<Stream> {
        if self.in_place {
            return Ok(Stream { file: File::create(&self.path)?, replaces: None });
        }
        // An unnamed file leaves nothing behind, even if the process is killed.
        let file = match tempfile::tempfile_in(parent(&self.path)) {
            Err(_) if self.path.exists() => tempfile::tempfile()?,
            file => file?,
        };
        Ok(Stream { file, replaces: Some(self) })
    }

    fn replace(&self, mut fill: impl FnMut(&mut File) -> io::Result<()>) -> io::Result<()> {
        if self.in_place {
            return fill(&mut File::create(&self.path)?);
        }
        // Opening the file for writing respects its write protection, which a rename would ignore.
        let previous = match File::options().write(true).open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            file => Some(file?.metadata()?.permissions()),
        };
        let exists = previous.is_some();
        match self.rename_into_place(previous, &mut fill) {
            // A writable file in a read-only folder, or one that is mounted into a container, can only be overwritten.
            Err(error) if exists && forbids_rename(&error) => fill(&mut File::create(&self.path)?),
            result => result,
        }
    }

    fn rename_into_place(
        &self,
        previous: Option<Permissions>,
        fill: &mut dyn FnMut(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(
            previous.clone().unwrap_or_else(|| std::os::unix::fs::PermissionsExt::from_mode(0o666)),
        );
        let mut temporary = builder.prefix(".driftless-").tempfile_in(parent(&self.path))?;
        if let Some(previous) = previous {
            // This only restores bits that the umask cleared, and some file systems have no modes.
            let _ = temporary.as_file().set_permissions(previous);
        }
        fill(temporary.as_file_mut())?;
        temporary.as_file().sync_all()?;
        temporary.persist(&self.path).map(drop).map_err(|failed| failed.error)
    }
}

/// Content on its way into an [`OutputFile`]. Dropping it leaves the file as it was.
#[derive(Debug)]
pub struct Stream {
    file: File,
    replaces: Option<OutputFile>,
}

impl Stream {
    /// Replaces the output file with what was written.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn commit(mut self) -> io::Result<()> {
        let Some(output) = self.replaces else { return Ok(()) };
        output.replace(|file| {
            self.file.rewind()?;
            io::copy(&mut self.file, file).map(drop)
        })
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn forbids_rename(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy
    )
}

/// Where a chain of symbolic links ends, whether or not a file is there. `None` for a loop or an open descriptor.
fn follow_links(path: &Path) -> Option<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(target) = fs::read_link(&path) else { return Some(path) };
        let folder = fs::canonicalize(parent(&path)).ok().filter(|folder| !folder.starts_with("/proc"))?;
        path = folder.join(target);
    }
    None
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
