//! Caches the files of open sessions, so that joining peers need not download them from training peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use driftless_network::bandwidth::{Caps, Rate};
use driftless_network::blobs::{BindError, BlobStore, DataPlane, Hooks, Source, StoreError, Welcome};
use driftless_network::control::{Control, Reach, both, ip_of};
use driftless_protocol::agreed::limits;
use driftless_protocol::agreed::manifest::DataFile;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use tokio::task::JoinHandle;

use crate::arguments::Arguments;
use crate::contacts::Contacts;
use crate::directory::{Directory, Open};

/// Maximum number of peers to download a session's files from.
const SOURCES: usize = 8;

/// An error in starting the mirror.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// The file cache and the data plane that serves it.
pub struct Mirror {
    control: Control,
    plane: DataPlane,
    store: Arc<BlobStore>,
    /// The cache size limit in bytes.
    room: u64,
    /// The files of the sessions that fit into the cache.
    wanted: BTreeMap<Hash, Vec<DataFile>>,
    /// The download in progress; files are fetched one at a time.
    fetching: Option<JoinHandle<()>>,
}

impl Mirror {
    /// Starts serving the folder's files to any peer.
    pub fn open(
        folder: &Path,
        seed: [u8; 32],
        arguments: &Arguments,
        room: u64,
        control: &Control,
    ) -> Result<Mirror, MirrorError> {
        let store = Arc::new(BlobStore::open(folder.join("mirror"))?);
        let caps = Caps { up: arguments.up.unwrap_or(Rate::UNLIMITED), ..Caps::default() };
        let hooks = Hooks { welcome: Arc::new(|_| Welcome::Stranger), accept: Arc::new(|_, _, _| false) };
        let (plane, _) = DataPlane::bind(arguments.data(), seed, store.clone(), caps, hooks)?;
        plane.tunnel_through(control, None);
        let (wanted, fetching) = Default::default();
        Ok(Mirror { control: control.clone(), plane, store, room, wanted, fetching })
    }

    /// Selects the largest sessions that fit into the cache, and starts fetching the next missing file.
    pub fn look(&mut self, directory: &Directory, contacts: &Contacts) {
        let sessions = directory.sessions();
        let mut files: BTreeMap<Hash, u64> = BTreeMap::new();
        self.wanted.clear();
        for (session, open, _) in &sessions {
            let needed = files_of(open);
            let more = needed.iter().filter(|file| !files.contains_key(&file.root));
            let more: BTreeMap<Hash, u64> = more.map(|file| (file.root, file.length)).collect();
            if files.values().chain(more.values()).sum::<u64>() <= self.room {
                files.extend(more);
                self.wanted.insert(*session, needed);
            }
        }
        if self.fetching.as_ref().is_some_and(|fetching| !fetching.is_finished()) {
            return;
        }
        self.make_room(&files);
        let next = sessions.iter().find_map(|(session, _, peers)| {
            let missing = self.wanted.get(session)?.iter().find(|file| !self.store.contains(&file.root))?;
            Some((*session, missing.clone(), peers))
        });
        self.fetching = next.map(|(session, file, peers)| {
            let seen = |peer: &PeerKey| Some((*peer, contacts.seen(peer)?));
            let peers = peers.iter().filter_map(seen).take(SOURCES).collect();
            let (control, plane, own) = (self.control.clone(), self.plane.clone(), self.addresses());
            tokio::spawn(async move {
                let sources = sources(&control, session, peers, own).await;
                match plane.fetch(file.root, file.length, sources).await {
                    Ok(_) => tracing::info!(%session, file = file.name, "mirrored"),
                    Err(error) => {
                        tracing::warn!(%session, file = file.name, %error, "cannot mirror this file yet")
                    }
                }
            })
        });
    }

    /// Evicts files that no session needs, if the wanted files would not fit otherwise.
    fn make_room(&self, wanted: &BTreeMap<Hash, u64>) {
        let here: BTreeMap<Hash, u64> = self.store.list().unwrap_or_default().into_iter().collect();
        let missing = wanted.iter().filter(|(root, _)| !here.contains_key(root));
        let all: u64 = here.iter().chain(missing).map(|(_, length)| length).sum();
        let old = here.keys().filter(|root| !wanted.contains_key(root));
        if all > self.room
            && let Err(error) = self.store.remove_all(old)
        {
            tracing::warn!(%error, "cannot delete old cached files");
        }
    }

    /// Whether all files that a joining peer needs are cached.
    pub fn has_all(&self, session: &Hash) -> bool {
        let files = self.wanted.get(session);
        files.is_some_and(|files| files.iter().all(|file| self.store.contains(&file.root)))
    }

    /// The mirror's public data plane addresses.
    pub fn addresses(&self) -> Vec<String> {
        let Ok(local) = self.plane.local_addr() else { return Vec::new() };
        let listening = self.control.listen_addresses();
        let far = listening.iter().filter(|address| Reach::of(address) == Reach::World).filter_map(ip_of);
        let addresses: BTreeSet<SocketAddr> = far.map(|ip| SocketAddr::new(ip, local.port())).collect();
        addresses.into_iter().take(limits::ADDRESSES).map(|address| address.to_string()).collect()
    }
}

fn files_of(open: &Open) -> Vec<DataFile> {
    open.charter.texts().iter().cloned().chain(open.charter.beginnings()).collect()
}

/// Asks a session's peers for their data plane addresses. The request includes our own, since a peer behind
/// NAT may have to dial us.
async fn sources(
    control: &Control,
    session: Hash,
    peers: Vec<(PeerKey, std::net::IpAddr)>,
    own: Vec<String>,
) -> Vec<Source> {
    let hello = Message::Hello { data: own, known: false }.to_bytes();
    let asked = peers.into_iter().map(async |(peer, seen)| {
        let reply = control.request(session, peer, hello.clone()).await.ok()?;
        let Ok(Message::Hello { data, .. }) = Message::from_reply_bytes(&reply) else { return None };
        let advertised: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        let is_far = |address: &&SocketAddr| both(**address).iter().all(|all| Reach::of(all) == Reach::World);
        let first = advertised.first().map(|first| SocketAddr::new(seen, first.port()));
        let mut addresses: Vec<SocketAddr> =
            first.into_iter().chain(advertised.iter().filter(is_far).copied()).collect();
        addresses.dedup();
        Some(Source { peer, addresses })
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
