//! The store's disk primitives: writes, fsyncs and atomic replacement. Each is metered, and each error names
//! its file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Once;

use driftless_platform::{FileExt, machine, private_file, set_private_mode};

use super::error::StoreError;
use driftless_network::blobs::BlobStore;
use driftless_network::disk_use::{DiskMeter, sync_folder};

/// Counts fsyncs and bytes; in tests it also injects failures.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) meter: DiskMeter,
    #[cfg(test)]
    pub(super) faults: super::tests::Faults,
}

/// A whole file that is not durable yet.
pub(super) struct Replacement {
    file: File,
    temporary: Temporary,
    path: PathBuf,
}

/// The path of a file that is deleted when this is dropped. It is empty once the file has been renamed.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.0.as_os_str().is_empty() {
            // What stays of the file is removed at the next start.
            let _ = fs::remove_file(&self.0);
        }
    }
}

impl Disk {
    pub(super) fn write_at(
        &self,
        file: &File,
        path: &Path,
        bytes: &[u8],
        offset: u64,
    ) -> Result<(), StoreError> {
        #[cfg(test)]
        self.faults.write(file, path, bytes, offset)?;
        let written = self.meter.write(bytes.len(), || file.write_all_at(bytes, offset));
        written.map_err(|error| StoreError::io(path, error))
    }

    /// Waits until the file's bytes, and the length needed to read them, are on the disk.
    pub(super) fn sync(&self, file: &File, path: &Path) -> Result<(), StoreError> {
        #[cfg(test)]
        self.faults.step(path)?;
        self.meter.barrier(|| file.sync_data()).map_err(|error| StoreError::io(path, error))
    }

    /// Makes the names in a folder durable.
    pub(super) fn sync_folder(&self, folder: &Path) -> Result<(), StoreError> {
        #[cfg(test)]
        self.faults.step(folder)?;
        let synced = self.meter.barrier(|| sync_folder(folder));
        synced.map_err(|error| StoreError::io(folder, error))
    }

    /// Atomically replaces `path` with the concatenation of these parts.
    pub(super) fn replace(&self, path: &Path, parts: &[&[u8]]) -> Result<(), StoreError> {
        self.replace_by(path, |file| parts.iter().try_for_each(|part| file.put(part)))
    }

    /// The same with what `write` puts into it.
    pub(super) fn replace_by(
        &self,
        path: &Path,
        write: impl FnOnce(&mut NewFile<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.commit(self.write_replacement(path, write)?)
    }

    /// Writes a file that takes the place of `path` once it is committed.
    pub(super) fn write_replacement(
        &self,
        path: &Path,
        write: impl FnOnce(&mut NewFile<'_>) -> Result<(), StoreError>,
    ) -> Result<Replacement, StoreError> {
        let (temporary, options) =
            (temporary_name(path), private_file().write(true).create(true).truncate(true).clone());
        let file = options.open(&temporary).map_err(|error| StoreError::io(&temporary, error))?;
        let new = Replacement { file, temporary: Temporary(temporary), path: path.to_owned() };
        write(&mut NewFile { disk: self, file: &new.file, path: &new.temporary.0, length: 0 }).map(|()| new)
    }

    /// Makes a replacement durable, and gives it its name.
    pub(super) fn commit(
        &self,
        Replacement { file, mut temporary, path }: Replacement,
    ) -> Result<(), StoreError> {
        self.sync(&file, &temporary.0)?;
        drop(file);
        #[cfg(test)]
        self.faults.step(&path)?;
        fs::rename(&temporary.0, &path).map_err(|error| StoreError::io(&path, error))?;
        temporary.0 = PathBuf::new();
        self.sync_folder(path.parent().unwrap_or(Path::new(".")))
    }

    /// Deletes a file; one that is not there is no error. Durable only after `sync_folder`.
    pub(super) fn remove(&self, path: &Path) -> Result<(), StoreError> {
        #[cfg(test)]
        self.faults.step(path)?;
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StoreError::io(path, error)),
            _ => Ok(()),
        }
    }

    /// Stores a blob durably, unless it is there.
    pub(super) fn put_blob(&self, store: &BlobStore, bytes: &[u8]) -> Result<(), StoreError> {
        #[cfg(test)]
        self.faults.step(store.folder())?;
        store.insert(bytes)?;
        Ok(())
    }
}

/// A file that is being written.
pub(super) struct NewFile<'a> {
    disk: &'a Disk,
    file: &'a File,
    path: &'a Path,
    length: u64,
}

impl NewFile<'_> {
    pub(super) fn file(&self) -> &File {
        self.file
    }

    /// Appends bytes.
    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.disk.write_at(self.file, self.path, bytes, self.length)?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// Like [`NewFile::put`], but leaves a hole in the file if all bytes are zero.
    pub(super) fn put_sparse(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        // The last byte is always written, because a hole alone does not lengthen a file.
        let hole = if bytes.iter().all(|byte| *byte == 0) { bytes.len().saturating_sub(1) } else { 0 };
        self.length += hole as u64;
        self.put(&bytes[hole..])
    }
}

/// Keeps other users out of a file or folder, or warns once that its file system cannot.
pub(super) fn make_private(path: &Path, mode: u32) -> Result<(), StoreError> {
    static WARNED: Once = Once::new();
    if !set_private_mode(path, mode).map_err(|error| StoreError::io(path, error))? {
        WARNED.call_once(|| {
            let path = path.display();
            tracing::warn!(
                "the file system of {path} does not support permissions, so other users of this machine may be able to \
                 read this peer's key and data; choose another --dir if that matters"
            );
        });
    }
    Ok(())
}

/// Makes a folder and everything above it, durably.
pub(super) fn make_folder(path: &Path) -> Result<(), StoreError> {
    let missing: Vec<&Path> =
        path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()).collect();
    fs::create_dir_all(path).map_err(|error| StoreError::io(path, error))?;
    let disk = Disk::default();
    missing.iter().filter_map(|folder| folder.parent()).try_for_each(|above| sync_above(&disk, above))
}

/// Syncs a parent folder, which may not belong to us.
pub(super) fn sync_above(disk: &Disk, folder: &Path) -> Result<(), StoreError> {
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    match disk.sync_folder(folder) {
        // A folder that is writable but not readable cannot be synced; the user chose it.
        Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

/// Removes what `Disk::replace` left in a folder when its process died.
pub(super) fn remove_temporaries(folder: &Path) -> Result<(), StoreError> {
    for (name, path) in names(folder)? {
        if name.ends_with(TEMPORARY) {
            fs::remove_file(&path).map_err(|error| StoreError::io(&path, error))?;
        }
    }
    Ok(())
}

/// Files of a folder named `<number>.<suffix>`, ascending by number.
pub(super) fn numbered(folder: &Path, suffix: &str) -> Result<Vec<(u64, PathBuf)>, StoreError> {
    let mut files: Vec<(u64, PathBuf)> = names(folder)?
        .into_iter()
        .filter_map(|(name, path)| {
            let digits = name.strip_suffix(suffix)?.strip_suffix('.')?;
            let number = digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())??;
            Some((number, path))
        })
        .collect();
    files.sort_unstable();
    Ok(files)
}

/// The path of a numbered file.
pub(super) fn numbered_path(folder: &Path, number: u64, suffix: &str) -> PathBuf {
    folder.join(format!("{number:08}.{suffix}"))
}

/// Bytes that an ordinary user may still write on the file system of `path`.
pub(super) fn free_bytes(path: &Path) -> Result<u64, StoreError> {
    machine::free_disk(path).map_err(|error| StoreError::io(path, error))
}

const TEMPORARY: &str = ".tmp";

fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY);
    name.into()
}

fn names(folder: &Path) -> Result<Vec<(String, PathBuf)>, StoreError> {
    let failed = |error| StoreError::io(folder, error);
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if let Ok(name) = entry.file_name().into_string() {
            names.push((name, entry.path()));
        }
    }
    Ok(names)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Like exFAT and SMB, procfs refuses both modes and the syncing of folders.
    #[test]
    fn a_file_system_without_modes_and_folder_syncs_is_no_error() {
        let folder = Path::new("/proc/self");
        assert!(File::open(folder).unwrap().sync_all().is_err());
        Disk::default().sync_folder(folder).unwrap();
        assert!(!set_private_mode(folder, 0o700).unwrap());
        make_private(folder, 0o700).unwrap();

        let usual = tempfile::tempdir().unwrap();
        assert!(set_private_mode(usual.path(), 0o700).unwrap());
        let missing = usual.path().join("missing");
        assert!(make_private(&missing, 0o700).is_err() && Disk::default().sync_folder(&missing).is_err());
    }
}
