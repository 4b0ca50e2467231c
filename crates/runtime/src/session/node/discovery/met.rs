//! Stores the addresses of known members in the file `peers` in the session's folder.
//!
//! A restarted node dials them, since the peers in its invitation may be gone and the session's creator has
//! no invitation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};

use crate::session::driver::Members;
use crate::session::node::router::Router;
use crate::store::SessionFolder;
use driftless_network::control::Control;

/// Maximum number of peers stored, and of addresses per peer.
const PEERS: usize = 64;
const ADDRESSES: usize = 8;
/// How often the list is renewed.
const EVERY: Duration = Duration::from_secs(5);
const FILE: &str = "peers";

type Met = BTreeMap<PeerKey, Vec<Multiaddr>>;

/// One peer, as it is written.
#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    key: PeerKey,
    addresses: Vec<Multiaddr>,
}

/// Reads the known peers. A damaged file is ignored, since it is soon rewritten.
pub fn read(folder: &SessionFolder) -> Met {
    let Ok(bytes) = std::fs::read(folder.path().join(FILE)) else { return Met::new() };
    let entries: Vec<Entry> = serde_json::from_slice(&bytes).unwrap_or_default();
    entries.into_iter().take(PEERS).map(|entry| (entry.key, entry.addresses)).collect()
}

/// Keeps the list of a running session.
pub(crate) struct Keeper {
    pub folder: SessionFolder,
    pub router: Router,
    pub control: Control,
    /// The session's members.
    pub members: Arc<Members>,
}

impl Keeper {
    /// Renews the list until it is dropped.
    pub(crate) async fn run(&self) {
        let mut met = read(&self.folder);
        let mut tick = tokio::time::interval(EVERY);
        loop {
            tick.tick().await;
            self.renew(&mut met).await;
        }
    }

    /// Renews it for the last time.
    pub(crate) async fn finish(&self) {
        self.renew(&mut read(&self.folder)).await;
    }

    async fn renew(&self, met: &mut Met) {
        let mut now = met.clone();
        for (peer, mut addresses) in self.router.addresses_from_here(&self.control) {
            if addresses.is_empty() || !self.members.knows(&peer) {
                continue;
            }
            if now.len() >= PEERS && !now.contains_key(&peer) {
                now.retain(|key, _| self.members.knows(key));
            }
            if now.len() < PEERS || now.contains_key(&peer) {
                addresses.truncate(ADDRESSES);
                now.insert(peer, addresses);
            }
        }
        if now == *met {
            return;
        }
        let entries: Vec<Entry> =
            now.iter().map(|(key, addresses)| Entry { key: *key, addresses: addresses.clone() }).collect();
        let (folder, bytes) = (self.folder.clone(), serde_json::to_vec(&entries).unwrap_or_default());
        let written = tokio::task::spawn_blocking(move || folder.put(FILE, &bytes)).await;
        match written {
            Ok(Err(error)) => tracing::warn!(%error, "cannot save the addresses of known peers"),
            _ => *met = now,
        }
    }
}
