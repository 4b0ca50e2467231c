//! A mark in the folder of a session whose creator has asked for no end. It stays online after the default or a changed one.

use super::{SessionFolder, StoreError};

const FILE: &str = "stay-online";

impl SessionFolder {
    pub fn stay_online(&self) -> Result<(), StoreError> {
        self.put(FILE, b"")
    }

    pub fn stays_online(&self) -> bool {
        self.path().join(FILE).exists()
    }
}
