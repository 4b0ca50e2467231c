//! Keeps track of the joiners that are still getting the session's files. They are told of each other, and a complete session
//! waits for them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::session::event::Input;
use driftless_protocol::session::message::DownloadState;
use driftless_protocol::session::message::Message;

use super::Driver;

/// The most joiners that are remembered.
const MOST: usize = 256;
/// A joiner that is silent for this long serves nothing, and is forgotten unless it is connected.
const SILENT: Duration = Duration::from_secs(20);
/// How long a connected joiner may take from the end of its download until its session runs.
const STARTING: Duration = Duration::from_secs(180);
/// A complete session waits at most this long, plus the time of its files at [`SLOWEST`] bytes per second.
const LEAST_WAIT: Duration = Duration::from_secs(600);
const SLOWEST: u64 = 125_000;

#[derive(Default)]
pub(super) struct Downloaders {
    /// Each one's latest report, and when it came.
    all: BTreeMap<PeerKey, (DownloadState, Instant)>,
    /// Whether the session has been told that there are some.
    has_any: bool,
    complete_since: Option<Instant>,
}

impl Downloaders {
    /// Whether this peer is downloading a model together with others.
    pub(super) fn is_sharing(&self, peer: &PeerKey) -> bool {
        self.all.get(peer).is_some_and(|(state, _)| !state.held.is_empty())
    }

    /// The joiners next to `asker` in the order of their keys, on both sides. So each of them is told of the asker too.
    fn around(&self, asker: PeerKey) -> Vec<(PeerKey, DownloadState)> {
        let ring = self.all.range(asker..).skip(1).chain(self.all.range(..asker));
        let sharing = ring.filter(|(_, (state, heard))| !state.held.is_empty() && heard.elapsed() < SILENT);
        let mut others: Vec<_> = sharing.map(|(peer, (state, _))| (*peer, state)).collect();
        let side = DownloadState::MAX_LISTED / 2;
        if others.len() > 2 * side {
            others.drain(side..others.len() - side);
        }
        others.into_iter().map(|(peer, state)| (peer, state.clone())).collect()
    }
}

impl Driver {
    /// Records a joiner's report, and answers with those of others.
    pub(super) fn downloading(&mut self, from: PeerKey, mut state: DownloadState) -> Message {
        // Only the address that it is seen at is passed on, so that it cannot direct the others at a third party.
        let advertised = state.addresses.first().and_then(|text| text.parse::<SocketAddr>().ok());
        let seen =
            self.addresses.seen(&from).zip(advertised).map(|(ip, own)| SocketAddr::new(ip, own.port()));
        state.addresses = seen.iter().map(ToString::to_string).collect();
        let (is_sharing, all) = (!state.held.is_empty(), &mut self.downloaders.all);
        if all.len() >= MOST && !all.contains_key(&from) {
            return Message::Downloaders(Vec::new());
        }
        all.insert(from, (state, Instant::now()));
        let others = if is_sharing { self.downloaders.around(from) } else { Vec::new() };
        self.follow_downloaders();
        Message::Downloaders(others)
    }

    /// Forgets those that have joined or gone, and tells the session whether to wait for any.
    pub(super) fn follow_downloaders(&mut self) {
        let awaits_contributors = !self.contributors_without_result().is_empty();
        let (downloaders, charter) = (&mut self.downloaders, &self.parts.charter);
        if downloaders.all.is_empty() && !downloaders.has_any && !awaits_contributors {
            return;
        }
        let connected = self.parts.control.connected();
        downloaders.all.retain(|peer, (_, heard)| {
            let patience = if connected.contains(peer) { STARTING } else { SILENT };
            heard.elapsed() < patience && !self.addresses.has_greeted(peer)
        });
        if charter.is_complete(&self.session.state().control) {
            let files = charter.texts().iter().cloned().chain(charter.beginnings());
            let bytes = files.fold(0, |sum: u64, file| sum.saturating_add(file.length));
            let waited = downloaders.complete_since.get_or_insert_with(Instant::now).elapsed();
            if waited > LEAST_WAIT + Duration::from_secs(bytes / SLOWEST) {
                downloaders.all.clear();
            }
        }
        let has_any = !downloaders.all.is_empty() || awaits_contributors;
        if std::mem::replace(&mut downloaders.has_any, has_any) != has_any {
            self.feed(Input::HasDownloaders(has_any));
        }
    }

    /// The contributors that are not known to have the last block, if this peer stays for them. A removed one cannot get it.
    fn contributors_without_result(&mut self) -> Vec<PeerKey> {
        let (control, me) = (self.session.state().control.clone(), self.parts.control.key());
        if !self.parts.node.awaits_contributors() || self.parts.charter.owner(&control) != Some(me) {
            return Vec::new();
        }
        let is_removed =
            |key: &PeerKey| control.changes().iter().any(|(_, change)| *change == Change::Ban(*key));
        let all: Vec<PeerKey> = self
            .session
            .credit()
            .totals
            .iter()
            .filter(|(_, total)| total.updates > 0)
            .map(|(key, _)| *key)
            .collect();
        all.into_iter()
            .filter(|key| *key != me && !is_removed(key) && !self.session.has_result(key))
            .collect()
    }

    /// After the last block: the peers that lack it, each with whether it is still downloading.
    pub(super) fn awaited(&mut self) -> BTreeMap<PeerKey, bool> {
        let is_complete = self.parts.charter.is_complete(&self.session.state().control);
        let absent = if is_complete { self.contributors_without_result() } else { Vec::new() };
        let behind =
            self.session.peers_without_result().into_iter().filter(|peer| self.addresses.has_greeted(peer));
        let downloading = self.downloaders.all.keys().filter(|_| is_complete);
        behind.chain(absent).map(|peer| (peer, false)).chain(downloading.map(|peer| (*peer, true))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joiners_are_told_of_each_other_or_not_at_all() {
        let mut state = DownloadState::default();
        state.held.push(0);
        for count in 1..20 {
            let keys: Vec<PeerKey> = (0..count).map(|byte| PeerKey([byte; 32])).collect();
            let all = keys.iter().map(|key| (*key, (state.clone(), Instant::now()))).collect();
            let downloaders = Downloaders { all, ..Downloaders::default() };
            let told =
                |key| -> Vec<PeerKey> { downloaders.around(key).into_iter().map(|(key, _)| key).collect() };
            for key in &keys {
                assert_eq!(told(*key).len(), usize::from(count - 1).min(8));
                assert!(told(*key).iter().all(|other| other != key && told(*other).contains(key)));
            }
        }
    }
}
