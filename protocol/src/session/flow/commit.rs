//! Advances the head, by a block or by a snapshot, and notifies each part in order.

use std::collections::BTreeSet;

use crate::agreed::block::{Block, CertifiedBlock, Payload};
use crate::agreed::election::Sitting;
use crate::agreed::state::State;
use crate::basics::identity::Hash;
use crate::basics::time::Time;
use crate::session::Session;
use crate::session::event::{Event, Output, Record, Snapshot};
use crate::session::follow::applying::Applied;
use crate::session::follow::report::report;
use crate::session::machines::catch_up::certifiers;

impl Session {
    /// Applies the next certified block as far as its blobs are here.
    pub(in crate::session) fn apply_next(&mut self, now: Time) {
        let Session { cx, contribute, collect, decide, follow, restart, .. } = self;
        if restart.may_apply()
            && let Some(applied) = follow.advance(
                now,
                cx,
                restart.source(cx),
                contribute.training.batch(),
                collect,
                &mut decide.candidates,
            )
        {
            self.conclude(now, applied);
        }
        if let Some(reason) = self.follow.take_conflict(&self.cx).filter(|_| self.restart.halted.is_none()) {
            self.restart.halt(&mut self.cx, &mut self.contribute.training, reason);
        }
    }

    pub(super) fn conclude(&mut self, now: Time, applied: Applied) {
        match applied {
            Ok((certified, state)) => self.commit(now, certified, state),
            Err((height, found)) => self.state_is_wrong(height, &found),
        }
    }

    /// Makes a certified block durable and moves the head to its state.
    fn commit(&mut self, now: Time, certified: CertifiedBlock, state: State) {
        let block = certified.block.clone();
        let durable = self.restart.is_on_disk(block.height);
        if !durable {
            self.cx.persist(Record::Block(certified.clone()));
        }
        let counted: Vec<bool> = block.closings().map(|closing| self.cx.counts_me(closing)).collect();
        let was_member = self.cx.is_member();
        let turn = self.follow.spreading.turn_to_spread(now, &self.cx, &certified).filter(|_| !durable);
        let (generation, voters) = (self.cx.state.control.generation, self.cx.voters().to_vec());
        self.examine(&certified, &counted, durable);
        self.adopt(now, block.hash(), state);
        self.restart.end_return(now, &mut self.cx);
        if !durable && self.follow.snapshots.is_due(now, &mut self.cx, &certified) {
            self.write_snapshot(now, &certified, self.cx.state.clone());
        }
        match block.rollback() {
            Some(_) => self.contribute.jumped(&self.cx, block.height - 1),
            None => self.contribute.applied(now, &self.cx, &block, &counted),
        }
        self.collect.keep_counted(&block);
        self.collect.pace_after(now, &mut self.cx, &block);
        self.decide.pending.forget_stale(&mut self.cx);
        self.cancel_transfers(&block);
        report(&mut self.cx, &block, was_member);
        if !durable {
            self.contribute.masks.applied(&mut self.cx, &block);
        }
        if block.seating().is_some() {
            self.seats_changed();
        }
        if let Some(turn) = turn {
            self.follow.spreading.spread(now, &mut self.cx, turn, certified);
        }
        if !durable {
            self.follow.swarm.offer(&mut self.cx, &self.collect, &block, &voters);
        }
        if self.cx.state.control.generation != generation {
            self.renew_signatures(now);
        }
        let was_selected = self.contribute.training.is_drawn();
        self.begin_height(now);
        if was_selected && !durable {
            self.contribute.save_before_rest(&self.cx);
        }
        if was_selected && !durable && counted.contains(&false) {
            self.announce_return();
        }
        self.end_restoring(now);
        if !durable && !self.follow.catch_up.is_behind(self.cx.height()) {
            self.contribute.orders.validations.applied(now, &self.cx, &block);
        }
        self.contribute.orders.judge_now_and_then(&self.cx, &block);
        self.check_completion(now);
    }

    /// Checks that need the block while the head is still its parent.
    fn examine(&mut self, certified: &CertifiedBlock, counted: &[bool], durable: bool) {
        let Session { cx, contribute, collect, decide, follow, restart, .. } = self;
        let block = &certified.block;
        if cx.is_voter() {
            decide.pending.note_contradictions(cx, &collect.slots, block);
        }
        restart.note_counted(block.height, counted);
        if !durable {
            restart.look_for_own(cx, contribute, decide, certified, counted);
        }
        follow.credit.add(&cx.charter, &cx.state.control, block);
        follow.spreading.applied(block.height, Sitting::of(&cx.state.control));
    }

    pub(super) fn check_completion(&mut self, now: Time) {
        let Session { cx, contribute, follow, participation, .. } = self;
        participation.check_completion(now, cx, &mut contribute.orders, &follow.catch_up);
    }

    /// Makes `state` the head. All work in progress for the old head is void.
    pub(super) fn adopt(&mut self, now: Time, head: Hash, state: State) {
        let parent = self.cx.height();
        self.cx.state = state;
        self.note_absent_newcomers(parent);
        self.cx.head = head;
        self.follow.window.advanced(now, self.cx.head_at);
        self.cx.head_at = now;
        self.decide.leave_height(&self.cx);
        self.follow.give_up();
        self.follow.catch_up.advanced(self.cx.height());
        self.restart.progressed(now, &mut self.cx);
    }

    /// Slots and consensus of the height after the head.
    pub(super) fn begin_height(&mut self, now: Time) {
        self.note_heads_of_stragglers();
        let Session { cx, contribute, collect, follow, restart, stepping, .. } = self;
        let early = collect.open_slots(now, cx);
        follow.ciphers.close_circle(cx);
        contribute.masks.begin(cx);
        contribute.set_draws(cx, restart.readiness());
        stepping.begin_batch(now, cx, &mut contribute.training, &mut collect.slots);
        collect.coordinating.begin(now, cx);
        contribute.outgoing.forget_delivered(cx);
        for announcement in early {
            self.announcement_received(now, announcement, Vec::new(), false);
        }
        self.begin_voting(now);
    }

    /// Handles an assembled snapshot by jumping to its state.
    pub(in crate::session) fn assembled(&mut self, now: Time, result: Result<Box<State>, String>) {
        let Some(offer) = self.follow.catch_up.take_snapshot().filter(|_| self.restart.halted.is_none())
        else {
            return;
        };
        match result {
            Ok(state)
                if state.control.height == offer.block.block.height
                    && state.control.height > self.cx.height() =>
            {
                let certifiers = certifiers(&offer, &self.follow.sitting(&self.cx).seats).to_vec();
                let block = offer.block;
                let counted = state.control.member(&self.cx.me).map_or(0, |member| member.counted);
                self.restart.look_for_own_in(
                    &mut self.cx,
                    &mut self.contribute,
                    &mut self.decide,
                    &block,
                    &certifiers,
                    counted,
                );
                self.write_snapshot(now, &block, (*state).clone());
                self.jump(now, block, *state);
            }
            Ok(_) => {}
            Err(error) => self.cx.warn(format!("cannot assemble the snapshot: {error}")),
        }
    }

    /// Adopts a certified state without its history; uncounted local work is dropped.
    fn jump(&mut self, now: Time, block: CertifiedBlock, state: State) {
        let (height, digest) = (block.block.height, block.block.digest);
        let (generation, from) = (self.cx.state.control.generation, self.cx.height());
        self.adopt(now, block.block.hash(), state);
        self.contribute.jumped(&self.cx, from);
        if self.cx.state.control.generation != generation {
            self.renew_signatures(now);
        }
        self.restart.end_repair(&mut self.cx, &mut self.follow.catch_up);
        self.cx.event(Event::Block {
            height,
            digest,
            closed: Vec::new(),
            tokens: self.cx.state.control.counted_tokens,
            counted_bytes: 0,
            last: self.cx.is_complete(),
        });
        self.restart.end_return(now, &mut self.cx);
        self.begin_height(now);
        // What is on the disk may all be older.
        self.end_restoring(now);
        self.check_completion(now);
    }

    fn write_snapshot(&mut self, now: Time, certified: &CertifiedBlock, state: State) {
        let (snapshot, needed) =
            (Snapshot { block: Some(certified.clone()), state }, self.needed_blobs(&BTreeSet::new()));
        self.follow.snapshots.store(now, &mut self.cx, snapshot, needed);
    }

    /// Blobs that are announced and not in the state yet, this peer's own update among them. No slot needs those that are `left_out`.
    fn needed_blobs(&self, left_out: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let Session { cx, contribute, collect, .. } = self;
        let mut roots = &collect.roots_under_way(cx) - left_out;
        roots.extend(self.follow.blobs_ahead(cx));
        roots.extend(self.decide.pending.changes.rollback().map(|rollback| rollback.root));
        if cx.is_federated() {
            roots.extend(contribute.outgoing.blobs().map(|(_, root)| root));
        }
        roots
    }

    /// Gives up the fetches, pushes and contributions that the new head made useless.
    fn cancel_transfers(&mut self, block: &Block) {
        // The closed slot is still among the open ones, and an equal blob may be on its way to another.
        let open = self.collect.slots.blobs().chain(self.contribute.outgoing.blobs());
        let later = open.filter(|(slot, _)| block.closings().all(|closing| closing.slot != *slot));
        let later: BTreeSet<Hash> = later.map(|(_, root)| root).collect();
        // A fetch of an update that came too late would hold up the next slot's pushes, at the pace of the slowest link.
        let mut left_out = &self.collect.slots.roots() - &later;
        for (root, _) in block.counted().filter_map(Payload::blob) {
            left_out.remove(&root);
        }
        let needed = self.needed_blobs(&left_out);
        self.collect.forget_averaged(&mut self.cx, block, &later);
        let mut given_up = self.collect.blobs.keep(&needed, |root| self.follow.catch_up.wants_page(root));
        given_up.extend(self.contribute.outgoing.take_dropped());
        if !given_up.is_empty() {
            self.cx.outputs.push_back(Output::Cancel(given_up));
        }
    }

    /// The voters changed, so the new ones must be sent everything in flight.
    fn seats_changed(&mut self) {
        let Session { cx, contribute, .. } = self;
        contribute.outgoing.resend_now();
        let (height, seats) = (cx.height(), cx.state.control.seats.len());
        let seated = cx.is_voter();
        cx.event(Event::Seats { height, seats, seated });
    }

    /// After a reset, everything in flight is signed again, because signatures belong to a generation.
    fn renew_signatures(&mut self, now: Time) {
        self.collect.slots.forget_announcements();
        let scope = self.cx.scope();
        for signed in self.contribute.outgoing.renew(now, &self.cx.signer, scope) {
            self.cx.persist(Record::Signed(signed.clone()));
            if self.cx.is_voter() {
                self.announcement_received(now, signed, Vec::new(), false);
            }
        }
    }
}
