//! The bootstrap node's persistent key: `DIR/identity`, 32 bytes that only its owner can read.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use rand::TryRng;
use rand::rngs::SysRng;

/// An error in reading or creating the key.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file or its folder cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file does not contain a key.
    #[error("{} is not a 32-byte key; delete it to generate a new one", .0.display())]
    Damaged(PathBuf),
}

/// Reads the folder's key, generating it on first use.
pub fn of(folder: &Path) -> Result<[u8; 32], IdentityError> {
    let path = folder.join("identity");
    let failed = |source| IdentityError::File { path: path.clone(), source };
    match fs::read(&path) {
        Ok(bytes) => bytes.try_into().map_err(|_| IdentityError::Damaged(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut seed = [0; 32];
            SysRng.try_fill_bytes(&mut seed).map_err(|error| failed(io::Error::other(error)))?;
            fs::create_dir_all(folder).map_err(failed)?;
            let mut file = tempfile::NamedTempFile::new_in(folder).map_err(failed)?;
            file.write_all(&seed).and_then(|()| file.as_file().sync_all()).map_err(failed)?;
            file.persist(&path).map_err(|error| failed(error.error))?;
            Ok(seed)
        }
        Err(error) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_keeps_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("new");
        let seed = of(&folder).unwrap();
        assert_eq!(of(&folder).unwrap(), seed);
        fs::write(folder.join("identity"), "short").unwrap();
        assert!(of(&folder).unwrap_err().to_string().contains("delete it"));
    }
}
