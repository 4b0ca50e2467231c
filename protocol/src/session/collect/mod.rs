//! Collects all members' contributions: `slots` tracks announcements and deadlines, and `blobs` fetches
//! the data.

mod backpressure;
pub(super) mod blobs;
pub(super) mod coordinating;
pub(crate) mod deadlines;
mod empty_updates;
mod findings;
pub mod grace;
mod listed;
mod long_gradients;
pub(super) mod long_updates;
pub(super) mod masked;
mod mirrors;
pub(super) mod priorities;
mod scores;
pub mod slots;
mod slow_links;
pub(super) mod spot_checks;

pub(super) use backpressure::is_reliable;

use std::collections::BTreeSet;

use super::context::Context;
use super::event::{Output, Record};
use super::machines::batch::Batch;
use crate::agreed::block::{Announcement, Block, Evidence, Slot};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::Time;
use blobs::{Blobs, FETCH_AGAIN};
use coordinating::Coordinating;
use findings::Findings;
use masked::MaskedRound;
use slots::{Slots, Verdict};
use spot_checks::SpotChecks;

/// This peer's view of all members' contributions.
pub(super) struct Collect {
    pub slots: Slots,
    pub blobs: Blobs,
    pub coordinating: Coordinating,
    pub masked: MaskedRound,
    pub spot_checks: SpotChecks,
    empty_updates: empty_updates::EmptyUpdates,
    long_updates: long_updates::LongUpdates,
    long_gradients: long_gradients::LongGradients,
    findings: Findings,
    backpressure: backpressure::Backpressure,
    pub slow_links: slow_links::SlowLinks,
    /// The contributions counted by the last block that closed a slot.
    counted: Vec<(Slot, Hash)>,
}

impl Collect {
    pub(super) fn new(cx: &Context) -> Collect {
        Collect {
            slots: Slots::new(&cx.charter),
            blobs: Blobs::default(),
            coordinating: Coordinating::default(),
            masked: MaskedRound::default(),
            spot_checks: SpotChecks::new(cx.head_at),
            empty_updates: Default::default(),
            long_updates: Default::default(),
            long_gradients: Default::default(),
            findings: Findings::default(),
            backpressure: Default::default(),
            slow_links: Default::default(),
            counted: Vec::new(),
        }
    }

    /// Handles a new head. Returns the early announcements whose slot is now open.
    pub(crate) fn open_slots(&mut self, now: Time, cx: &Context) -> Vec<Signed<Announcement>> {
        let early = self.slots.refresh(now, cx.ground());
        self.slots.set_voting(cx.ground(), cx.is_voter());
        self.blobs.slow = self.slots.slow_sources();
        self.begin_masked_height(now, cx);
        self.spot_checks.forget_stale(cx);
        self.findings.forget_stale(cx);
        early
    }

    /// Judges an announcement and fetches its blob. Returns whether it is new, or the proof that its author
    /// signed two contributions to one slot.
    pub(crate) fn receive_announcement(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        announcement: &Signed<Announcement>,
        mirrors: &[PeerKey],
    ) -> Result<bool, Box<Evidence>> {
        if cx.is_federated() {
            return Ok(self.coordinating.update_received(now, cx, &mut self.blobs, announcement));
        }
        match self.slots.receive(now, cx.ground(), announcement) {
            Verdict::Accepted => {
                if let Some((root, length)) = announcement.content.payload.blob() {
                    let slot = announcement.content.slot;
                    self.take_from_lists(cx, open_batch, slot, &announcement.by, root, length);
                    self.fetch_announced(cx, (root, length), announcement.by, mirrors);
                    if self.blobs.held.contains(&root) {
                        self.slots.blob_stored(now, &root);
                    }
                }
                if self.findings.leaves_out(cx, &announcement.by) {
                    self.slots.leave_out(&announcement.by);
                }
                Ok(true)
            }
            Verdict::Contradiction(evidence) => Err(Box::new(evidence)),
            Verdict::Duplicate | Verdict::Early | Verdict::Refused(_) => Ok(false),
        }
    }

    /// Whether the coordinator of a FedCompass session has something to decide, and enough sites to go on.
    pub(crate) fn has_arrivals(&self, now: Time, cx: &Context) -> bool {
        self.coordinating.has_arrivals(now, cx) && self.slots.has_enough_sites(cx.ground())
    }

    /// A blob is in the store.
    pub(crate) fn blob_stored(&mut self, now: Time, cx: &Context, root: Hash) {
        self.blobs.fetching.remove(&root);
        self.hold(cx, root);
        self.slots.blob_stored(now, &root);
        self.coordinating.update_stored(now, cx, &root);
    }

    /// A blob that was here cannot be read any more.
    pub(crate) fn blob_lost(&mut self, now: Time, cx: &mut Context, root: Hash, reason: &str) {
        cx.warn(format!("blob {} could not be read ({reason}); fetching it again", root.short()));
        self.blobs.held.remove(&root);
        self.slots.blob_lost(&root);
        self.blobs.fetching.insert(root, Some(now + FETCH_AGAIN));
    }

    /// Writes a blob that was made here.
    pub(super) fn store(&mut self, cx: &mut Context, root: Hash, bytes: Vec<u8>) {
        cx.persist(Record::Blob { root, bytes });
        self.hold(cx, root);
    }

    /// Deletes the contributions that a block's result stands for, unless the history is kept or they are `needed`.
    pub(crate) fn forget_averaged(&mut self, cx: &mut Context, block: &Block, needed: &BTreeSet<Hash>) {
        if block.result().is_empty() || cx.options.keep_history {
            return;
        }
        let roots = block.counted().filter_map(|payload| Some(payload.blob()?.0));
        let roots: Vec<Hash> = roots.filter(|root| !needed.contains(root)).collect();
        for root in &roots {
            self.blobs.forget(root);
        }
        if !roots.is_empty() {
            cx.outputs.push_back(Output::Forget(roots));
        }
    }

    /// Records that a blob is in the store. If the entry is evicted, a later fetch is answered by the
    /// store at once.
    fn hold(&mut self, cx: &Context, root: Hash) {
        if self.blobs.held.len() >= cx.held_at_most() {
            let announced = self.roots_under_way(cx);
            self.blobs.held.retain(|root| announced.contains(root));
        }
        self.blobs.held.insert(root);
    }

    /// Blobs that are announced and not in the state yet.
    pub(crate) fn roots_under_way(&self, cx: &Context) -> BTreeSet<Hash> {
        let mut roots = self.slots.roots();
        roots.extend(self.coordinating.updates_under_way(cx));
        let gathered = cx.state.control.gathered().into_iter().flat_map(|closing| &closing.counted);
        roots.extend(gathered.filter_map(|counted| Some(counted.payload.blob()?.0)));
        roots
    }

    /// Announced blobs whose fetch failed are tried again.
    pub(super) fn fetch_missing(&mut self, now: Time, cx: &mut Context) {
        let missing = self.slots.missing().into_iter().filter(|(root, ..)| self.blobs.is_due(now, root));
        // Where voters forward updates, most failures are those of busy mirrors, and other voters hold the blob by now.
        let forwarders = |root| if cx.voters_forward() { cx.shuffled_voters(&root) } else { Vec::new() };
        let missing =
            missing.map(|(root, length, author)| (root, length, [forwarders(root), vec![author]].concat()));
        let missing = missing.chain(self.coordinating.missing_updates()).collect();
        self.blobs.fetch_all(now, cx, missing);
    }

    pub(super) fn holdings(&self, cx: &Context, to: Tell<'_>) {
        report_size(to, "blobs held", self.blobs.held.len(), cx.held_at_most());
        report_size(to, "requested blobs", self.blobs.fetching.len(), cx.fetched_at_most());
        self.slots.holdings(&cx.charter, to);
        self.coordinating.holdings(to);
        self.masked.holdings(to);
        self.spot_checks.holdings(to);
        self.findings.holdings(to);
        self.backpressure.holdings(to);
        self.slow_links.holdings(to);
    }
}
