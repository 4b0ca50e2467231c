//! Downloads another peer's snapshot: verifies and stores the offer, then fetches its pages.

use super::Follow;
use super::catch_up::{AssembleJob, OfferError, check_offer};
use super::forks::{conflict_in_ancestors, conflict_in_elections};
use crate::agreed::election::Sitting;
use crate::agreed::limits;
use crate::agreed::link_budget::Load;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Time;
use crate::session::collect::blobs::Blobs;
use crate::session::context::Context;
use crate::session::event::{Event, Output, Record};
use crate::session::message::SnapshotOffer;

/// A peer with this many neighbours besides the voters downloads a snapshot from them.
pub(super) const ENOUGH_SOURCES: usize = 6;

impl Follow {
    pub(crate) fn snapshot_received(
        &mut self,
        cx: &mut Context,
        blobs: &mut Blobs,
        from: PeerKey,
        offer: Option<SnapshotOffer>,
    ) {
        if !self.catch_up.answers_snapshot(from) {
            return;
        }
        let Some(mut offer) = offer else { return self.catch_up.no_snapshot() };
        // They are stored even if they lead only part of the way.
        self.sitting(cx).keep_leading(&cx.charter, &mut offer.seatings);
        if self.is_of_another_chain(cx, &offer) {
            cx.warn(format!(
                "the snapshot from {} does not belong to the chain that this peer was invited to",
                from.short()
            ));
            return self.catch_up.no_snapshot();
        }
        let mut sitting = self.sitting(cx);
        match check_offer(&cx.charter, &mut sitting, cx.height(), &offer) {
            _ if let Some(height) = conflict_in_elections(cx, &offer) => self.conflict = Some(height),
            Ok(()) if let Some(height) = conflict_in_ancestors(cx, &offer) => self.conflict = Some(height),
            Err(OfferError::NotCertified)
                if offer.seatings.last().is_some_and(|last| last.block.height == sitting.since) =>
            {
                // A part of the way to the snapshot's seats.
                self.catch_up.walked = Some(sitting);
                let record = Record::Seatings(offer.seatings);
                cx.outputs.push_back(Output::Persist { record, sync: false });
                self.catch_up.ask_again();
            }
            Ok(()) if self.catch_up.can_use_blocks(cx.height()) && is_longer_than_its_blocks(cx, &offer) => {
                self.catch_up.no_snapshot()
            }
            Ok(()) => {
                cx.persist(Record::Offer(offer.clone()));
                self.take_snapshot(cx, blobs, offer);
            }
            Err(OfferError::NotNewer(_)) => self.catch_up.no_snapshot(),
            Err(error) => {
                cx.warn(format!("the snapshot from {} cannot be used: {error}", from.short()));
                self.catch_up.no_snapshot();
            }
        }
    }

    /// Whether the offer's voters at the invitation's height differ from the invitation's. This defends
    /// against a long-range attack, in which former voters with nothing to lose forge another chain.
    fn is_of_another_chain(&self, cx: &Context, offer: &SnapshotOffer) -> bool {
        let Some((height, invited)) = &cx.options.invited else { return false };
        let start = self.sitting(cx);
        if start.since > *height || offer.block.block.height < *height {
            return false;
        }
        let later = offer.seatings.iter().filter(|block| block.block.height <= *height);
        let last = later.filter_map(|block| block.block.seating()).next_back();
        let more = offer.seatings.len() == limits::BLOCKS_PER_REPLY
            && offer.seatings.last().is_some_and(|last| last.block.height < *height);
        !more && last.map_or(&start.seats, |seating| &seating.seats) != invited
    }

    /// The latest committee that this peer has verified.
    pub(crate) fn sitting(&self, cx: &Context) -> Sitting {
        self.catch_up.walked.clone().unwrap_or_else(|| Sitting::of(&cx.state.control))
    }

    /// Fetches what is missing of a checked snapshot.
    fn take_snapshot(&mut self, cx: &mut Context, blobs: &mut Blobs, offer: SnapshotOffer) {
        let sizes = ControlPage::from_bytes(&offer.control).map(|page| cx.charter.shape().page_sizes(&page));
        let pages = self.catch_up.begin_snapshot(offer, sizes.unwrap_or_default());
        let (height, target) = (cx.height(), self.catch_up.target());
        cx.event(Event::CatchingUp { height, target });
        for page in pages {
            // It may remain from an earlier attempt, in which case the store answers at once.
            blobs.forget(&page);
            self.fetch_page(cx, blobs, page);
        }
    }

    /// Resumes a snapshot download after a restart.
    pub(crate) fn take_up_snapshot(&mut self, cx: &mut Context, blobs: &mut Blobs, offer: SnapshotOffer) {
        if check_offer(&cx.charter, &mut self.sitting(cx), cx.height(), &offer).is_ok() {
            self.take_snapshot(cx, blobs, offer);
        }
    }

    /// Each page is first requested from a different peer, to spread the load. Peers that join together take different orders,
    /// and ask each other last.
    fn fetch_page(&self, cx: &mut Context, blobs: &mut Blobs, root: Hash) {
        let Some((index, length)) = self.catch_up.page_place(&root) else { return };
        let (ahead, behind): (Vec<PeerKey>, Vec<PeerKey>) =
            cx.connected.iter().partition(|key| self.catch_up.may_have_snapshot(key));
        let (mut voters, mut others): (Vec<PeerKey>, Vec<PeerKey>) =
            ahead.into_iter().partition(|key| cx.voters().contains(key));
        // A few neighbours alone would be slower than they and the voters together.
        if others.len() < ENOUGH_SOURCES {
            others.append(&mut voters);
        }
        cx.shuffle(&mut others, &cx.charter.session);
        let first = index % others.len().max(1);
        others.rotate_left(first);
        blobs.fetch(cx, root, length, [others, voters, behind].concat());
    }

    /// Pages that failed are asked for again.
    pub(crate) fn fetch_pages(&self, now: Time, cx: &mut Context, blobs: &mut Blobs) {
        for root in blobs.take_failed(now, |root| self.catch_up.wants_page(root)) {
            self.fetch_page(cx, blobs, root);
        }
    }

    /// A blob is in the store: it may be the last page of a snapshot.
    pub(crate) fn page_stored(&mut self, cx: &mut Context, root: &Hash) {
        if let Some(offer) = self.catch_up.page_stored(root) {
            cx.outputs.push_back(Output::Assemble(AssembleJob::new(cx.charter.clone(), offer)));
        }
    }
}

/// Whether a snapshot takes more bytes than the blocks up to it. Between the long rounds of a planned link, most blocks are empty.
fn is_longer_than_its_blocks(cx: &Context, offer: &SnapshotOffer) -> bool {
    let Some(budget) = cx.charter.link_budget else { return false };
    ControlPage::from_bytes(&offer.control).is_ok_and(|control| {
        let rounds = control.next_slot().ordinal.saturating_sub(cx.state.control.closed[0]);
        u64::from(rounds) < budget.rounds_per_snapshot(Load::of(&control))
    })
}
