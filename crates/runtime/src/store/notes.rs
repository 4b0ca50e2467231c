//! Small JSON files of a session that outlast a restart. No certified state depends on them, so a damaged one counts as none.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Change, Height};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{SessionFolder, StoreError, plain};

/// The changes that the owner wants. Earlier releases wrote a list for each command, and the last value of each setting holds.
pub const PENDING_CHANGES: Note<Vec<Vec<Change>>> = Note::named("pending-changes.json");
pub const CLIPPED: Note<BTreeMap<PeerKey, Clipped>> = Note::named("clipped.json");

/// A member's updates that this peer has seen scaled down or left out for their length.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Clipped {
    pub updates: u64,
    pub last_height: Height,
}

/// The name of a file, and the type of its content.
pub struct Note<T>(&'static str, PhantomData<T>);

impl<T: Serialize + DeserializeOwned + Default> Note<T> {
    pub const fn named(name: &'static str) -> Note<T> {
        Note(name, PhantomData)
    }

    pub fn read(&self, folder: &SessionFolder) -> T {
        serde_json::from_slice(&plain::read(&folder.path().join(self.0), 4 << 20).unwrap_or_default())
            .unwrap_or_default()
    }

    pub fn write(&self, folder: &SessionFolder, content: &T) -> Result<(), StoreError> {
        folder.put(self.0, &serde_json::to_vec(content).unwrap_or_default())
    }
}
