//! Passes a contribution between the parts, from the engine's result to a decided block.

use crate::agreed::block::{Announcement, Slot};
use crate::agreed::state::State;
use crate::agreed::transition::{self, CandidateError, Computed};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::Time;
use crate::session::Session;
use crate::session::collect::long_updates::Occasion;
use crate::session::contribute::orders::Product;
use crate::session::contribute::outgoing::Ready;
use crate::session::decide::candidates::Purpose;
use crate::session::decide::voting::Decision;
use crate::session::event::Waiting;
use crate::session::follow::applying::compare_digests;
use crate::session::machines::worker::WorkDone;
use crate::session::message::Message;
use crate::session::one_byte::auditing::audited;

impl Session {
    /// Advances the batch of steps and keeps the engine busy.
    pub(in crate::session) fn work(&mut self, now: Time) {
        let Session { cx, contribute, collect, follow, restart, stepping, participation, .. } = self;
        collect.spot_checks.is_enabled =
            cx.is_voter() && cx.options.contribute && !contribute.training.is_paused();
        stepping.make_progress(now, cx, &mut contribute.training, &mut collect.slots);
        if contribute.drive_engine(
            now,
            cx,
            restart.readiness(),
            participation.is_stopping(),
            &follow.catch_up,
        ) {
            let ready =
                stepping.contribute_batch(now, cx, restart.readiness(), &mut contribute.training, collect);
            self.announce_own(now, ready);
        }
    }

    /// Sends this site's round key, shares or withdrawal to the voters, if that is due. Returns whether it was.
    pub(in crate::session) fn send_mask_message(&mut self, now: Time) -> bool {
        let Session { cx, contribute, restart, .. } = self;
        let readiness = restart.readiness();
        let is_idle = matches!(contribute.waiting, Waiting::Paused | Waiting::Stopped | Waiting::Spent);
        if is_idle && !contribute.training.is_in_flight() {
            contribute.masks.withdraw();
        }
        if !readiness.may_sign() || readiness.replaying {
            return false;
        }
        let Some(message) = contribute.masks.poll_message(now, cx) else { return false };
        let (me, voters) = (cx.me, cx.other_voters());
        cx.send(voters, message.clone());
        if cx.is_voter() {
            self.handle_message(now, me, message);
        }
        true
    }

    pub(in crate::session) fn engine_answered(&mut self, now: Time, done: WorkDone) {
        let Session { cx, contribute, collect, participation, .. } = self;
        let product = contribute.work_done(now, cx, participation.is_stopping(), &mut collect.slots, done);
        self.pass_on(now, product);
    }

    pub(in crate::session) fn remainder_done(&mut self, now: Time, slot: Option<Slot>, done: WorkDone) {
        let product =
            self.contribute.remainder_done(now, &mut self.cx, self.participation.is_stopping(), slot, done);
        self.pass_on(now, product);
    }

    fn pass_on(&mut self, now: Time, product: Option<Product>) {
        let Session { cx, contribute, collect, decide, restart, stepping, .. } = self;
        match product {
            Some(Product::Update { slot, work, bytes }) => {
                let ready = contribute.encoded(now, cx, restart.readiness(), collect, (slot, work), bytes);
                self.announce_own(now, ready);
            }
            Some(Product::Samples { slot, step, member, found }) if member == cx.me => {
                stepping.measured(now, cx, &mut contribute.training, slot, step, found)
            }
            Some(Product::Samples { slot, step, member, found }) => {
                audited(&mut contribute.training, slot, step, member, found)
            }
            Some(Product::Score { check, took, score }) => {
                if let Some(evidence) = collect.end_check(now, cx, &check, took, score) {
                    decide.pending.keep_evidence(cx, evidence);
                }
            }
            None => {}
        }
    }

    /// An own contribution is announced: to this peer as to any other voter, then to the others.
    pub(in crate::session) fn announce_own(&mut self, now: Time, ready: Option<Ready>) {
        let Some(ready) = ready else { return };
        if self.cx.is_voter() {
            self.collect_announcement(now, &ready.signed, &[]);
        }
        self.contribute.outgoing.announce(now, &mut self.cx, ready);
    }

    /// Returns whether a voter accepts the announcement as new. If it contradicts an earlier one, the evidence is kept.
    fn collect_announcement(
        &mut self,
        now: Time,
        signed: &Signed<Announcement>,
        mirrors: &[PeerKey],
    ) -> bool {
        let Session { cx, contribute, collect, decide, .. } = self;
        let accepted = collect.receive_announcement(now, cx, contribute.training.batch(), signed, mirrors);
        accepted.unwrap_or_else(|evidence| {
            decide.pending.keep_evidence(cx, *evidence);
            false
        })
    }

    /// Handles an announcement from another peer.
    pub(in crate::session) fn announcement_received(
        &mut self,
        now: Time,
        announcement: Signed<Announcement>,
        mirrors: Vec<PeerKey>,
        relay: bool,
    ) {
        if !self.cx.is_voter() || self.restart.restoring.is_some() || self.cx.is_complete() {
            return;
        }
        if self.collect_announcement(now, &announcement, &mirrors) && relay {
            let (cx, author) = (&mut self.cx, announcement.by);
            let to = cx.other_voters().into_iter().filter(|key| *key != author).collect();
            cx.send(to, Message::Announce { announcement, mirrors, relay: false });
        }
    }

    /// Everything a voter can do now.
    pub(in crate::session) fn vote(&mut self, now: Time) {
        if !self.restart.readiness().can_vote(&self.cx) {
            return;
        }
        self.decide.enter(now, &self.cx, &self.collect);
        self.drain_consensus(now);
        self.decide.check_proposals(now, &mut self.cx, self.contribute.training.batch(), &mut self.collect);
        self.decide.propose(now, &mut self.cx, self.contribute.training.batch(), &self.collect);
        self.drain_consensus(now);
    }

    pub(super) fn begin_voting(&mut self, now: Time) {
        if self.decide.start_height(now, &mut self.cx, self.restart.readiness()) {
            self.drain_consensus(now);
        }
    }

    pub(super) fn drain_consensus(&mut self, now: Time) {
        match self.decide.drain(now, &mut self.cx, &self.collect.slots) {
            Some(Decision::Block(certified)) => {
                self.follow.decided(certified);
                self.apply_next(now);
            }
            Some(Decision::KeyInUseElsewhere(height)) => self.restart.met_own(
                &mut self.cx,
                &mut self.contribute,
                &mut self.decide,
                &format!("something at height {height}"),
            ),
            None => {}
        }
    }

    /// Handles an unverified proposal or vote. A voter passes it to consensus. A peer that is not voting
    /// checks it for its own key and records the others' statements.
    pub(in crate::session) fn statement_received(&mut self, now: Time, from: PeerKey, statement: Message) {
        let Some((by, height)) = statement.statement() else { return };
        if self.follow.is_welcome(now, &mut self.cx, from, by, height) {
            if from == by {
                self.collect.slots.reached(&by, height.saturating_sub(1));
            }
            self.take_in(now, statement);
        }
    }

    pub(super) fn take_in(&mut self, now: Time, statement: Message) {
        let Session { cx, contribute, decide, restart, .. } = self;
        if restart.readiness().can_vote(cx) {
            decide.voting.consensus.take_in(now, statement);
        } else if statement.statement().is_some_and(|(by, _)| by == cx.me) {
            restart.look_for_own_statement(cx, contribute, decide, statement);
        } else {
            decide.overhear(now, cx, restart.readiness(), statement);
        }
    }

    /// A candidate state was computed.
    pub(in crate::session) fn candidate_done(
        &mut self,
        now: Time,
        id: u64,
        result: Result<Computed, CandidateError>,
    ) {
        let Some(purpose) = self.decide.candidates.finished(id) else { return };
        let occasion = match purpose {
            Purpose::Propose { .. } => Occasion::OwnProposal,
            _ if self.restart.restoring.is_some() => Occasion::Replay,
            _ => Occasion::OtherBlock,
        };
        let mut sizes = result.iter().flat_map(|computed| computed.sizes.iter());
        if !sizes.all(|sizes| self.collect.review_sizes(&mut self.cx, sizes.clone(), occasion)) {
            return;
        }
        let pieces = result.as_ref().map(Computed::roots).unwrap_or_default();
        let result = result.map(|computed| self.take_by_products(&purpose, &pieces, computed));
        match (&purpose, &result) {
            (_, Err(CandidateError::Missing { root, reason, .. })) => {
                self.collect.blob_lost(now, &mut self.cx, *root, reason)
            }
            (_, Err(error @ CandidateError::Damaged { .. })) => {
                return self.state_is_wrong(self.cx.height() + 1, &error.to_string());
            }
            (_, Err(error @ CandidateError::FloatEnvironment)) => {
                return self.restart.halt(&mut self.cx, &mut self.contribute.training, error.to_string());
            }
            (Purpose::Propose { .. }, Err(error))
            | (Purpose::Check(_), Err(error @ CandidateError::Doubted { .. })) => self.exclude(error),
            _ => {}
        }
        match (purpose, result) {
            (Purpose::Propose { height, attempt, mut items }, Ok(state)) => {
                transition::name_result(&mut items, pieces);
                self.decide.proposal_ready(now, &self.cx, height, attempt, items, state);
            }
            (Purpose::Propose { .. }, Err(_))
            | (Purpose::Apply { .. }, Err(CandidateError::Missing { .. })) => {}
            (Purpose::Check(proposed), result) => {
                self.decide.proposal_checked(now, &mut self.cx, proposed, result, &pieces)
            }
            (Purpose::Apply { certified, .. }, result) => {
                self.conclude(now, compare_digests(certified, result))
            }
        }
    }

    /// Stores a job's result and queues its spot check. The pieces are durable before this voter votes, so a quorum can
    /// serve every certified result.
    fn take_by_products(&mut self, purpose: &Purpose, roots: &[Hash], computed: Computed) -> State {
        let Session { cx, contribute, collect, decide, .. } = self;
        if !matches!(purpose, Purpose::Check(proposed) if proposed.block.result() != roots) {
            computed.pieces.into_iter().for_each(|(root, bytes)| collect.store(cx, root, bytes));
        }
        if let Some((check, update)) = decide.candidates.check.take().zip(computed.sample) {
            let work = collect.spot_checks.begin(cx, &check, update);
            contribute.orders.check = Some((check, work));
        }
        computed.state
    }

    /// A contribution turned out not to be usable: propose without it.
    fn exclude(&mut self, error: &CandidateError) {
        let Session { cx, contribute, collect, stepping, .. } = self;
        cx.warn(format!("contribution excluded: {error}"));
        match error {
            CandidateError::Doubted { member, slot, step, signed } => {
                stepping.doubt(
                    cx,
                    contribute.training.batch(),
                    &mut collect.slots,
                    (*slot, *member),
                    (*step, *signed),
                    error.to_string(),
                );
            }
            CandidateError::Contribution { member, slot, reason } => {
                collect.slots.reject(*slot, member, reason.to_string());
                collect.coordinating.refuse_update(member);
            }
            // Each contribution alone is finite, so none can be blamed.
            CandidateError::NotFinite(slot) => collect.slots.reject_all(*slot, &error.to_string()),
            CandidateError::Missing { .. }
            | CandidateError::Damaged { .. }
            | CandidateError::FloatEnvironment => {}
        }
    }
}
