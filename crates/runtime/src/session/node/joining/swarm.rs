//! Downloads a large model together with the other joiners, which serve each other what they have.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use driftless_network::blobs::{DataPlane, FetchError, PartialDownload, Source, SourceError, StoreError};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::manifest::DataFile;
use driftless_protocol::session::message::DownloadState;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use super::pieces::{Offer, Pieces};
use super::reports::Reports;

/// The pieces that one source is asked for at a time.
const DEPTH: usize = 2;
/// The time over which the other sources' speed is compared with the creator's.
const WINDOW: Duration = Duration::from_secs(10);
/// A source that has failed is left alone for this long. The time doubles with each failure in a row.
const REST: Duration = Duration::from_secs(1);
const LONGEST_REST: Duration = Duration::from_secs(600);

/// The sources of a download.
pub(super) struct Swarm<'a> {
    pub plane: &'a DataPlane,
    /// The peer that is spared, which is usually the session's creator.
    pub creator: Source,
    /// The other peers that have the whole model.
    pub members: watch::Receiver<Vec<Source>>,
    pub reports: &'a Reports,
    /// This peer's data plane addresses.
    pub addresses: Vec<String>,
}

/// How fast the pieces arrive.
struct Speeds {
    begun: Instant,
    /// The time of the creator's latest piece, divided by the pieces that it had to send at once.
    creator: Option<Duration>,
    /// When the others' pieces arrived, within [`WINDOW`].
    others: VecDeque<Instant>,
}

impl Speeds {
    /// Whether the others together send less than half of what the creator would.
    fn needs_creator(&mut self) -> bool {
        let Some(piece) = self.creator else { return true };
        let window = WINDOW.max(8 * piece);
        self.others.retain(|at| at.elapsed() < window);
        self.begun.elapsed() > window && 2 * piece * (self.others.len() as u32) < window
    }

    /// How long another source may take for a piece.
    fn patience(&self) -> Duration {
        WINDOW.max(16 * self.creator.unwrap_or(WINDOW))
    }
}

impl Swarm<'_> {
    /// Runs until the `files` are complete, or the creator fails. `report` gets the bytes that are here.
    pub(super) async fn run(self, files: &[DataFile], mut report: impl FnMut(u64)) -> Result<(), StoreError> {
        let (download, mut pieces) =
            (PartialDownload::new(self.plane.clone()), Pieces::of(files, self.plane.key()));
        let mut arrived = resume(&download, &mut pieces).await?;
        let (mut joiners, mut members) = (self.reports.others.clone(), self.members.clone());
        let mut speeds = Speeds { begun: Instant::now(), creator: None, others: VecDeque::new() };
        let (mut running, mut transfers) = (BTreeMap::<usize, PeerKey>::new(), FuturesUnordered::new());
        // The sources that have failed, each with its latest rest and the end of that.
        let mut resting = BTreeMap::<PeerKey, (Duration, Instant)>::new();
        let (mut dialled, creator) = (BTreeMap::<PeerKey, Instant>::new(), self.creator.peer);
        while !pieces.is_complete() {
            let is_ready = |peer: &PeerKey| resting.get(peer).is_none_or(|(_, end)| *end <= Instant::now());
            let listed = joiners.borrow_and_update().clone().unwrap_or_default();
            let mut offers: Vec<(Source, Offer<'_>)> =
                listed.iter().map(|(peer, state)| (source(*peer, state), Offer::Held(state))).collect();
            self.open_for(offers.iter().map(|(source, _)| source), &mut dialled);
            offers.extend(members.borrow_and_update().iter().map(|member| (member.clone(), Offer::All)));
            offers.retain(|(source, _)| is_ready(&source.peer));
            let states: Vec<_> = listed.iter().filter(|(peer, _)| is_ready(peer)).cloned().collect();
            let has_member = offers.iter().any(|(_, offer)| matches!(offer, Offer::All));
            // Its first pieces tell the creator's speed.
            match (speeds.needs_creator(), has_member) {
                _ if !is_ready(&creator) => {}
                (false, true) => {}
                (false, false) => offers.push((self.creator.clone(), Offer::AllBut(&states))),
                (true, _) => offers
                    .extend([Offer::AllBut(&states), Offer::All].map(|offer| (self.creator.clone(), offer))),
            }
            for (source, offer) in offers {
                while running.values().filter(|peer| **peer == source.peer).count() < DEPTH
                    && let Some(index) = pieces.choose(offer, |index| running.contains_key(&index))
                {
                    running.insert(index, source.peer);
                    let patience = if source.peer == creator { LONGEST_REST } else { speeds.patience() };
                    let (parts, source, download) = (pieces.parts(index).to_vec(), source.clone(), &download);
                    transfers.push(async move {
                        let begun = Instant::now();
                        let fetching = async {
                            for part in &parts {
                                download.fetch(part, &source).await?;
                            }
                            Ok(())
                        };
                        (
                            index,
                            source.peer,
                            tokio::time::timeout(patience, fetching).await.ok(),
                            begun.elapsed(),
                        )
                    });
                }
            }
            self.reports.own.send_modify(|(_, own)| {
                let claimed =
                    running.iter().filter(|(_, peer)| **peer == creator).map(|(index, _)| *index as u32);
                (own.addresses, own.held, own.claimed) =
                    (self.addresses.clone(), pieces.held.clone(), claimed.collect());
            });
            report(arrived);
            let (index, peer, outcome, time) = tokio::select! {
                Some(transfer) = transfers.next() => transfer,
                Ok(()) = joiners.changed() => continue,
                Ok(()) = members.changed() => continue,
                () = tokio::time::sleep(REST) => continue,
            };
            running.remove(&index);
            let failure = match outcome {
                Some(Ok(())) => {
                    pieces.mark(index);
                    arrived += pieces.bytes(index);
                    resting.remove(&peer);
                    match peer == creator {
                        true => speeds.creator = Some(time / DEPTH as u32),
                        false => speeds.others.push_back(Instant::now()),
                    }
                    continue;
                }
                Some(Err(FetchError::Store(error))) => return Err(error),
                Some(Err(FetchError::NoSource { mut failures, .. })) => {
                    failures.pop().map(|(_, error)| error)
                }
                _ => None,
            };
            tracing::debug!(%peer, ?failure, "a piece of the model did not arrive");
            let rest = match failure {
                Some(SourceError::Busy) => REST,
                _ if peer == creator => break,
                Some(SourceError::WrongByte { .. }) => LONGEST_REST,
                _ => resting.get(&peer).map_or(REST, |(rest, _)| (2 * *rest).min(LONGEST_REST)),
            };
            resting.insert(peer, (rest, Instant::now() + rest));
        }
        Ok(())
    }

    /// Dials the other joiners now and then. A NAT admits packets only from addresses that it has sent to.
    fn open_for<'s>(
        &self,
        joiners: impl Iterator<Item = &'s Source>,
        dialled: &mut BTreeMap<PeerKey, Instant>,
    ) {
        dialled.retain(|_, at| at.elapsed() < WINDOW);
        for source in joiners {
            dialled.entry(source.peer).or_insert_with(|| {
                let (plane, source) = (self.plane.clone(), source.clone());
                tokio::spawn(async move { tokio::time::timeout(WINDOW, plane.connect(&source)).await });
                Instant::now()
            });
        }
    }
}

/// Marks the pieces that an earlier download has left, and returns their bytes.
async fn resume(download: &PartialDownload, pieces: &mut Pieces) -> Result<u64, StoreError> {
    let mut bytes = 0;
    for index in 0..pieces.len() {
        let mut is_here = true;
        for part in pieces.parts(index) {
            is_here &= download.has(part).await?;
        }
        if is_here {
            pieces.mark(index);
            bytes += pieces.bytes(index);
        }
    }
    Ok(bytes)
}

fn source(peer: PeerKey, state: &DownloadState) -> Source {
    Source { peer, addresses: state.addresses.iter().take(1).filter_map(|text| text.parse().ok()).collect() }
}
