//! What a peer remembers about a session's invitations and revocations, in the file `guests.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Grant, Guest, Role};
use driftless_protocol::agreed::charter::Charter;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::store::{SessionFolder, StoreError};

const FILE: &str = "guests.json";
const FORMAT: u32 = 2;
/// Format 1: a list of the invitations that expire, and of nothing else.
const FORMAT_1_FILE: &str = "invitations";

/// Serializes updates. The data folder's lock keeps other processes from writing.
static UPDATING: Mutex<()> = Mutex::new(());

/// The restrictions of an invitation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationOptions {
    /// Admit only this key.
    #[serde(default, rename = "for", skip_serializing_if = "Option::is_none")]
    pub key: Option<PeerKey>,
    /// Admit only the first key that uses it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub once: bool,
    /// What the invited peer may do.
    #[serde(default)]
    pub role: Role,
    /// The expiry time, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

impl InvitationOptions {
    /// Gives an invitation to a private session an expiry time of 30 days, unless it has one.
    pub(crate) fn expiring_for(self, charter: &Charter) -> InvitationOptions {
        let expires = charter.manifest.data.is_private() && charter.features.revocations;
        InvitationOptions { until: self.until.or(expires.then(|| now() + 30 * 24 * 3600)), ..self }
    }

    /// The grant to put into the ticket.
    pub(crate) fn grant(&self) -> Grant {
        let guest = match self.key {
            Some(key) => Guest::Key(key),
            None if self.once => Guest::One,
            None => Guest::Anybody,
        };
        Grant { guest, role: self.role }
    }
}

/// An invitation that this peer issued. Its secret is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    pub ticket: PeerKey,
    /// In seconds since 1970. Format 1 stored neither this nor any restriction but the expiry time.
    #[serde(default)]
    pub created: Option<u64>,
    #[serde(flatten)]
    pub restrictions: InvitationOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationBook {
    format: u32,
    /// Oldest first.
    pub issued: Vec<Issued>,
    /// The peers and tickets that this peer's user revoked, whether or not a block has the revocation yet.
    pub revoked: BTreeSet<PeerKey>,
    /// Who used each single-use invitation, by issuer and ticket. The chain records this only for peers that become members.
    pub redeemed: BTreeMap<PeerKey, BTreeMap<PeerKey, PeerKey>>,
}

impl InvitationBook {
    pub fn read(folder: &SessionFolder) -> Result<InvitationBook, StoreError> {
        match read_json::<InvitationBook>(folder, FILE)? {
            Some(book) if book.format == FORMAT => Ok(book),
            Some(book) => {
                let reason = format!("it has format {}, but this release reads format {FORMAT}", book.format);
                Err(StoreError::io(&folder.path().join(FILE), std::io::Error::other(reason)))
            }
            None => {
                let issued = read_json(folder, FORMAT_1_FILE)?.unwrap_or_default();
                Ok(InvitationBook {
                    format: FORMAT,
                    issued,
                    revoked: BTreeSet::new(),
                    redeemed: BTreeMap::new(),
                })
            }
        }
    }

    /// Applies `change`, which is durable when this returns.
    pub(crate) fn update<T>(
        folder: &SessionFolder,
        change: impl FnOnce(&mut InvitationBook) -> T,
    ) -> Result<T, StoreError> {
        let _updating = UPDATING.lock().unwrap_or_else(PoisonError::into_inner);
        let before = InvitationBook::read(folder)?;
        let mut book = before.clone();
        let result = change(&mut book);
        if book != before {
            let bytes =
                serde_json::to_vec(&book).map_err(|error| StoreError::io(folder.path(), error.into()))?;
            folder.put(FILE, &bytes)?;
        }
        Ok(result)
    }

    /// Records an invitation. Call this before it is handed out.
    pub(crate) fn issue(&mut self, ticket: PeerKey, restrictions: InvitationOptions) {
        if !self.has_issued(&ticket) {
            self.issued.push(Issued { ticket, created: Some(now()), restrictions });
        }
    }

    pub(crate) fn has_issued(&self, ticket: &PeerKey) -> bool {
        self.issued.iter().any(|issued| issued.ticket == *ticket)
    }

    /// Everything that this peer wants revoked: what its user named, and the invitations that have expired.
    pub fn withdrawn(&self) -> BTreeSet<PeerKey> {
        let now = now();
        let expired =
            self.issued.iter().filter(|issued| issued.restrictions.until.is_some_and(|until| until <= now));
        expired.map(|issued| issued.ticket).chain(self.revoked.iter().copied()).collect()
    }

    pub(crate) fn redeemed_by(&self, issuer: &PeerKey, ticket: &PeerKey) -> Option<PeerKey> {
        self.redeemed.get(issuer)?.get(ticket).copied()
    }
}

fn read_json<T: DeserializeOwned>(folder: &SessionFolder, name: &str) -> Result<Option<T>, StoreError> {
    let path = folder.path().join(name);
    let failed = |source| StoreError::io(&path, source);
    match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(error)),
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| failed(error.into())),
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs())
}
