//! Catches up with the head of the chain after joining, lagging, a partition or a restart.
//!
//! It requests blocks in bounded replies, or a newer snapshot's pages if the gap is longer than the
//! interval between snapshots. Everything is verified against certificates, so any peer may answer.

use std::collections::{BTreeMap, BTreeSet};

use crate::agreed::block::{CertifiedBlock, Height};
use crate::agreed::election::Sitting;
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::message::SnapshotOffer;

/// Certified blocks kept ahead of the head.
const MAX_QUEUED: usize = 128;
/// How long to wait for the very next block to arrive by gossip.
const GOSSIP: Span = Span::millis(500);
/// Peers whose heads are kept.
const MAX_HEADS: usize = 2 * MAX_MEMBERS;
/// An unanswered request is sent to another peer after this long.
const REQUEST_TIMEOUT: Span = Span::seconds(3);
/// A peer that was asked this often without a useful answer is no longer believed to be ahead. If it is
/// the only one, that takes half a minute.
const MAX_USELESS_REQUESTS: u32 = 10;
/// Failed fetches of pages after which a snapshot is given up: its holders forgot it.
const MAX_FAILURES: u32 = 16;

/// A request, and the peer to send it to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// Blocks from a height on.
    Blocks {
        /// The peer to ask.
        of: PeerKey,
        /// The first height wanted.
        from: Height,
    },
    /// The newest snapshot.
    Snapshot {
        /// The peer to ask.
        of: PeerKey,
    },
}

/// Progress towards the head.
#[derive(Debug, Default)]
pub struct CatchUp {
    /// Where each connected peer's chain ends.
    heads: BTreeMap<PeerKey, Known>,
    /// The highest of them.
    highest: Height,
    /// Certified blocks above the head, checked against its seats.
    queued: BTreeMap<Height, CertifiedBlock>,
    /// Until when the very next block may come by itself.
    expected: Option<Time>,
    asked: Option<(Ask, Time)>,
    /// Rotates through the peers that know more.
    turn: usize,
    snapshot: Option<Pending>,
    /// No peer had a useful snapshot, so use blocks however many are needed.
    blocks_only: bool,
    /// The state at hand is of no use: blocks do not help.
    snapshots_only: bool,
    /// Blobs of the next block are gone everywhere: queued blocks are of no use.
    blobs_gone: bool,
    /// The committee verified so far, on the way to a snapshot beyond the head.
    pub walked: Option<Sitting>,
    lag: lag::Lag,
}

/// What is known of a peer's head.
#[derive(Debug, Default, Clone, Copy)]
struct Known {
    /// It forwarded a block of this height, so it is worth asking.
    passed_on: Height,
    /// The head that it announced.
    announced: Height,
    /// Requests since its last useful answer, or since this peer caught up with it.
    useless_requests: u32,
    /// It has deleted or skipped the block after this height.
    lacks_after: Option<Height>,
    /// It was asked for blocks only to check its chain, and will be asked for its snapshot next.
    is_probed: bool,
}

impl Known {
    fn height(&self) -> Height {
        self.passed_on.max(self.announced)
    }
}

#[derive(Debug)]
struct Pending {
    offer: SnapshotOffer,
    /// Number of values of each of its pages.
    sizes: Vec<usize>,
    missing: BTreeSet<Hash>,
    failures: u32,
}

impl CatchUp {
    /// Records a peer's announced head. Returns whether it has advanced.
    pub(crate) fn told_head(&mut self, peer: PeerKey, height: Height) -> bool {
        let Some(known) = self.head_of(peer) else { return false };
        let news = height > known.announced;
        known.announced = known.announced.max(height);
        self.highest = self.highest.max(height);
        news
    }

    /// The highest head that a connected peer has claimed as its own, or 0.
    pub(crate) fn claimed_head(&self, peer: &PeerKey) -> Height {
        self.heads.get(peer).map_or(0, |known| known.announced)
    }

    /// Whether a peer has sent anything about its chain since it connected.
    pub(crate) fn has_greeted(&self, peer: &PeerKey) -> bool {
        self.heads.contains_key(peer)
    }

    /// What is known of a peer's head, or that nothing is yet.
    fn head_of(&mut self, peer: PeerKey) -> Option<&mut Known> {
        let room = self.heads.len() < MAX_HEADS || self.heads.contains_key(&peer);
        room.then(|| self.heads.entry(peer).or_default())
    }

    /// Reports the sizes and bounds of its collections, for a state with `pages` pages.
    pub(crate) fn holdings(&self, pages: usize, to: Tell<'_>) {
        report_size(to, "heads", self.heads.len(), MAX_HEADS);
        report_size(to, "blocks ahead", self.queued.len(), MAX_QUEUED);
        let missing = self.snapshot.as_ref().map_or(0, |pending| pending.missing.len());
        report_size(to, "pages missing", missing, pages);
    }

    /// A peer passed on what others made at this height; it may not have applied it.
    pub(crate) fn passed_on(&mut self, peer: PeerKey, height: Height) {
        let Some(known) = self.head_of(peer) else { return };
        known.passed_on = known.passed_on.max(height);
        self.highest = self.highest.max(height);
    }

    /// The peers that claim to be at `height` or beyond.
    pub(crate) fn who_has(&self, height: Height) -> impl Iterator<Item = PeerKey> {
        self.heads.iter().filter(move |(_, head)| head.announced >= height).map(|(peer, _)| *peer)
    }

    /// A peer went away.
    pub(crate) fn forget(&mut self, peer: &PeerKey) {
        self.heads.remove(peer);
        self.highest = self.heads.values().map(Known::height).max().unwrap_or(0);
        self.will_not_answer(peer);
    }

    /// The request to a peer is lost.
    pub(crate) fn will_not_answer(&mut self, peer: &PeerKey) {
        self.asked.take_if(|(ask, _)| ask.of() == *peer);
    }

    /// Whether there is proof of a head well beyond `head`: a snapshot to come, or a certified block
    /// that is not the very next.
    pub(crate) fn is_behind(&self, head: Height) -> bool {
        self.snapshot.is_some() || self.queued.last_key_value().is_some_and(|(last, _)| *last > head + 1)
    }

    /// Whether blocks are of no use, because the state that they would be applied to is wrong.
    pub(crate) fn only_snapshots(&mut self, only: bool) {
        self.snapshots_only = only;
    }

    /// Whether something certified is still to come: pages, or blocks beyond `head`.
    pub(crate) fn has_more(&self, head: Height) -> bool {
        self.snapshot.is_some() || self.queued.last_key_value().is_some_and(|(last, _)| *last > head)
    }

    /// The highest announced head.
    pub(crate) fn target(&self) -> Height {
        let queued = self.queued.last_key_value().map(|(height, _)| *height);
        self.highest.max(queued.unwrap_or(0))
    }

    /// The highest head announced by a peer that has not failed to prove it.
    #[cfg(test)]
    pub(crate) fn credible(&self) -> Height {
        self.credible_to(|_| true)
    }

    /// The same, if only some peers are listened to.
    pub(crate) fn credible_to(&self, is_heard: impl Fn(&PeerKey) -> bool) -> Height {
        let heard = self
            .heads
            .iter()
            .filter(|(peer, known)| known.useless_requests < MAX_USELESS_REQUESTS && is_heard(peer));
        heard.map(|(_, known)| known.height()).max().unwrap_or(0)
    }

    /// Keeps a certified block for its turn. Returns whether it is new and near enough.
    pub(crate) fn queue(&mut self, head: Height, certified: CertifiedBlock) -> bool {
        let height = certified.block.height;
        let news = height > head && height <= head + MAX_QUEUED as u64 && !self.queued.contains_key(&height);
        if news {
            self.queued.insert(height, certified);
        }
        news
    }

    /// The next block to apply.
    pub(crate) fn next_block(&self, head: Height) -> Option<&CertifiedBlock> {
        self.queued.get(&(head + 1))
    }

    /// Drops a queued block that turned out not to apply, and everything up to `head`.
    pub(crate) fn drop_block(&mut self, height: Height) {
        self.queued.remove(&height);
    }

    /// The head moved.
    pub(crate) fn advanced(&mut self, head: Height) {
        (self.blocks_only, self.blobs_gone) = (false, false);
        self.expected = None;
        self.heads
            .values_mut()
            .filter(|known| known.height() <= head)
            .for_each(|known| known.useless_requests = 0);
        self.walked.take_if(|sitting| sitting.since <= head);
        // A repair goes back.
        self.queued.retain(|height, _| *height > head && *height <= head + MAX_QUEUED as u64);
        if let Some((Ask::Blocks { from, .. }, _)) = self.asked
            && from <= head
        {
            self.asked = None;
        }
    }

    /// `from` sent useful blocks. Useless ones do not count as an answer, and another peer is asked
    /// later.
    pub(crate) fn answered_blocks(&mut self, from: PeerKey) {
        let asked = |(ask, _): &mut (Ask, Time)| matches!(ask, Ask::Blocks { of, .. } if *of == from);
        self.asked.take_if(asked);
        self.heads.entry(from).and_modify(|known| known.useless_requests = 0);
    }

    /// `from` is ahead, but does not have the block after `head`. So a snapshot is worth another try.
    pub(crate) fn lacks_blocks(&mut self, from: PeerKey, head: Height) {
        self.heads.entry(from).and_modify(|known| known.lacks_after = Some(head));
        self.blocks_only = false;
    }

    /// Whether no peer that is ahead has the block after `head`.
    pub(crate) fn are_blocks_gone(&self, head: Height) -> bool {
        self.heads.values().filter(|known| known.height() > head).all(|known| known.lacks_after == Some(head))
    }

    /// Whether the blocks after `head` can still lead to the others' state.
    pub(crate) fn can_use_blocks(&self, head: Height) -> bool {
        !self.snapshots_only && !self.blobs_gone && !self.are_blocks_gone(head)
    }

    /// Records whether a peer's next blocks only serve to check its chain. Returns whether that was so before.
    pub(crate) fn set_probed(&mut self, peer: PeerKey, is_probed: bool) -> bool {
        self.heads.get_mut(&peer).is_some_and(|known| std::mem::replace(&mut known.is_probed, is_probed))
    }

    /// Records that a peer is asked for its snapshot now, if one is still wanted.
    pub(crate) fn ask_for_snapshot(&mut self, now: Time, of: PeerKey) -> bool {
        let wanted = self.asked.as_mut().filter(|(ask, _)| matches!(ask, Ask::Snapshot { .. }));
        wanted.map(|asked| *asked = (Ask::Snapshot { of }, now)).is_some()
    }

    /// Whether `from` was asked for a snapshot, and answers now. One snapshot at a time.
    pub(crate) fn answers_snapshot(&self, from: PeerKey) -> bool {
        let asked = self.asked.is_some_and(|(ask, _)| ask == Ask::Snapshot { of: from });
        asked && self.snapshot.is_none()
    }

    /// The peer has no useful snapshot. Blocks are used instead, or another peer is asked later.
    pub(crate) fn no_snapshot(&mut self) {
        self.blocks_only = true;
        if !self.snapshots_only {
            self.asked = None;
        }
    }

    /// The answer leads a part of the way: the next question follows at once.
    pub(crate) fn ask_again(&mut self) {
        self.asked = None;
    }

    /// Whether blocks do not help: what they would be applied with is gone.
    pub(crate) fn needs_snapshot(&self) -> bool {
        self.blobs_gone
    }

    /// The next request, if peers announced a higher head and no request is pending: a snapshot if the
    /// gap is longer than `longest`, otherwise blocks.
    pub(crate) fn ask(&mut self, now: Time, head: Height, longest: u64) -> Option<Ask> {
        let useless = self.blobs_gone || self.snapshots_only;
        let next_is_here = self.queued.contains_key(&(head + 1)) && !useless;
        if self.snapshot.is_some() || next_is_here || self.target() <= head {
            return None;
        }
        if self.target() == head + 1 {
            self.expected.get_or_insert(now + GOSSIP);
        } else {
            self.expected = None;
        }
        if self.next_timeout().is_some_and(|at| now < at) {
            return None;
        }
        let ahead: Vec<(PeerKey, Height)> = self
            .heads
            .iter()
            .filter(|(_, known)| known.height() > head)
            .map(|(key, known)| (*key, known.height()))
            .collect();
        let (of, height) = *ahead.get(self.turn % ahead.len().max(1))?;
        self.turn = self.turn.wrapping_add(1);
        self.heads.entry(of).and_modify(|known| known.useless_requests += 1);
        let gap = height - head;
        let far = (gap > longest || self.blobs_gone) && !self.blocks_only;
        let ask = match far || self.snapshots_only {
            true => Ask::Snapshot { of },
            false => Ask::Blocks { of, from: head + 1 },
        };
        self.asked = Some((ask, now));
        Some(ask)
    }

    /// A blob of the next block cannot be fetched. If the others may have forgotten it, as they do once
    /// two snapshots are newer, only a snapshot helps. (A session's last block has one, too.)
    pub(crate) fn blob_failed(&mut self, head: Height, snapshot_every: u32) {
        let every = u64::from(snapshot_every.max(1));
        let next = (head / every + 1) * every;
        if self.target() > next {
            (self.blobs_gone, self.blocks_only) = (true, false);
        }
    }

    /// A page of the pending snapshot could not be fetched. After repeated failures the snapshot is
    /// abandoned.
    pub(crate) fn page_failed(&mut self, root: &Hash) {
        let Some(pending) = self.snapshot.as_mut().filter(|pending| pending.missing.contains(root)) else {
            return;
        };
        pending.failures += 1;
        if pending.failures >= MAX_FAILURES {
            self.snapshot = None;
        }
    }

    /// When what is waited for should have come: the answer to the present question, or the next block.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.asked.map(|(_, at)| at + REQUEST_TIMEOUT).or(self.expected)
    }

    /// Takes up a snapshot that was checked, with the number of values of each page. Returns the pages to fetch.
    pub(crate) fn begin_snapshot(&mut self, offer: SnapshotOffer, sizes: Vec<usize>) -> Vec<Hash> {
        let missing: BTreeSet<Hash> = offer.pages.iter().copied().collect();
        let pages = missing.iter().copied().collect();
        self.snapshot = Some(Pending { offer, sizes, missing, failures: 0 });
        self.asked = None;
        pages
    }

    /// A blob arrived. Returns the complete offer once its last page is here.
    pub(crate) fn page_stored(&mut self, root: &Hash) -> Option<SnapshotOffer> {
        let pending = self.snapshot.as_mut()?;
        let was_missing = pending.missing.remove(root);
        (was_missing && pending.missing.is_empty()).then(|| pending.offer.clone())
    }

    /// Whether a peer claims to have reached the snapshot that is being fetched.
    pub(crate) fn may_have_snapshot(&self, peer: &PeerKey) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|pending| self.claimed_head(peer) >= pending.offer.block.block.height)
    }

    /// Whether `root` is a page that is being fetched.
    pub(crate) fn wants_page(&self, root: &Hash) -> bool {
        self.snapshot.as_ref().is_some_and(|pending| pending.missing.contains(root))
    }

    /// Position of a page of the pending snapshot in digest order, and its length in bytes.
    pub(crate) fn page_place(&self, root: &Hash) -> Option<(usize, u64)> {
        let pending = self.snapshot.as_ref()?;
        let index = pending.offer.pages.iter().position(|page| page == root)?;
        Some((index, *pending.sizes.get(index)? as u64 * 4))
    }

    /// Pages that are missing of the snapshot that is being fetched, and how many it has.
    pub(crate) fn pages(&self) -> Option<(usize, usize)> {
        let pending = self.snapshot.as_ref()?;
        Some((pending.missing.len(), pending.offer.pages.len()))
    }

    /// Ends the pending snapshot, which is in place now or of no use.
    pub(crate) fn take_snapshot(&mut self) -> Option<SnapshotOffer> {
        self.snapshot.take().map(|pending| pending.offer)
    }
}

impl Ask {
    /// The peer to ask.
    pub fn of(&self) -> PeerKey {
        match self {
            Ask::Blocks { of, .. } | Ask::Snapshot { of } => *of,
        }
    }
}

mod lag;
mod snapshot;
#[cfg(test)]
mod tests;

pub use snapshot::AssembleJob;
pub(crate) use snapshot::{OfferError, certifiers, check_offer};
