//! Fetches blobs from other peers: chooses the sources, avoids duplicate requests, and retries after a
//! failure.

use std::collections::{BTreeMap, BTreeSet};

use crate::agreed::block::{Block, Payload};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::event::Output;

/// A failed fetch is tried again after this long.
pub(super) const FETCH_AGAIN: Span = Span::seconds(1);
/// Peers that are asked for one blob.
const MAX_SOURCES: usize = 32;

/// Which blobs are in the store, and which are being fetched.
#[derive(Debug, Default)]
pub(in crate::session) struct Blobs {
    /// Known to be in the store, among those that matter now.
    pub(super) held: BTreeSet<Hash>,
    /// Asked for; `Some` is when a failed one may be asked for again.
    pub(super) fetching: BTreeMap<Hash, Option<Time>>,
    /// Stragglers that are asked last.
    pub(super) slow: BTreeSet<PeerKey>,
}

impl Blobs {
    pub(crate) fn holds(&self, root: &Hash) -> bool {
        self.held.contains(root)
    }

    /// Forgets that a blob is held, so that the store is asked for it again.
    pub(crate) fn forget(&mut self, root: &Hash) {
        self.held.remove(root);
    }

    /// When failed ones may be asked for again.
    pub(crate) fn timeouts(&self) -> impl Iterator<Item = Time> {
        self.fetching.values().flatten().copied()
    }

    /// Those `wanted` that failed and may be asked for again by now.
    pub(crate) fn take_failed(&mut self, now: Time, wanted: impl Fn(&Hash) -> bool) -> Vec<Hash> {
        let due = self
            .fetching
            .extract_if(.., |root, again| again.is_some_and(|again| again <= now) && wanted(root));
        due.map(|(root, _)| root).collect()
    }

    /// Forgets all blobs except those `needed` and awaited pages. Returns the fetches to cancel.
    pub(crate) fn keep(&mut self, needed: &BTreeSet<Hash>, is_page: impl Fn(&Hash) -> bool) -> Vec<Hash> {
        self.held.retain(|root| needed.contains(root));
        let useless = self.fetching.extract_if(.., |root, _| !needed.contains(root) && !is_page(root));
        useless.map(|(root, _)| root).collect()
    }

    /// Gives up a fetch, so that other sources can be asked.
    pub(crate) fn cancel(&mut self, cx: &mut Context, root: Hash) {
        self.fetching.remove(&root);
        cx.outputs.push_back(Output::Cancel(vec![root]));
    }

    /// Asks for a blob, once.
    pub(crate) fn fetch(&mut self, cx: &mut Context, root: Hash, length: u64, sources: Vec<PeerKey>) {
        if !self.is_at_hand(&root) {
            let keepers = keepers(cx);
            self.fetch_from(cx, root, length, sources, &keepers);
        }
    }

    /// The same without the fallback sources.
    pub(super) fn fetch_only_from(
        &mut self,
        cx: &mut Context,
        root: Hash,
        length: u64,
        sources: Vec<PeerKey>,
    ) {
        if !self.is_at_hand(&root) {
            self.fetch_from(cx, root, length, sources, &[]);
        }
    }

    pub(crate) fn fetch_all(&mut self, now: Time, cx: &mut Context, missing: Vec<(Hash, u64, Vec<PeerKey>)>) {
        missing.iter().for_each(|(root, ..)| self.forget_failed(now, root));
        let missing: Vec<_> = missing.into_iter().filter(|(root, ..)| !self.is_at_hand(root)).collect();
        if missing.is_empty() {
            return;
        }
        let keepers = keepers(cx);
        for (root, length, sources) in missing {
            // Two members may have produced identical blobs.
            if !self.is_at_hand(&root) {
                self.fetch_from(cx, root, length, sources, &keepers);
            }
        }
    }

    /// The blobs that a block counts and that are missing, with their best sources.
    pub(crate) fn missing_blobs(&self, cx: &Context, block: &Block) -> Vec<(Hash, u64, Vec<PeerKey>)> {
        let closings = block.closings().chain(block.gathered());
        let counted = closings.flat_map(|closing| &closing.counted).map(|counted| {
            let author = cx.state.control.members.get(usize::from(counted.member));
            (author.map(|member| member.key), &counted.payload)
        });
        let arrived =
            block.arrivals().map(|arrival| (Some(arrival.update.by), &arrival.update.content.payload));
        let merged = block.merged().iter().map(|merged| (Some(merged.member), &merged.payload));
        let missing = counted.chain(arrived).chain(merged).filter_map(|(author, payload)| {
            let (root, length) = payload.blob().filter(|(root, _)| !self.held.contains(root))?;
            Some((root, length, author.into_iter().collect()))
        });
        let earlier = block.rollback().filter(|rollback| !self.holds(&rollback.root));
        missing.chain(earlier.map(|it| (it.root, it.length, cx.shuffled_voters(&it.root)))).collect()
    }

    /// The pieces of a block's result that are missing, with their sources.
    pub(crate) fn missing_pieces(&self, cx: &Context, block: &Block) -> Vec<(Hash, u64, Vec<PeerKey>)> {
        let missing = needed_blobs(cx, block).into_iter().filter(|(root, _)| !self.holds(root));
        missing.map(|(root, length)| (root, length, cx.shuffled_voters(&root))).collect()
    }

    /// Whether a blob is not being fetched, and may be asked for by now.
    pub(super) fn is_due(&self, now: Time, root: &Hash) -> bool {
        let may_retry = |again: &Option<Time>| again.is_some_and(|again| again <= now);
        self.fetching.get(root).is_none_or(may_retry)
    }

    fn is_at_hand(&self, root: &Hash) -> bool {
        self.held.contains(root) || self.fetching.contains_key(root)
    }

    /// Whether a blob is being fetched and no requested fetch has failed.
    pub(crate) fn is_on_its_way(&self, root: &Hash) -> bool {
        self.fetching.contains_key(root) && self.fetching.values().all(Option::is_none)
    }

    fn fetch_from(
        &mut self,
        cx: &mut Context,
        root: Hash,
        length: u64,
        mut sources: Vec<PeerKey>,
        keepers: &[PeerKey],
    ) {
        sources.retain(|key| *key != cx.me && cx.connected.contains(key));
        sources.reserve_exact(MAX_SOURCES.min(keepers.len()));
        for keeper in keepers {
            if sources.len() < MAX_SOURCES && !sources.contains(keeper) {
                sources.push(*keeper);
            }
        }
        sources.sort_by_key(|key| self.slow.contains(key));
        self.fetching.insert(root, None);
        cx.outputs.push_back(Output::Fetch { root, length, sources });
    }

    /// Records a failed fetch. A fetch that was already cancelled may fail too.
    pub(crate) fn failed(&mut self, now: Time, root: &Hash) {
        if let Some(again) = self.fetching.get_mut(root) {
            *again = Some(now + FETCH_AGAIN);
        }
    }

    fn forget_failed(&mut self, now: Time, root: &Hash) {
        if self.fetching.get(root).is_some_and(|again| again.is_some_and(|again| again <= now)) {
            self.fetching.remove(root);
        }
    }
}

/// The pieces of a valid block's result, or else its contributions or its rollback's parameters, with their lengths.
pub(in crate::session) fn needed_blobs(cx: &Context, block: &Block) -> Vec<(Hash, u64)> {
    match block.closings().next().filter(|_| !block.result().is_empty()) {
        Some(closing) => {
            let (stream, update) =
                (closing.slot.stream, closing.counted.first().map(|counted| &counted.payload));
            let values = cx.charter.lengths[usize::from(stream)];
            let length =
                cx.charter.encoding_of(stream, update).map_or(0, |encoding| encoding.piece_bytes(values));
            block.result().iter().map(|root| (*root, length)).collect()
        }
        None => block
            .counted()
            .filter_map(Payload::blob)
            .chain(block.rollback().map(|it| (it.root, it.length)))
            .collect(),
    }
}

/// The fallback sources: voters keep the blobs that blocks name, and mirrors those pushed to them.
fn keepers(cx: &Context) -> Vec<PeerKey> {
    let (mut keepers, others): (Vec<PeerKey>, Vec<PeerKey>) =
        cx.connected.iter().partition(|key| cx.state.control.seats.contains(key));
    keepers.extend(others.into_iter().take(MAX_SOURCES));
    keepers
}
