//! Fetches the shards of a large dataset ahead of their use, and holds back a command until its own are here.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use driftless_compute::shards::{Index, Shard};
use driftless_protocol::session::contribute::worker::{EngineFailure, Samples, Work, WorkDone};
use driftless_protocol::session::event::{Event, Input};
use driftless_protocol::{Hash, PeerKey};
use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Driver, DriverError};
use driftless_network::blobs::{BlobStore, DataPlane, Source, StoreError};

/// The most bytes of shards that a peer keeps, unless it keeps them all or is about to use them.
pub const SHARD_CACHE: u64 = 64 << 20;
/// The shards' worth of leased samples that are fetched in advance.
const AHEAD: u64 = 8;
/// The downloads at a time, and how many of them may be for shards that only other peers need.
const AT_ONCE: usize = 12;
const SPARE_AT_ONCE: usize = 8;
/// The random peers that are asked for a shard before those that have delivered one, which spares those.
const OTHERS: usize = 2;
const HOLDERS: usize = 64;
/// The wait after a shard could not be fetched.
const RETRY: Duration = Duration::from_secs(2);
/// After this long without the shards that training needs, the user is told.
const WARN_AFTER: Duration = Duration::from_secs(10);
const UNAVAILABLE: &str = "waiting for a shard of the dataset that no connected peer has delivered. Its creator, or a \
    peer that joined with --keep-dataset, must be online. If you have the dataset, join again with --data";

/// A session's shards, and their downloads.
pub(crate) struct Shards {
    index: Index,
    store: Arc<BlobStore>,
    /// The shards that were verified in this run.
    ready: BTreeSet<usize>,
    /// The shards on disk, the least recently used first. It is `None` if all are kept.
    cached: Option<VecDeque<usize>>,
    /// If all are kept, those that are still to be fetched.
    missing: BTreeSet<usize>,
    /// The shards of the latest command, followed by those of the next ones.
    wanted: Vec<usize>,
    busy: BTreeSet<usize>,
    loading: JoinSet<(usize, Result<Option<PeerKey>, String>)>,
    /// The creator, and the first peers that have delivered a shard.
    holders: BTreeSet<PeerKey>,
    held: Option<Held>,
    /// Since when training lacks shards, and whether the user has been told.
    starved: Option<(Instant, bool)>,
}

/// A command that waits for its shards.
struct Held {
    work: Work,
    shards: Vec<usize>,
    until: Instant,
}

/// What a driver waits for.
pub(super) enum News {
    /// A shard is ready, from this peer or from the disk, or could not be fetched.
    Loaded(usize, Result<Option<PeerKey>, String>),
    /// A command has waited long enough.
    Overdue,
}

impl Shards {
    /// Looks at which shards are on disk. It blocks.
    pub(crate) fn open(index: Index, keeps_all: bool, creator: PeerKey) -> Result<Shards, StoreError> {
        let store = Arc::new(BlobStore::open(index.folder())?);
        let missing: BTreeSet<usize> = index.missing().collect();
        let here = (0..index.shards().len()).filter(|number| !missing.contains(number));
        Ok(Shards {
            cached: (!keeps_all).then(|| here.collect()),
            missing: if keeps_all { missing } else { BTreeSet::new() },
            index,
            store,
            ready: BTreeSet::new(),
            wanted: Vec::new(),
            busy: BTreeSet::new(),
            loading: JoinSet::new(),
            holders: [creator].into(),
            held: None,
            starved: None,
        })
    }

    /// The folder to serve.
    pub(crate) fn store(&self) -> Arc<BlobStore> {
        self.store.clone()
    }

    /// The next thing that happens. It is cancel-safe.
    pub(super) async fn next(shards: Option<&mut Shards>) -> News {
        let Some(Shards { loading, held, .. }) = shards else { return std::future::pending().await };
        tokio::select! {
            Some(Ok((number, loaded))) = loading.join_next() => News::Loaded(number, loaded),
            () = super::sleep_until(held.as_ref().map(|held| held.until)) => News::Overdue,
        }
    }

    /// The shard to load next.
    fn next_wanted(&self) -> Option<usize> {
        let spare = self.missing.iter().take_while(|_| self.busy.len() < SPARE_AT_ONCE);
        let mut wanted = self.wanted.iter().filter(|number| !self.ready.contains(number)).chain(spare);
        wanted.find(|number| !self.busy.contains(number)).copied().filter(|_| self.busy.len() < AT_ONCE)
    }

    /// Notes a shard that is ready, and deletes the oldest ones beyond the cache's size.
    fn add(&mut self, number: usize, cache: u64) {
        self.ready.insert(number);
        let Some(cached) = &mut self.cached else { return };
        cached.retain(|other| *other != number);
        cached.push_back(number);
        let shards = self.index.shards();
        while cached.iter().map(|number| shards[*number].length).sum::<u64>() > cache
            && let Some(oldest) =
                cached.iter().position(|old| !self.wanted.iter().any(|new| shards[*new] == shards[*old]))
            && let Some(oldest) = cached.remove(oldest)
        {
            // Shards with the same content share a file.
            self.ready.retain(|number| shards[*number] != shards[oldest]);
            // One that stays is deleted after the next start.
            let _ = std::fs::remove_file(self.index.path_of(oldest));
        }
    }
}

impl Driver {
    /// Passes a command to the engine once its shards are here.
    pub(super) async fn order(&mut self, work: Work) -> Result<(), DriverError> {
        let (Some(shards), Some((positions, patience))) = (&mut self.parts.shards, samples_of(&work)) else {
            return self.start(work);
        };
        let (index, seed) = (&shards.index, self.parts.charter.manifest.seed);
        let upcoming = self.session.upcoming_samples(AHEAD * index.samples_each());
        shards.wanted = index.shards_at(seed, &[positions, &upcoming].concat());
        let needed = index.shards_at(seed, positions);
        shards.held = Some(Held { work, shards: needed, until: Instant::now() + patience });
        self.supply().await
    }

    fn start(&self, work: Work) -> Result<(), DriverError> {
        if let (Some(script), Work::Train { .. }) = (&self.parts.script, &work) {
            script.look_ahead(&self.session, &self.parts.charter);
        }
        let taken = self.parts.worker.as_ref().is_some_and(|worker| worker.order(work));
        if taken { Ok(()) } else { Err(DriverError::Compute) }
    }

    /// Starts the downloads that are due, and the held command if its shards are ready.
    pub(super) async fn supply(&mut self) -> Result<(), DriverError> {
        while let Some(number) = self.parts.shards.as_ref().and_then(Shards::next_wanted) {
            let (sources, plane) = (self.shard_sources(), self.parts.plane.clone());
            let Some(shards) = &mut self.parts.shards else { break };
            let (shard, store) = (shards.index.shards()[number], shards.store());
            shards.busy.insert(number);
            shards.loading.spawn(async move {
                let loaded = load(shard, store, plane, sources).await;
                if loaded.is_err() {
                    tokio::time::sleep(RETRY).await;
                }
                (number, loaded)
            });
        }
        let Some(Shards { held, ready, starved, .. }) = &mut self.parts.shards else { return Ok(()) };
        let Some(Held { work, .. }) =
            held.take_if(|held| held.shards.iter().all(|number| ready.contains(number)))
        else {
            return Ok(());
        };
        if starved.take().is_some_and(|(_, has_warned)| has_warned) {
            self.report(Event::Warning("the dataset's shards are arriving again".into())).await;
        }
        self.start(work)
    }

    pub(super) async fn shard_news(&mut self, news: News) -> Result<(), DriverError> {
        let Some(shards) = &mut self.parts.shards else { return Ok(()) };
        match news {
            News::Loaded(number, Ok(from)) => {
                shards.busy.remove(&number);
                shards.add(number, SHARD_CACHE);
                shards.holders.extend(from.filter(|_| shards.holders.len() < HOLDERS));
                let all = shards.index.shards().len();
                if shards.missing.remove(&number) && shards.missing.len().is_multiple_of(all.div_ceil(10)) {
                    tracing::info!("{} of the dataset's {all} shards are here", all - shards.missing.len());
                }
            }
            News::Loaded(number, Err(error)) => {
                shards.busy.remove(&number);
                tracing::debug!(error, "cannot fetch a shard of the dataset");
            }
            News::Overdue => {
                let Some(Held { work, .. }) = shards.held.take() else { return Ok(()) };
                let (since, has_warned) = shards.starved.get_or_insert((Instant::now(), false));
                if since.elapsed() >= WARN_AFTER && !std::mem::replace(has_warned, true) {
                    self.report(Event::Warning(UNAVAILABLE.into())).await;
                }
                // The session asks for steps again, unless it has something else to do by now. It cannot repeat a
                // measurement.
                self.feed(Input::WorkDone(match work {
                    Work::Measure { .. } => WorkDone::Failed(EngineFailure::Other(UNAVAILABLE.into())),
                    _ => WorkDone::Applied,
                }));
            }
        }
        self.supply().await
    }

    /// Some random peers, and then those that probably have every shard.
    fn shard_sources(&self) -> Vec<Source> {
        let mut peers = self.addresses.greeted();
        peers.shuffle(&mut rand::rng());
        let has_delivered =
            |peer: &PeerKey| self.parts.shards.iter().any(|shards| shards.holders.contains(peer));
        let (holders, others): (Vec<_>, Vec<_>) = peers.into_iter().partition(has_delivered);
        others.into_iter().take(OTHERS).chain(holders).map(|peer| self.source(peer)).collect()
    }
}

/// The samples of a command, and how long it may wait for them.
fn samples_of(work: &Work) -> Option<(&[u64], Duration)> {
    let (samples, seconds) = match work {
        Work::Train { samples, .. } => (samples, 1),
        Work::SpotCheck { samples, .. } => (samples, 10),
        Work::Measure { samples, .. } => (samples, 30),
        _ => return None,
    };
    let Samples::Leased(positions) = samples else { return None };
    Some((positions, Duration::from_secs(seconds)))
}

/// Verifies a shard on disk, or fetches it and returns who sent it.
async fn load(
    shard: Shard,
    store: Arc<BlobStore>,
    plane: DataPlane,
    sources: Vec<Source>,
) -> Result<Option<PeerKey>, String> {
    let (root, path) = (Hash(shard.root), store.path(&Hash(shard.root)));
    if tokio::task::spawn_blocking(move || store.read(&root).is_ok()).await.unwrap_or(false) {
        return Ok(None);
    }
    let fetched = plane.fetch(root, shard.length, sources).await.map_err(|error| error.to_string())?;
    std::fs::rename(plane.store().path(&root), path).map_err(|error| error.to_string())?;
    Ok(fetched.bytes.into_iter().find(|(_, bytes)| *bytes > 0).map(|(peer, _)| peer))
}

#[cfg(test)]
mod tests {
    use driftless_compute::{Corpus, TINY_SHAKESPEARE, shards};

    use super::*;

    #[test]
    fn the_cache_drops_its_oldest_shards_but_none_that_is_wanted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("blobs/index");
        shards::write(&Corpus::embedded(TINY_SHAKESPEARE, 127, [0; 32]).unwrap(), &path, |_, _| ()).unwrap();
        let open =
            |keeps_all| Shards::open(Index::open(&path).unwrap(), keeps_all, PeerKey::default()).unwrap();
        let here =
            |shards: &Shards| (0..8).filter(|at| shards.index.path_of(*at).exists()).collect::<Vec<_>>();
        let mut keeper = open(true);
        keeper.add(1, 0);
        assert_eq!((here(&keeper).len(), keeper.next_wanted()), (8, None));

        let mut member = open(false);
        member.wanted = vec![0, 3];
        member.add(3, 3 << 17);
        assert_eq!((here(&member), member.next_wanted()), (vec![0, 3, 7], Some(0)));
        assert_eq!(open(true).next_wanted(), Some(1));
    }
}
