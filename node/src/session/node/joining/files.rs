//! Downloads a session's dataset, tokenizer and initial parameters.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::limits;
use driftless_protocol::agreed::manifest::DataFile;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use tokio::time::{Instant, Interval};

use super::JoinProgress;
use crate::bandwidth::Caps;
use crate::blobs::{BlobStore, DataPlane, FetchError, Hooks, Source, SourceError, Welcome};
use crate::control::RequestError;
use crate::session::driver;
use crate::session::node::{Neighbourhood, Node, NodeError, SessionFiles};

/// Interval between progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Peers that the session's files are fetched from at most.
const SOURCES: usize = 8;
/// Above this many bytes, a joiner looks for more sources than its invitation names, ...
const SHARED_FROM: u64 = 16 << 20;
/// ... and waits this long for them at most.
const MEETING: Duration = Duration::from_secs(2);

impl Node {
    /// Files by their roots from the session's peers, or from the user's own copies.
    pub(super) async fn fetch_files(
        &self,
        charter: &Charter,
        peer: PeerKey,
        data: Vec<PathBuf>,
        caps: Caps,
        progress: &mut (dyn FnMut(JoinProgress) + Send),
    ) -> Result<SessionFiles, NodeError> {
        let texts = if data.is_empty() { charter.texts() } else { &[] };
        let wanted: Vec<DataFile> = texts.iter().cloned().chain(charter.beginnings()).collect();
        let folder = self.inner.folder.session(charter.session);
        let store = Arc::new(BlobStore::open(folder.blobs())?);
        if !wanted.is_empty() {
            self.fetch_blobs(charter.session, peer, store.clone(), caps, wanted, progress).await?;
        }
        let fetched = texts.iter().map(|file| store.path(&file.root));
        let data = fetched.chain(data).collect();
        let tokenizer = charter.manifest.tokenizer.as_ref().map(|file| store.path(&file.root));
        Ok(SessionFiles { data, tokenizer, ..SessionFiles::default() })
    }

    async fn fetch_blobs(
        &self,
        session: Hash,
        peer: PeerKey,
        store: Arc<BlobStore>,
        caps: Caps,
        wanted: Vec<DataFile>,
        progress: &mut (dyn FnMut(JoinProgress) + Send),
    ) -> Result<(), NodeError> {
        // A peer behind NAT may have to open the connection itself.
        let connected = self.inner.router.connected();
        let welcome = move |peer| match connected.borrow().contains_key(&peer) {
            true => Welcome::Stranger,
            false => Welcome::No,
        };
        let hooks = Hooks { welcome: Arc::new(welcome), accept: Arc::new(|_, _, _| false) };
        let socket = self.inner.data_ports.any()?;
        let (plane, _events) = DataPlane::start(socket, self.inner.seed, store, caps, hooks)?;
        self.inner.lasting.meter.count_data(None, &plane);
        plane.tunnel_through(&self.inner.control, Some(session));
        let own = self.data_addresses(&plane)();
        let all = wanted.iter().map(|file| file.length).sum();
        if all > SHARED_FROM {
            let _ = tokio::time::timeout(MEETING, self.meet_more_sources(session, peer)).await;
        }
        let mut sources = self.sources(session, peer, &own).await?;
        let mut before = 0;
        let mut last = None;
        let mut tick = tokio::time::interval_at(Instant::now() + REPORT_EVERY, REPORT_EVERY);
        for DataFile { name, root, length } in &wanted {
            if last.replace(name) != Some(name) {
                let of_name = wanted.iter().filter(|other| other.name == *name);
                let length = of_name.map(|file| file.length).sum();
                progress(JoinProgress::Fetching { name: name.clone(), length });
            }
            let mut report =
                |arrived| progress(JoinProgress::Arrived { bytes: before + arrived, length: all });
            loop {
                let fetching = plane.fetch(*root, *length, sources.clone());
                let fetched = with_progress(fetching, &mut tick, || report(plane.arrived(root).unwrap_or(0)));
                let Err(error) = fetched.await else { break };
                // More peers may have connected in the meantime.
                let now = self.sources(session, peer, &own).await?;
                if now.len() <= sources.len() {
                    return Err(not_fetched(name, &error));
                }
                sources = now;
            }
            before += length;
            // A model is many small pages, and each comes from one source.
            sources.rotate_left(1);
        }
        plane.close().await;
        Ok(())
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

    /// The session's connected peers, starting with the one that sent the manifest.
    async fn sources(&self, session: Hash, first: PeerKey, own: &[String]) -> Result<Vec<Source>, NodeError> {
        let others: Vec<PeerKey> = self.inner.router.connected().borrow().keys().copied().collect();
        let others = others.into_iter().filter(|peer| *peer != first);
        let asked = std::iter::once(first).chain(others).take(SOURCES);
        let answers = futures::future::join_all(asked.map(|peer| self.source(session, peer, own))).await;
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
async fn ask_until_delivered<F>(mut request: impl FnMut() -> F) -> Result<Vec<u8>, RequestError>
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

/// Awaits a future, reporting progress at every tick.
async fn with_progress<T>(
    doing: impl Future<Output = T>,
    tick: &mut Interval,
    mut report: impl FnMut(),
) -> T {
    tokio::pin!(doing);
    loop {
        tokio::select! {
            done = &mut doing => return done,
            _ = tick.tick() => report(),
        }
    }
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
