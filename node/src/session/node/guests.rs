//! Restricted invitations to a closed session: for one peer, for one role, or with an expiry time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Grant, Guest, Role};
use driftless_protocol::session::event::Input;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::store::{SessionFolder, StoreError};

/// The file in a session's folder.
const FILE: &str = "invitations";
/// Interval between checks for expired invitations.
const EVERY: Duration = Duration::from_secs(5);

/// The restrictions of an invitation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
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

impl Wish {
    /// The grant to put into the ticket.
    pub fn grant(&self) -> Grant {
        let guest = match self.key {
            Some(key) => Guest::Key(key),
            None if self.once => Guest::One,
            None => Guest::Anybody,
        };
        Grant { guest, role: self.role }
    }
}

/// An invitation that is revoked when it expires.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Ending {
    ticket: PeerKey,
    until: u64,
}

fn endings(folder: &SessionFolder) -> Result<Vec<Ending>, StoreError> {
    let path = folder.path().join(FILE);
    let failed = |source| StoreError::io(&path, source);
    match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed(error)),
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| failed(error.into())),
    }
}

/// Stores an invitation's expiry time, before the invitation is handed out.
pub(super) fn ends(folder: &SessionFolder, ticket: PeerKey, until: u64) -> Result<(), StoreError> {
    let mut endings = endings(folder)?;
    endings.push(Ending { ticket, until });
    folder.put(FILE, &serde_json::to_vec(&endings).unwrap_or_default())
}

/// Revokes invitations as they expire, until it is dropped.
pub(super) async fn revoke_in_time(folder: SessionFolder, commands: mpsc::WeakSender<Input>) {
    let mut tick = tokio::time::interval(EVERY);
    let mut revoked = Vec::new();
    loop {
        tick.tick().await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
        let endings = endings(&folder).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the expiry times of invitations, so none will expire");
            Vec::new()
        });
        for Ending { ticket, .. } in endings.into_iter().filter(|ending| ending.until <= now) {
            let Some(commands) = commands.upgrade().filter(|_| !revoked.contains(&ticket)) else { continue };
            if commands.send(Input::Revoke(ticket)).await.is_ok() {
                revoked.push(ticket);
            }
        }
    }
}
