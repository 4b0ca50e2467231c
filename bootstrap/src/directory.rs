//! The directory of open sessions, built from the sessions that connected peers subscribe to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driftless_network::control::Control;
use driftless_network::directory::{Listed, to_bytes};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, SignedManifest};
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;

use crate::contacts::Contacts;

/// Maximum number of sessions tracked.
const SESSIONS: usize = 512;
/// Addresses published per session; the same limit as in an invitation.
const ADDRESSES: usize = 8;

/// The sessions that connected peers take part in.
#[derive(Debug, Default)]
pub struct Directory {
    /// The connected peers of each session.
    present: BTreeMap<Hash, Vec<PeerKey>>,
    known: Arc<Mutex<BTreeMap<Hash, Entry>>>,
}

#[derive(Debug, Clone)]
enum Entry {
    /// The manifest has been requested.
    Asked,
    /// The session needs an invitation, so it is not listed.
    Closed,
    Open(Arc<Open>),
}

/// A session that any peer may join.
#[derive(Debug)]
pub struct Open {
    /// The signed manifest's bytes.
    pub manifest: Vec<u8>,
    /// The parsed manifest.
    pub charter: Charter,
}

impl Directory {
    /// Updates the peers of each session, and requests the manifests of new sessions.
    pub fn look(&mut self, control: &Control, present: BTreeMap<Hash, Vec<PeerKey>>) {
        let mut known = self.known();
        known.retain(|session, _| present.contains_key(session));
        let mut news: Vec<(&Hash, &Vec<PeerKey>)> =
            present.iter().filter(|(session, _)| !known.contains_key(session)).collect();
        news.sort_by_key(|(_, peers)| std::cmp::Reverse(peers.len()));
        news.truncate(SESSIONS.saturating_sub(known.len()));
        for (session, peer) in
            news.into_iter().filter_map(|(session, peers)| Some((*session, *peers.first()?)))
        {
            known.insert(session, Entry::Asked);
            tokio::spawn(ask(control.clone(), self.known.clone(), session, peer));
        }
        drop(known);
        self.present = present;
    }

    /// The open sessions with their peers, largest first.
    pub fn sessions(&self) -> Vec<(Hash, Arc<Open>, &[PeerKey])> {
        let known = self.known();
        let open = known.iter().filter_map(|(session, entry)| match entry {
            Entry::Open(open) => Some((*session, open.clone(), self.present.get(session)?.as_slice())),
            Entry::Asked | Entry::Closed => None,
        });
        let mut sessions: Vec<_> = open.collect();
        sessions.sort_by_key(|(.., peers)| std::cmp::Reverse(peers.len()));
        sessions
    }

    /// Looks up an open session.
    pub fn open(&self, session: &Hash) -> Option<Arc<Open>> {
        match self.known().get(session) {
            Some(Entry::Open(open)) => Some(open.clone()),
            _ => None,
        }
    }

    /// The encoded reply to a directory request.
    pub fn answer(&self, contacts: &Contacts) -> Vec<u8> {
        let listed = self.sessions().into_iter().map(|(_, open, peers)| {
            let addresses = peers.iter().flat_map(|peer| contacts.addresses(peer)).take(ADDRESSES);
            Listed {
                manifest: open.manifest.clone(),
                peers: peers.len() as u32,
                addresses: addresses.map(|address: Multiaddr| address.to_string()).collect(),
            }
        });
        to_bytes(&listed.collect::<Vec<_>>())
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<Hash, Entry>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Requests a session's manifest from a peer. After a failure, the next refresh tries again.
async fn ask(control: Control, known: Arc<Mutex<BTreeMap<Hash, Entry>>>, session: Hash, peer: PeerKey) {
    let reply = control.request(session, peer, Message::GetManifest.to_bytes()).await;
    let entry = reply.ok().and_then(|reply| read(session, &reply));
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    match entry {
        Some(entry) => known.insert(session, entry),
        None => known.remove(&session),
    };
}

fn read(session: Hash, reply: &[u8]) -> Option<Entry> {
    let Ok(Message::Manifest(manifest)) = Message::from_reply_bytes(reply) else { return None };
    // Any peer can have a session listed, so its manifest must be small.
    if manifest.len() > Manifest::MAX_BYTES {
        return None;
    }
    let signed = SignedManifest::open(&manifest, session).ok()?;
    let charter = Charter::new(signed.manifest().clone()).ok()?;
    Some(match charter.token_issuer() {
        None => Entry::Open(Arc::new(Open { manifest, charter })),
        Some(_) => Entry::Closed,
    })
}
