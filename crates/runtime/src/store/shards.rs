//! The shards of a large dataset, in a session's folder `shards`. That is a cache, unless the file `keeps-shards` says
//! that this peer keeps them all for the others.

use std::fs;
use std::path::Path;

use driftless_compute::DataError;
use driftless_compute::shards::{Index, is_index};
use driftless_protocol::agreed::charter::Charter;

use super::disk::Disk;
use super::{SessionFolder, StoreError};

const KEEPS_ALL: &str = "keeps-shards";

impl SessionFolder {
    /// The index of the session's shards, if its dataset has any.
    pub(crate) fn shard_index(&self, charter: &Charter) -> Result<Option<Index>, DataError> {
        let [file] = charter.texts() else { return Ok(None) };
        let path = self.blobs().join(file.root.to_string());
        is_index(&path).then(|| Index::open(&path)).transpose()
    }

    pub(crate) fn keeps_all_shards(&self) -> bool {
        self.path().join(KEEPS_ALL).exists()
    }

    /// From now on no shard is deleted, and the missing ones are fetched.
    pub fn keep_all_shards(&self) -> Result<(), StoreError> {
        self.put(KEEPS_ALL, b"")
    }

    /// Takes over the shards of an index, if they are all in its folder. They are linked where the file system can, so
    /// that they take no space twice.
    pub(crate) fn adopt_shards(&self, index: &Index) -> Result<(), StoreError> {
        let own = self.path().join("shards");
        if index.folder() == own || index.missing().next().is_some() {
            return Ok(());
        }
        fs::create_dir_all(&own).map_err(|error| StoreError::io(&own, error))?;
        for from in (0..index.shards().len()).map(|number| index.path_of(number)) {
            adopt(&from, &own.join(from.file_name().unwrap_or_default()))?;
        }
        Disk::default().sync_folder(&own)?;
        self.keep_all_shards()
    }
}

fn adopt(from: &Path, to: &Path) -> Result<(), StoreError> {
    let disk = Disk::default();
    // One that is there already may be damaged.
    disk.remove(to)?;
    match fs::hard_link(from, to) {
        Ok(()) => Ok(()),
        Err(_) => disk.replace(to, &[&fs::read(from).map_err(|error| StoreError::io(from, error))?]),
    }
}
