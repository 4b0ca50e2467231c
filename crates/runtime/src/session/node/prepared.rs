//! Loads everything that a session needs from disk before it starts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::state::State;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::session::event::{Command, Input};
use driftless_protocol::session::{Options, Session};
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;
use rand::TryRng;
use rand::rngs::SysRng;

use super::{Inner, NodeError, folder, genesis_state};
use crate::engine::check_size;
use crate::engine::device::Compute;
use crate::privacy::Site;
use crate::session::driver::Shards;
use crate::session::readers::member_ticket;
use crate::store::thread::Sweep;
use crate::store::{Options as StoreOptions, SessionFolder, SessionStore};
use driftless_network::bandwidth::Caps;

/// How one session runs.
#[derive(Debug, Clone)]
pub struct SessionOptions {
    /// Contribute, or only follow.
    pub contribute: bool,
    /// Whether to become a candidate once this peer is known to be dialable.
    pub stand: bool,
    /// The invitation's height, and who voted then.
    pub invited: Option<(Height, Vec<PeerKey>)>,
    /// The invitation's ticket.
    pub ticket: Option<Ticket>,
    /// Keep every blob.
    pub keep_history: bool,
    /// Stream-0 slots between two checkpoints.
    pub checkpoint_every: u32,
    /// Limit on disk writes per day, in bytes; snapshots and checkpoints become less frequent to meet it.
    pub writes_per_day: u64,
    /// Peers to dial and keep.
    pub peers: Vec<(Option<PeerKey>, Multiaddr)>,
    /// The compute resources for training.
    pub compute: Compute,
    /// Bandwidth limits of its data plane.
    pub caps: Caps,
}

/// How long an interrupted download can be resumed before its pages are deleted.
const BROKEN_OFF: Duration = Duration::from_secs(24 * 3600);

/// A session that can begin.
pub(super) struct Prepared {
    pub charter: Arc<Charter>,
    pub manifest: Vec<u8>,
    pub store: SessionStore,
    pub sweep: Sweep,
    pub session: SessionSeed,
    pub folder: SessionFolder,
    /// Whether a fresh optimizer needs a warm-up of its own, since the session's schedule has none left.
    pub needs_warm_up: bool,
    pub site: Arc<Site>,
    pub shards: Option<Shards>,
}

pub(super) struct SessionSeed {
    charter: Arc<Charter>,
    /// Needed only without a snapshot.
    genesis: Option<State>,
    recovered: driftless_protocol::session::event::Recovered,
    /// Seeds the round keys of secure aggregation.
    entropy: [u8; 32],
    pub paused: bool,
    keeps_serving: bool,
}

impl SessionSeed {
    pub(super) fn make(mut self, signer: &Signer, options: &SessionOptions, has_trainer: bool) -> Session {
        if !has_trainer {
            // A script has its own checkpoint, also if it attaches before the stored blocks are applied.
            self.recovered.checkpoint = None;
        }
        let download_limit = options.caps.down;
        let options = Options {
            contribute: options.contribute,
            // A candidate must be dialable, which is known only once a peer has dialled it.
            stand: if options.stand { None } else { Some(false) },
            invited: options.invited.clone(),
            ticket: member_ticket(&self.charter, options.ticket.as_ref()),
            keep_history: options.keep_history,
            checkpoint_every: options.checkpoint_every,
            writes_per_day: options.writes_per_day,
            keeps_serving: self.keeps_serving,
        };
        let now = driftless_protocol::basics::time::Time(0);
        let (genesis, charter) = (self.genesis, self.charter.clone());
        let mut session = Session::restore(
            now,
            self.charter,
            signer.clone(),
            options,
            || genesis.unwrap_or_else(|| charter.genesis_state()),
            self.recovered,
            has_trainer,
        );
        session.seed_round_keys(self.entropy);
        session.limit_downloads(download_limit);
        if self.paused {
            session.handle_input(now, Input::Command(Command::Pause));
        }
        session
    }
}

pub(super) fn entropy() -> Result<[u8; 32], NodeError> {
    let mut bytes = [0; 32];
    let failed = |error| NodeError::Crashed(format!("the system's random number generator failed: {error}"));
    SysRng.try_fill_bytes(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

impl Prepared {
    pub(super) fn load(
        inner: &Inner,
        session: Hash,
        options: &SessionOptions,
    ) -> Result<Prepared, NodeError> {
        let folder = inner.folder.session(session);
        let manifest = folder.manifest()?;
        let charter = Arc::new(Charter::new(manifest.manifest().clone())?);
        let store_options = StoreOptions { keep_history: options.keep_history, ..StoreOptions::default() };
        let (store, recovered) = SessionStore::open(folder.clone(), &charter, store_options)?;
        let site = Arc::new(Site::open(&folder, &charter, manifest.creator(), &recovered)?);
        if options.contribute && !folder.has_no_data() {
            crate::privacy::SiteRules::of(&folder)?.check(&charter, site.budget())?;
        }
        if let Some(block) = recovered.snapshot.as_ref().and_then(|snapshot| snapshot.block.as_ref())
            && !store.committees(&charter).certifies(&charter, block)
        {
            return Err(NodeError::Uncertified { height: block.block.height });
        }
        for warning in store.warnings() {
            tracing::warn!("{warning}");
        }
        let sweep = sweep_of(&charter);
        match store.sweep(&sweep.pinned, BROKEN_OFF) {
            Ok(0) => {}
            Ok(gone) => tracing::info!(gone, "deleted unreferenced blobs"),
            Err(error) => tracing::warn!(%error, "cannot delete unreferenced blobs"),
        }
        check_size(&charter.manifest)?;
        let reader = store.reader();
        let read = |root: &Hash| reader.page(root).map_err(|error| error.to_string());
        let genesis = recovered.snapshot.is_none().then(|| genesis_state(&charter, read)).transpose()?;
        let at_genesis = recovered.blocks.is_empty()
            && recovered.snapshot.as_ref().is_none_or(|snapshot| snapshot.height() == 0);
        let warms_up = charter.manifest.origin.parent().is_none();
        let begins = at_genesis && warms_up && charter.initial_seats().contains(&inner.signer.key());
        let needs_warm_up = !begins && recovered.checkpoint.is_none();
        let (paused, keeps_serving) = (
            folder.pause().is_some(),
            inner.lasting.keeps_serving.load(Ordering::Relaxed) || folder.stays_online(),
        );
        let open = |index| Shards::open(index, folder.keeps_all_shards(), manifest.creator());
        let shards = folder.shard_index(&charter)?.map(open).transpose()?;
        let seed = SessionSeed {
            charter: charter.clone(),
            genesis,
            recovered,
            entropy: entropy()?,
            paused,
            keeps_serving,
        };
        Ok(Prepared {
            charter,
            manifest: manifest.to_bytes(),
            store,
            sweep,
            session: seed,
            folder,
            needs_warm_up,
            site,
            shards,
        })
    }
}

/// The garbage collection settings. A slot is decided soon after its deadline, so a blob much older than the
/// longest deadline belongs to no open slot.
fn sweep_of(charter: &Charter) -> Sweep {
    let longest = Duration::from_micros(charter.manifest.deadline.maximum.0);
    Sweep { pinned: folder::named_blobs(charter), grace: 2 * longest + Duration::from_secs(300) }
}
