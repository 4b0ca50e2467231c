//! This peer's own training: `training` decides what comes next, `orders` sends it to the worker, and
//! `outgoing` delivers the update to the voters.

mod broadcasts;
mod held_out;
mod masks;
pub(super) mod orders;
pub(super) mod outgoing;
pub(super) mod release;
pub mod training;
mod validations;

pub use super::machines::worker;

use super::context::Context;
use super::event::Waiting;
use super::readiness::Readiness;
use crate::agreed::block::{Block, Height, Slot};
use crate::agreed::membership::Member;
use crate::basics::holdings::Tell;
use crate::basics::time::Time;
use held_out::Metrics;
use masks::Masks;
pub(crate) use orders::LARGE_MODEL;
use orders::Orders;
use outgoing::Outgoing;
use release::ReleaseRule;
use training::Training;

/// This peer as a contributor.
pub(super) struct Contribute {
    pub training: Training,
    pub orders: Orders,
    pub outgoing: Outgoing,
    pub metrics: Metrics,
    pub release: ReleaseRule,
    pub masks: Masks,
    /// Why training is paused.
    pub waiting: Waiting,
}

impl Contribute {
    pub(super) fn new(cx: &Context) -> Contribute {
        let training = Training::new(cx.charter.clone(), cx.me, &cx.state);
        Contribute {
            training,
            orders: Orders::default(),
            outgoing: Outgoing::default(),
            metrics: Metrics::default(),
            release: ReleaseRule::default(),
            masks: Masks::default(),
            waiting: Waiting::No,
        }
    }

    /// Handles an applied block; `counted` says which of its closings counted this peer. A checkpoint
    /// follows periodically.
    pub(super) fn applied(&mut self, now: Time, cx: &Context, block: &Block, counted: &[bool]) {
        self.training.apply(&cx.state, block.closings().zip(counted.iter().copied()));
        let every = cx.options.checkpoint_every.max(1);
        for (closing, counted) in block.closings().zip(counted) {
            let is_turn = closing.slot.stream == 0 && closing.slot.ordinal % every == every - 1;
            self.orders.save |= *counted && is_turn && !self.orders.is_saving();
            self.outgoing.closed(now, &cx.charter, closing.slot, *counted);
        }
        self.drop_lost_contributions(cx);
    }

    /// Advances the clock of timed rounds. Returns the slots that this peer now skips.
    pub(crate) fn keep_time(&mut self, now: Time, cx: &Context) -> Vec<Slot> {
        self.training.keep_time(now, &cx.state, self.orders.activity())
    }

    /// A block may have taken leases back.
    fn drop_lost_contributions(&mut self, cx: &Context) {
        if cx.charter.manifest.data.is_private() {
            // Nothing is leased.
            return;
        }
        let leased = cx.state.control.member(&cx.me).map(Member::positions).unwrap_or_default();
        for slot in self.outgoing.drop_lost(&leased) {
            self.training.withdraw(slot);
        }
    }

    /// Saves a checkpoint if this peer was selected before the last block and no longer is. Its pending
    /// work is counted at its next turn, which may be many slots away.
    pub(crate) fn save_before_rest(&mut self, cx: &Context) {
        if !self.training.is_drawn() && cx.charter.manifest.method.trains_on() {
            self.orders.request_save();
        }
    }

    /// The state jumped `from` a height, by a snapshot or a rollback: uncounted local work is dropped.
    pub(crate) fn jumped(&mut self, cx: &Context, from: Height) {
        if cx.state.control.rollback_after(from).is_some() {
            self.training.rolled_back();
        }
        self.training.align(&cx.state);
        self.outgoing.jumped(&cx.state.control.closed);
    }

    /// Passes the open slots for which this peer is selected to the training schedule.
    pub(super) fn set_draws(&mut self, cx: &mut Context, readiness: Readiness) {
        let is_open = cx.charter.has_open_slots(&cx.state.control);
        let mut draws = if is_open { cx.ground().draws() } else { Vec::new() };
        for (ordinal, drawn) in &mut draws {
            if !readiness.may_contribute_to(*ordinal) || !self.masks.accepts_sample(cx, readiness, drawn) {
                drawn.retain(|key| *key != cx.me);
            }
        }
        self.training.set_draws(&draws);
    }

    pub(super) fn holdings(&self, cx: &Context, to: Tell<'_>) {
        self.outgoing.holdings(cx.slots_at_most(), to);
        self.metrics.holdings(to);
        self.training.holdings(to);
        if let Some(batch) = self.training.batch() {
            batch.holdings(to);
        }
    }
}
