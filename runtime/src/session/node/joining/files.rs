//! Downloads a session's dataset, tokenizer and initial parameters.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::limits;
use driftless_protocol::agreed::manifest::DataFile;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::JoinProgress;
use crate::session::driver;
use crate::session::node::{Neighbourhood, Node, NodeError, SessionFiles};
use driftless_network::bandwidth::Caps;
use driftless_network::blobs::{BlobStore, DataPlane, FetchError, Hooks, Source, SourceError, Welcome};
use driftless_network::control::RequestError;

/// Interval between progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Peers that the session's files are fetched from at most.
const SOURCES: usize = 8;
/// Above this many bytes, a joiner looks for more sources than its invitation names, ...
const SHARED_FROM: u64 = 16 << 20;
/// ... and waits this long for them at most.
const MEETING: Duration = Duration::from_secs(2);
/// Files or pages that are fetched at a time: as many as a peer serves to one address before it has joined.
const AT_ONCE: usize = limits::SERVED_DOWNLOADS / 8;
/// A download fails after this many attempts in a row that bring nothing although the session's peers answer.
const FRUITLESS: u32 = 2;
/// The least time between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Where a joiner gets a session's files, and whom it tells.
pub(super) struct Download<'a> {
    pub invitation: &'a Invitation,
    /// The peer that sent the manifest.
    pub peer: PeerKey,
    pub caps: Caps,
    pub progress: &'a mut (dyn FnMut(JoinProgress) + Send),
    pub outage: &'a (dyn Fn(bool) + Sync),
}

/// The files of a download, and how far it has come.
struct Files {
    all: Vec<DataFile>,
    /// Those that are not complete, by index.
    missing: BTreeSet<usize>,
    /// The most bytes that were reported.
    arrived: u64,
    /// The last name that was reported. All pages of a model have the same.
    name: Option<String>,
}

impl Files {
    fn report(&mut self, plane: &DataPlane, progress: &mut dyn FnMut(JoinProgress)) {
        let missing = || self.missing.iter().map(|index| &self.all[*index]);
        let length = self.all.iter().map(|file| file.length).sum();
        let begun: u64 = missing().take(2 * AT_ONCE).filter_map(|file| plane.arrived(&file.root)).sum();
        self.arrived = self.arrived.max(length - missing().map(|file| file.length).sum::<u64>() + begun);
        self.announce(progress);
        progress(JoinProgress::Arrived { bytes: self.arrived, length });
    }

    /// Reports the name of the first missing file, once.
    fn announce(&mut self, progress: &mut dyn FnMut(JoinProgress)) {
        let Some(DataFile { name, .. }) = self.missing.first().map(|index| &self.all[*index]) else { return };
        if self.name.replace(name.clone()).as_ref() != Some(name) {
            let length = self.all.iter().filter(|other| other.name == *name).map(|file| file.length).sum();
            progress(JoinProgress::Fetching { name: name.clone(), length });
        }
    }

    /// Fetches the missing files, until one of them fails. Returns its index with the error.
    async fn fetch(
        &mut self,
        plane: &DataPlane,
        mut sources: Vec<Source>,
        progress: &mut (dyn FnMut(JoinProgress) + Send),
    ) -> Result<(), (usize, FetchError)> {
        let mut tick = tokio::time::interval_at(Instant::now() + REPORT_EVERY, REPORT_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut waiting, mut running) = (self.missing.clone(), FuturesUnordered::new());
        loop {
            self.announce(progress);
            while running.len() < AT_ONCE
                && let Some(index) = waiting.pop_first()
            {
                let DataFile { root, length, .. } = self.all[index];
                let fetching = plane.fetch(root, length, sources.clone());
                running.push(async move { (index, fetching.await) });
                // A model is many small pages, and each comes from one source.
                sources.rotate_left(1);
            }
            tokio::select! {
                fetched = running.next() => match fetched {
                    Some((index, Ok(_))) => drop(self.missing.remove(&index)),
                    Some((index, Err(error))) => return Err((index, error)),
                    None => return Ok(()),
                },
                _ = tick.tick() => self.report(plane, progress),
            }
        }
    }
}

impl Node {
    /// Files by their roots from the session's peers, or from the user's own copies.
    pub(super) async fn fetch_files(
        &self,
        charter: &Charter,
        download: Download<'_>,
        data: Vec<PathBuf>,
    ) -> Result<SessionFiles, NodeError> {
        let texts = if data.is_empty() { charter.texts() } else { &[] };
        let wanted: Vec<DataFile> = texts.iter().cloned().chain(charter.beginnings()).collect();
        let folder = self.inner.folder.session(charter.session);
        let store = Arc::new(BlobStore::open(folder.blobs())?);
        if !wanted.is_empty() {
            self.fetch_blobs(download, store.clone(), wanted).await?;
        }
        let fetched = texts.iter().map(|file| store.path(&file.root));
        let data = fetched.chain(data).collect();
        let tokenizer = charter.manifest.tokenizer.as_ref().map(|file| store.path(&file.root));
        Ok(SessionFiles { data, tokenizer, ..SessionFiles::default() })
    }

    async fn fetch_blobs(
        &self,
        download: Download<'_>,
        store: Arc<BlobStore>,
        wanted: Vec<DataFile>,
    ) -> Result<(), NodeError> {
        let Download { invitation, mut peer, caps, progress, outage } = download;
        let session = invitation.session;
        // A peer behind NAT may have to open the connection itself.
        let (holders, known) = watch::channel(BTreeSet::new());
        let welcome = move |peer: PeerKey| match known.borrow().contains(&peer) {
            true => Welcome::Stranger,
            false => Welcome::No,
        };
        let hooks = Hooks { welcome: Arc::new(welcome), accept: Arc::new(|_, _, _| false) };
        let socket = self.inner.data_ports.any()?;
        let (plane, _events) = DataPlane::start(socket, self.inner.seed, store, caps, hooks)?;
        self.inner.lasting.meter.count_data(None, &plane);
        plane.tunnel_through(&self.inner.control, Some(session));
        if wanted.iter().map(|file| file.length).sum::<u64>() > SHARED_FROM {
            let _ = tokio::time::timeout(MEETING, self.meet_more_sources(session, peer)).await;
        }
        let mut files = Files { missing: (0..wanted.len()).collect(), all: wanted, arrived: 0, name: None };
        let mut fruitless = 0;
        loop {
            let (before, next_attempt) = ((files.arrived, files.missing.len()), Instant::now() + PAUSE);
            let peers = self.manifest_holders(invitation, peer).await;
            holders.send_replace(peers.iter().copied().collect());
            let failure = match self.sources(session, &peers, &self.data_addresses(&plane)()).await {
                Ok(sources) => match files.fetch(&plane, sources, progress).await {
                    Ok(()) => break,
                    Err((index, error @ FetchError::NoSource { .. })) => {
                        not_fetched(&files.all[index].name, &error)
                    }
                    Err((index, error)) => return Err(not_fetched(&files.all[index].name, &error)),
                },
                Err(error) => error,
            };
            let has_waited;
            (peer, has_waited) = self.await_peers(invitation, outage).await?;
            let has_advanced = before != (files.arrived, files.missing.len());
            fruitless = if has_waited || has_advanced { 0 } else { fruitless + 1 };
            if fruitless == FRUITLESS {
                return Err(failure);
            }
            tokio::time::sleep_until(next_attempt).await;
        }
        plane.close().await;
        Ok(())
    }

    /// Dials the invitation's peers for as long as it takes. Returns one that has the session, and whether there was an outage.
    async fn await_peers(
        &self,
        invitation: &Invitation,
        outage: &(dyn Fn(bool) + Sync),
    ) -> Result<(PeerKey, bool), NodeError> {
        let answer = async {
            loop {
                match self.fetch_manifest(invitation).await {
                    Err(NodeError::Unreachable(_)) => {}
                    answer => return answer.map(|(_, peer)| peer),
                }
            }
        };
        tokio::pin!(answer);
        let was_connected = !self.connected().is_empty();
        if was_connected && let Ok(peer) = tokio::time::timeout(super::ASK_AGAIN, &mut answer).await {
            return Ok((peer?, false));
        }
        outage(true);
        let peer = answer.await?;
        outage(false);
        Ok((peer, true))
    }

    /// Connects to some of the peers that `first` introduces. It lists the voters first, and they are taken last.
    async fn meet_more_sources(&self, session: Hash, first: PeerKey) {
        let control = &self.inner.control;
        let reply = control.request(session, first, Message::GetPeers.to_bytes()).await;
        let Some(Message::Peers(peers)) = reply.ok().and_then(|bytes| Message::from_reply_bytes(&bytes).ok())
        else {
            return;
        };
        let peers = &peers[peers.len().saturating_sub(SOURCES - 1)..];
        let near = Neighbourhood::new(control, self.inner.router.seen(&first));
        for introduction in peers {
            let addresses =
                near.of(introduction.addresses.iter().filter_map(|text| text.parse().ok()).collect());
            addresses.into_iter().for_each(|address| control.dial(address, Some(introduction.peer)));
        }
        let mut connected = self.inner.router.connected();
        let _ =
            connected.wait_for(|connected| peers.iter().all(|one| connected.contains_key(&one.peer))).await;
    }

    /// The connected peers that can send the manifest, starting with the one that did. No other may learn the files' hashes, or
    /// fetch from this peer.
    async fn manifest_holders(&self, invitation: &Invitation, first: PeerKey) -> Vec<PeerKey> {
        let others = self.connected().into_iter().filter(|peer| *peer != first).take(SOURCES - 1);
        let asked =
            others.map(|peer| async move { self.ask_manifest(invitation, peer).await.ok()?.map(|_| peer) });
        std::iter::once(first).chain(futures::future::join_all(asked).await.into_iter().flatten()).collect()
    }

    /// Where to fetch from these peers. It fails if none answers.
    async fn sources(
        &self,
        session: Hash,
        peers: &[PeerKey],
        own: &[String],
    ) -> Result<Vec<Source>, NodeError> {
        let answers =
            futures::future::join_all(peers.iter().map(|peer| self.source(session, *peer, own))).await;
        let (sources, errors): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
        match (sources.is_empty(), errors.into_iter().find_map(Result::err)) {
            (true, Some(reason)) => Err(NodeError::Fetch { what: "the data".into(), reason }),
            _ => Ok(sources.into_iter().flatten().collect()),
        }
    }

    /// Exchanges data plane addresses with a peer through a hello.
    async fn source(&self, session: Hash, peer: PeerKey, own: &[String]) -> Result<Source, String> {
        let question = Message::Hello { data: own.to_vec(), known: false }.to_bytes();
        let reply = ask_until_delivered(|| self.inner.control.request(session, peer, question.clone())).await;
        let reply = reply.map_err(|error| error.to_string())?;
        let Ok(Message::Hello { data, .. }) = Message::from_reply_bytes(&reply) else {
            return Err("the peer did not send its data plane address".into());
        };
        let advertised: Vec<SocketAddr> = data.iter().filter_map(|text| text.parse().ok()).collect();
        let seen = self.inner.router.seen(&peer);
        Ok(driver::source(peer, seen, &advertised, &Neighbourhood::new(&self.inner.control, seen)))
    }
}

/// Repeats a request whose connection closed. A joiner dials every address of its invitation, and all connections but
/// one are closed soon after, possibly with a request on them.
pub(super) async fn ask_until_delivered<F>(mut request: impl FnMut() -> F) -> Result<Vec<u8>, RequestError>
where
    F: Future<Output = Result<Vec<u8>, RequestError>>,
{
    for _ in 0..limits::ADDRESSES {
        match request().await {
            Err(RequestError::ConnectionClosed) => {}
            reply => return reply,
        }
    }
    Err(RequestError::ConnectionClosed)
}

fn not_fetched(name: &str, error: &FetchError) -> NodeError {
    let unreachable = |(_, reason): &(_, SourceError)| matches!(reason, SourceError::Unreachable(_));
    match error {
        FetchError::NoSource { failures, .. } if failures.iter().all(unreachable) => {
            NodeError::OutOfReach { what: name.to_owned() }
        }
        other => NodeError::Fetch { what: name.to_owned(), reason: other.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_request_that_lost_its_connection_is_repeated_and_not_for_ever() {
        let ask = |replies: Vec<Result<Vec<u8>, RequestError>>| {
            let mut replies = replies.into_iter();
            ask_until_delivered(move || std::future::ready(replies.next().unwrap()))
        };
        let closed = || Err(RequestError::ConnectionClosed);
        assert_eq!(ask(vec![closed(), closed(), Ok(vec![7])]).await.unwrap(), [7]);
        let gone = ask(vec![closed(), Err(RequestError::NotConnected)]).await;
        assert!(matches!(gone, Err(RequestError::NotConnected)));
        let endless = ask((0..limits::ADDRESSES).map(|_| closed()).collect()).await;
        assert!(matches!(endless, Err(RequestError::ConnectionClosed)));
    }
}
