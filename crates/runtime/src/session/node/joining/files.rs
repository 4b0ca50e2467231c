//! Downloads a session's dataset, tokenizer and initial parameters.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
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
use super::copies::model_files;
use super::reports::Reports;
use super::swarm::Swarm;
use crate::session::driver;
use crate::session::node::{Neighbourhood, Node, NodeError};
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

    /// Fetches the missing files before `end`, until one of them fails. Returns its index with the error.
    async fn fetch(
        &mut self,
        plane: &DataPlane,
        end: usize,
        mut sources: Vec<Source>,
        progress: &mut (dyn FnMut(JoinProgress) + Send),
    ) -> Result<(), (usize, FetchError)> {
        let mut tick = tokio::time::interval_at(Instant::now() + REPORT_EVERY, REPORT_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut waiting: BTreeSet<usize> = self.missing.range(..end).copied().collect();
        let mut running = FuturesUnordered::new();
        while self.missing.first().is_some_and(|first| *first < end) {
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
                    None => break,
                },
                _ = tick.tick() => self.report(plane, progress),
            }
        }
        Ok(())
    }
}

/// A download in progress.
pub(super) struct Downloader<'a> {
    node: &'a Node,
    download: Download<'a>,
    charter: &'a Charter,
    pub plane: DataPlane,
    /// The peers that have the manifest. They may open a data connection, as one behind NAT has to.
    holders: watch::Sender<BTreeSet<PeerKey>>,
    reports: Reports,
    files: Files,
    /// The model's files are the last of them, from this index on.
    model_from: usize,
}

impl<'a> Downloader<'a> {
    /// Prepares the download of a session's files, without its dataset if the user `has_texts`. `None` if there are no files.
    pub(super) fn start(
        node: &'a Node,
        charter: &'a Charter,
        download: Download<'a>,
        has_texts: bool,
    ) -> Result<Option<Downloader<'a>>, NodeError> {
        let (session, model) = (charter.session, model_files(charter));
        let store = Arc::new(BlobStore::open(node.inner.folder.session(session).blobs())?);
        let of_model: BTreeSet<Hash> = model.iter().map(|file| file.root).collect();
        let mut all: Vec<DataFile> = charter.texts().iter().filter(|_| !has_texts).cloned().collect();
        all.extend(charter.beginnings().into_iter().filter(|file| !of_model.contains(&file.root)));
        let model_from = all.len();
        all.extend(model);
        if all.is_empty() {
            return Ok(None);
        }
        let ((holders, known), others) =
            (watch::channel(BTreeSet::new()), Arc::new(watch::Sender::new(None)));
        let reports = Reports::start(node.inner.control.clone(), session, download.peer, others.clone());
        let welcome = move |peer: PeerKey| {
            let is_joiner = others.borrow().iter().flatten().any(|(joiner, _)| *joiner == peer);
            if is_joiner || known.borrow().contains(&peer) { Welcome::Stranger } else { Welcome::No }
        };
        let hooks = Hooks { welcome: Arc::new(welcome), accept: Arc::new(|_, _, _| false) };
        let socket = node.inner.data_ports.any()?;
        let (plane, _events) = DataPlane::start(socket, node.inner.seed, store, download.caps, hooks)?;
        node.inner.lasting.meter.count_data(None, &plane);
        plane.tunnel_through(&node.inner.control, Some(session));
        let files = Files { missing: (0..all.len()).collect(), all, arrived: 0, name: None };
        Ok(Some(Downloader { node, download, charter, plane, holders, reports, files, model_from }))
    }

    /// Fetches everything but the model.
    pub(super) async fn fetch_others(&mut self) -> Result<(), NodeError> {
        self.fetch_before(self.model_from).await
    }

    /// Whether the store lacks any of the model's files.
    pub(super) fn lacks_model(&mut self) -> bool {
        let (files, store) = (&mut self.files, self.plane.store());
        files.missing.retain(|index| !store.contains(&files.all[*index].root));
        !files.missing.is_empty()
    }

    /// Fetches what is missing of the model, and ends the download.
    pub(super) async fn finish(mut self) -> Result<(), NodeError> {
        self.lacks_model();
        self.fetch_before(self.files.all.len()).await?;
        self.plane.close().await;
        Ok(())
    }

    /// Fetches the files before an index, through any number of outages.
    async fn fetch_before(&mut self, end: usize) -> Result<(), NodeError> {
        let (node, invitation, session) = (self.node, self.download.invitation, self.charter.session);
        let wanted = || self.files.missing.range(..end).map(|index| self.files.all[*index].length);
        if wanted().next().is_none() {
            return Ok(());
        }
        let is_large = wanted().sum::<u64>() > SHARED_FROM;
        if is_large {
            let _ = tokio::time::timeout(MEETING, node.meet_more_sources(session, self.download.peer)).await;
        }
        let mut fruitless = 0;
        loop {
            let (before, next_attempt) =
                ((self.files.arrived, self.files.missing.len()), Instant::now() + PAUSE);
            let peers = node.manifest_holders(invitation, self.download.peer).await;
            self.holders.send_replace(peers.iter().copied().collect());
            let creator = self.charter.initial_seats().into_iter().find(|seat| peers.contains(seat));
            self.reports.own.send_modify(|(tracker, _)| *tracker = creator.unwrap_or(self.download.peer));
            let failure = match node.sources(session, &peers, &node.data_addresses(&self.plane)()).await {
                Ok(sources) => {
                    if is_large && end > self.model_from {
                        self.share(&sources).await?;
                    }
                    match self.files.fetch(&self.plane, end, sources, self.download.progress).await {
                        Ok(()) => return Ok(()),
                        Err((index, error @ FetchError::NoSource { .. })) => {
                            not_fetched(&self.files.all[index].name, &error)
                        }
                        Err((index, error)) => return Err(not_fetched(&self.files.all[index].name, &error)),
                    }
                }
                Err(error) => error,
            };
            let has_waited;
            (self.download.peer, has_waited) =
                node.await_peers(invitation, self.download.peer, self.download.outage).await?;
            let has_advanced = before != (self.files.arrived, self.files.missing.len());
            fruitless = if has_waited || has_advanced { 0 } else { fruitless + 1 };
            if fruitless == FRUITLESS {
                return Err(failure);
            }
            tokio::time::sleep_until(next_attempt).await;
        }
    }

    /// Gets as much of the model as it can together with the other joiners, if the session's peer names them.
    async fn share(&mut self, sources: &[Source]) -> Result<(), NodeError> {
        let tracker = self.reports.own.borrow().0;
        let (creator, members): (Vec<_>, Vec<_>) =
            sources.iter().cloned().partition(|source| source.peer == tracker);
        let mut answers = self.reports.others.clone();
        let has_answer = tokio::time::timeout(MEETING, answers.wait_for(Option::is_some)).await.is_ok();
        let Some(creator) = creator.into_iter().next().filter(|_| has_answer) else { return Ok(()) };
        let (addresses, found) = (self.node.data_addresses(&self.plane)(), watch::Sender::new(members));
        let (model, name) =
            (self.files.all[self.model_from..].to_vec(), self.files.all[self.model_from].name.clone());
        let (plane, reports, members) = (&self.plane, &self.reports, found.subscribe());
        let swarm = Swarm { plane, creator, members, reports, addresses: addresses.clone() };
        let (files, progress) = (&mut self.files, &mut *self.download.progress);
        let length: u64 = files.all.iter().map(|file| file.length).sum();
        let (before, mut next) = (length - model.iter().map(|file| file.length).sum::<u64>(), Instant::now());
        files.announce(progress);
        let report = |bytes: u64| {
            files.arrived = files.arrived.max(before + bytes);
            if Instant::now() >= next {
                next = Instant::now() + REPORT_EVERY;
                progress(JoinProgress::Arrived { bytes: files.arrived, length });
            }
        };
        let finding =
            self.node.find_members(self.download.invitation, tracker, &addresses, &self.holders, &found);
        let shared = tokio::select! {
            shared = swarm.run(&model, report) => shared,
            never = finding => match never {},
        };
        self.lacks_model();
        shared.map_err(|error| not_fetched(&name, &error.into()))
    }
}

impl Node {
    /// Keeps adding the peers that have finished their own download to those that were `found`.
    async fn find_members(
        &self,
        invitation: &Invitation,
        tracker: PeerKey,
        own: &[String],
        holders: &watch::Sender<BTreeSet<PeerKey>>,
        found: &watch::Sender<Vec<Source>>,
    ) -> Infallible {
        loop {
            tokio::time::sleep(PAUSE).await;
            let _ = tokio::time::timeout(MEETING, self.meet_more_sources(invitation.session, tracker)).await;
            for peer in self.connected().into_iter().filter(|peer| *peer != tracker) {
                let is_wanted =
                    found.borrow().len() < SOURCES && found.borrow().iter().all(|known| known.peer != peer);
                if is_wanted && matches!(self.ask_manifest(invitation, peer).await, Ok(Some(_))) {
                    holders.send_modify(|holders| _ = holders.insert(peer));
                    let source = self.source(invitation.session, peer, own).await;
                    found.send_modify(|found| found.extend(source));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Dials the invitation's peers for as long as it takes. Returns one that has the session, and whether there was an outage.
    /// Losing the connection with the `last` such peer is one, even if a relay stays connected.
    pub(in crate::session::node) async fn await_peers(
        &self,
        invitation: &Invitation,
        last: PeerKey,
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
        let was_connected = self.connected().contains(&last);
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
