//! Checks that an honest peer is never banned, and stops signing only if its folder is an older copy.

use std::collections::BTreeSet;

use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::session::event::Record;

/// The peers that may legitimately be banned or barred.
#[derive(Debug, Default)]
pub(super) struct Innocent {
    liars: BTreeSet<PeerKey>,
    restored: BTreeSet<PeerKey>,
}

impl Innocent {
    /// A checker for a simulation in which these peers are Byzantine.
    #[must_use]
    pub(super) fn new(liars: BTreeSet<PeerKey>) -> Innocent {
        Innocent { liars, restored: BTreeSet::new() }
    }

    /// A peer comes back with an older copy of its folder.
    pub(super) fn restored(&mut self, key: PeerKey) {
        self.restored.insert(key);
    }

    /// A certified state bans these keys.
    ///
    /// # Errors
    /// If one of them is honest.
    pub(super) fn convicted(&self, keys: &[PeerKey]) -> Result<(), String> {
        match keys.iter().find(|key| !self.liars.contains(key)) {
            Some(key) => Err(format!("{} is honest but was banned", key.short())),
            None => Ok(()),
        }
    }

    /// A peer stores a record.
    ///
    /// # Errors
    /// It bars itself without a reason.
    pub(crate) fn persisted(&self, key: PeerKey, record: &Record) -> Result<(), String> {
        match record {
            Record::Bar(Some(bar)) if !bar.lifted && !self.restored.contains(&key) => {
                Err(format!("it stopped signing although its disk lost nothing: {}", bar.reason))
            }
            _ => Ok(()),
        }
    }
}
