//! Stores `driftless pause` in the session's file `paused`, so that it outlasts a restart.

use super::disk::Disk;
use super::{SessionFolder, StoreError};

const FILE: &str = "paused";
const OFFLINE: &[u8] = b"offline";

/// How the user has paused a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pause {
    /// It keeps following and voting.
    Training,
    /// It does not run at all.
    Offline,
}

impl SessionFolder {
    pub fn pause(&self) -> Option<Pause> {
        let bytes = std::fs::read(self.path().join(FILE)).ok()?;
        Some(if bytes == OFFLINE { Pause::Offline } else { Pause::Training })
    }

    pub fn set_pause(&self, pause: Option<Pause>) -> Result<(), StoreError> {
        match pause {
            Some(Pause::Training) => self.put(FILE, b""),
            Some(Pause::Offline) => self.put(FILE, OFFLINE),
            None => Disk::default().remove(&self.path().join(FILE)),
        }
    }
}
