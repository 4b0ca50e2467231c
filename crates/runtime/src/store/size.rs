//! How much disk space a folder takes.

use std::path::Path;

/// The bytes of all files below a folder. Links are not followed, and files may vanish meanwhile.
pub fn folder_size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| {
        entry
            .metadata()
            .map_or(0, |found| if found.is_dir() { folder_size(&entry.path()) } else { found.len() })
    };
    entries.map(size).sum()
}
