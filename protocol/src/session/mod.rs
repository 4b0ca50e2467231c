//! The sans-I/O state machine of one peer in one session.
//!
//! # Contract
//! A driver calls [`Session::handle_input`] with whatever happened and the present time, and
//! [`Session::handle_timeout`] when the time that [`Session::next_timeout`] names has come; after each
//! of them it drains [`Session::poll_output`] and acts on the outputs in order. Time never goes back.
//! `Output::Persist` with `sync` is a barrier. After `Output::Finished` the session takes no more input.
//!
//! # Parts
//! Each part owns its state, and may use only the parts above it in this table. It receives the
//! `Context` and whatever else it needs as arguments, never the session, and returns what concerns a
//! later part. `flow/` has the sequences that cross parts, and `machines/` has the self-contained state
//! machines that any part may use.
//!
//! | part | job | inputs and messages |
//! |---|---|---|
//! | [`collect`] | tracks open slots, fetches blobs, decides when to stop waiting | `Announce`, `RoundKey`, `Unmask`, `DropOut`, `Skip`, `TooSlow`, `Finding`, `BlobStored`, `BlobFailed` |
//! | [`contribute`] | trains, encodes, pushes and announces | `WorkDone`, `Pushed`, `HeldOut` |
//! | [`one_byte`] | sequences and follows batches of steps | `Samples`, `List` |
//! | [`decide`] | proposes, checks and votes | `Propose`, `Vote`, `Candidate`, `Join`, `Leave`, `Stand`, `Declare`, `Presence`, `Revoke`, `Change`, `Reset` |
//! | [`follow`] | applies blocks, catches up, keeps snapshots | `Block`, `Blocks`, `Head`, `Snapshot`, `Assembled`, `Circle`, `Pieces` |
//! | `participation` | joins, stands for election, leaves, ends | `Command` |
//! | `restart` | replays the disk, finds out what the key signed, repairs the state | `Statements`, `GetStatements`, `StateDamaged`, `Reloaded` |
//!
//! After every input, each part does what has become possible: follow and decide for as long as the
//! chain advances, then collect, restart, one_byte, contribute and participation.

pub mod collect;
mod context;
pub mod contribute;
pub mod decide;
pub mod event;
mod flow;
pub mod follow;
mod ground;
mod machines;
pub mod message;
mod obstacle;
pub mod one_byte;
mod participation;
mod readiness;
mod restart;
mod status;

use std::sync::Arc;

use crate::agreed::charter::Charter;
use crate::agreed::membership::Convergence;
use crate::agreed::state::State;
use crate::basics::identity::{PeerKey, Signer};
use crate::basics::time::Time;
use collect::Collect;
use context::Context;
use contribute::Contribute;
use decide::Decide;
use event::{Command, Input, Output, Recovered};
use follow::Follow;
use machines::batch::List;
use message::Message;
use one_byte::Stepping;
use participation::{Participation, ask_to_leave};
use restart::Restart;

pub use collect::priorities::{LONGEST_WAIT, Priorities};
pub use context::{Absence, Options, WRITES_PER_DAY};
pub use contribute::release::{Hold, ReleaseRule};
pub use message::credit;
pub use obstacle::Obstacle;
pub use status::Status;

/// One peer in one session.
pub struct Session {
    cx: Context,
    contribute: Contribute,
    collect: Collect,
    decide: Decide,
    follow: Follow,
    restart: Restart,
    stepping: Stepping,
    participation: Participation,
    /// When this peer last did everything that it could.
    done_at: Time,
}

impl Session {
    /// A session that resumes from its folder, or starts from `genesis` if there is no snapshot. An
    /// empty folder does not mean that the key is new too.
    ///
    /// Blocks after the snapshot are applied again from their blobs, then the log of the running height
    /// is replayed (votes and locks come back), then the checkpoint is taken up. Until then, and until
    /// it heard from others (`recall`), this peer neither votes nor contributes.
    /// Unless it `has_trainer`, it also waits for [`Input::TrainerAttached`].
    pub fn restore(
        now: Time,
        charter: Arc<Charter>,
        signer: Signer,
        options: Options,
        genesis: impl FnOnce() -> State,
        mut recovered: Recovered,
        has_trainer: bool,
    ) -> Session {
        let (state, head) = match recovered.snapshot.take() {
            Some(snapshot) => {
                let head = snapshot.block.as_ref().map_or(charter.session, |block| block.block.hash());
                (snapshot.state, head)
            }
            None => (genesis(), charter.session),
        };
        let mut cx = Context::new(now, charter, signer, options, state, head);
        cx.reset = recovered.reset.take();
        cx.charter.manifest.overwriting_warning().into_iter().for_each(|warning| cx.warn(warning));
        let mut session = Session {
            contribute: Contribute::new(&cx),
            collect: Collect::new(&cx),
            decide: Decide::new(&cx),
            follow: Follow::new(&cx),
            restart: Restart::default(),
            stepping: Stepping::default(),
            participation: Participation::default(),
            done_at: now,
            cx,
        };
        if !has_trainer {
            session.trainer_detached();
        }
        session.participation.keeps_serving = session.cx.options.keeps_serving;
        session.restart.remember_bar(&mut session.cx, recovered.bar.take());
        session.follow.snapshots.found(now, &recovered.snapshots);
        session.replay_from(now, recovered);
        session.make_progress(now);
        session
    }

    /// Sets this site's number of training rows. Call it before the first input.
    pub fn declare_rows(&mut self, rows: u32) {
        self.contribute.training.declare(rows);
    }

    /// Holds back every update until it has this many new samples, also where a round would be cut short. Call it before the first input.
    pub fn require_samples(&mut self, samples: u64) {
        self.contribute.training.require_samples(samples);
    }

    /// Seeds the per-round keys of secure aggregation. Call it before the first input, with bytes from the operating
    /// system's random number generator, and never store or reuse them. Without it the keys have no forward secrecy.
    pub fn seed_round_keys(&mut self, entropy: [u8; 32]) {
        self.contribute.masks.seed(entropy);
    }

    /// Shares this peer's validation metrics with the other members. Call it before the first input.
    pub fn tell_others_of_held_out(&mut self) {
        self.contribute.metrics.share_metrics(&self.cx);
    }

    /// Measures the validation loss regularly while the session runs. Call it before the first input.
    pub fn validate_regularly(&mut self) {
        self.contribute.orders.validations.enable(&self.cx);
    }

    /// Restricts among which members this peer releases updates. Call it before the first input.
    pub fn set_release_rule(&mut self, rule: ReleaseRule) {
        self.contribute.masks.expect(&self.cx, rule.expected());
        self.contribute.release = rule;
        self.contribute.set_draws(&mut self.cx, self.restart.readiness());
    }

    /// Why the release rule holds back this peer's updates, if it does.
    pub fn hold(&self) -> Option<Hold> {
        self.contribute.release.hold(&self.cx)
    }

    /// Takes one input; drain the outputs afterwards.
    pub fn handle_input(&mut self, now: Time, input: Input) {
        let matters = self.matters(&input);
        match input {
            Input::Message { from, message } => self.handle_message(now, from, message),
            Input::Connected(peer) => self.peer_connected(now, peer),
            Input::Disconnected(peer) => self.peer_disconnected(peer),
            Input::Restarted(peer) => self.peer_restarted(peer),
            Input::BlobStored(root) => {
                self.follow.page_stored(&mut self.cx, &root);
                self.collect.blob_stored(now, &self.cx, root);
                self.follow.swarm.stored(now, &mut self.cx, &mut self.collect.blobs, &root);
            }
            Input::BlobFailed(root) => {
                self.collect.blobs.failed(now, &root);
                self.follow.blob_failed(&self.cx, root);
            }
            Input::Pushed { root, to } => {
                self.participation.measuring.pushed(now, &mut self.cx, root, &to);
                let ready =
                    self.contribute.outgoing.pushed(now, &mut self.cx, self.restart.readiness(), root, to);
                self.announce_own(now, ready);
            }
            Input::WorkDone(done) => self.engine_answered(now, done),
            Input::RemainderDone(slot, done) => self.remainder_done(now, slot, done),
            Input::Candidate { id, result } => self.candidate_done(now, id, result),
            Input::Assembled(result) => self.assembled(now, result),
            Input::StateDamaged(what) => self.state_is_wrong(self.cx.height() + 1, &what),
            Input::Reloaded(result) => self.reloaded(now, result),
            Input::TrainerAttached { ranks, rows } => self.trainer_attached(ranks, rows),
            Input::TrainerDetached => self.trainer_detached(),
            Input::Command(command) => self.command(now, command),
            Input::Reseat(seats) => self.reset_committee(now, Some(seats)),
            Input::Revoke(key) => self.decide.pending.revoke(&mut self.cx, key),
            Input::Changes(changes) => self.decide.pending.changes.request(&mut self.cx, changes),
            Input::HasDownloaders(has_any) => self.participation.set_downloaders(now, has_any),
        }
        if matters {
            self.make_progress(now);
        }
    }

    /// Whether the input may enable progress. In a large session most do not, such as one of the many
    /// blobs that the next block needs, or the head of a peer that is not ahead.
    fn matters(&self, input: &Input) -> bool {
        match input {
            Input::BlobStored(root) => self.cx.is_voter() || self.follow.may_advance_with(root),
            Input::Message { message: Message::Pieces { .. }, .. } => false,
            Input::Message { from, message: Message::Head { height } } => {
                let news = *height > self.cx.height() || self.cx.state.control.seats.contains(from);
                let may_end_hold = self.collect.slots.held_until.is_some_and(|until| until > self.done_at);
                news || may_end_hold || self.cx.is_complete() || self.participation.ending.is_some()
            }
            _ => true,
        }
    }

    /// Acts on the time that `next_timeout` named.
    pub fn handle_timeout(&mut self, now: Time) {
        let Session { cx, contribute, decide, restart, .. } = self;
        if restart.readiness().can_vote(cx) {
            decide.voting.consensus.handle_timeout(now);
        }
        contribute.outgoing.resend(now, cx);
        self.make_progress(now);
    }

    /// The next thing to do, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.cx.outputs.pop_front().or_else(|| self.cx.notices.pop_front())
    }

    /// When to call `handle_timeout`, if nothing else happens before.
    pub fn next_timeout(&self) -> Option<Time> {
        let Session { cx, contribute, collect, decide, follow, restart, stepping, participation, .. } = self;
        if participation.is_over() {
            return None;
        }
        let fetches = collect.blobs.timeouts();
        let [join, stand] = participation.timeouts(cx, restart.readiness());
        let voting = restart.readiness().can_vote(cx).then(|| decide.timeouts(cx, collect));
        let spread = follow.spreading.timeout();
        let some = [
            join,
            stand,
            participation.declaring.timeout(cx, restart.readiness()),
            spread,
            follow.swarm.timeout(),
            follow.catch_up.next_timeout(),
            participation.ending_timeout(cx, self.done_at),
            contribute.outgoing.next_push(),
            contribute.masks.timeout(),
            contribute.training.timeout(),
        ];
        let some = some
            .into_iter()
            .flatten()
            .chain(restart.recall.timeouts())
            .chain(stepping.timeouts(cx, contribute.training.batch()));
        // What was due when this peer last did all it could waits for an input, not for time.
        let pending = some.chain(fetches).chain(voting.into_iter().flatten());
        let pending = pending.filter(|at| *at > self.done_at).min();
        let consensus =
            restart.readiness().can_vote(cx).then(|| decide.voting.consensus.next_timeout()).flatten();
        let resend = contribute.outgoing.next_resend().filter(|_| !cx.is_complete());
        [pending, consensus, Some(follow.next_beacon), resend].into_iter().flatten().min()
    }

    /// Makes all possible progress, in the order of the data flow.
    fn make_progress(&mut self, now: Time) {
        if self.participation.is_over() {
            return;
        }
        let push_time = self.contribute.outgoing.push_time(now);
        self.collect.slots.set_push_time(push_time);
        self.participation.push_time = push_time;
        loop {
            let height = self.cx.height();
            self.apply_next(now);
            self.collect.slots.note_whole(now);
            self.vote(now);
            if self.cx.height() == height {
                break;
            }
        }
        self.collect.fetch_missing(now, &mut self.cx);
        self.decide.pending.changes.fetch_rollback(now, &mut self.cx, &mut self.collect.blobs);
        self.ask_others_for_more(now);
        if self.restart.continue_listening(now, &mut self.cx, &self.follow.catch_up) {
            self.speak_again(now);
        }
        self.vote_late(now);
        // The clock decides the engine's next command, and that command decides whether this peer will be in time.
        self.announce_skips(now);
        self.work(now);
        self.announce_skips(now);
        if self.send_mask_message(now) {
            self.vote(now);
        }
        self.contribute.outgoing.push_encoded(now, &mut self.cx, &self.collect);
        if self.participation.drive_ending(now, &mut self.cx, self.restart.readiness(), &self.contribute) {
            ask_to_leave(&mut self.cx, &mut self.decide.pending);
            self.vote(now);
        }
        self.follow.spreading.spread_due(now, &mut self.cx);
        self.beacon(now);
        self.done_at = now;
    }

    fn handle_message(&mut self, now: Time, from: PeerKey, message: Message) {
        let Session { cx, contribute, collect, decide, follow, restart, stepping, participation, .. } = self;
        if cx.voters().contains(&from) && !message.is_notice() {
            cx.hear(now, from);
        }
        match message {
            Message::Announce { announcement, .. } if announcement.by == cx.me => {
                restart.own_announcement_received(cx, contribute, decide, &announcement);
            }
            Message::Announce { announcement, mirrors, relay } => {
                self.announcement_received(now, announcement, mirrors, relay)
            }
            Message::Propose { .. } | Message::Vote(_) => self.statement_received(now, from, message),
            Message::Block(certified) => {
                restart.look_for_branch(cx, &mut contribute.training, &certified);
                follow.certified_received(cx, from, certified);
            }
            Message::Join(join) => decide.pending.join_received(cx, join),
            Message::Leave(leave) => decide.pending.leave_received(cx, leave),
            Message::Stand(statement) => decide.pending.stand_received(cx, statement),
            Message::Declare(statement) => decide.pending.declaration_received(cx, statement),
            Message::Change(request) => decide.pending.change_received(cx, request),
            Message::Changes(requests) => decide.pending.changes.group_received(cx, from, requests),
            Message::Skip(slot) => collect.slots.skipped(cx.ground(), from, slot),
            Message::TooSlow(peer) => collect.slow_links.received(cx, from, peer),
            Message::Presence(presence) => decide.elections.presence_received(cx, from, presence),
            Message::Reset(reset) => self.reset_received(now, from, reset),
            Message::Revoke(statement) => decide.pending.revocation_received(cx, statement),
            Message::RoundKey(key) => collect.masked.key_received(cx, from, key),
            Message::Unmask(shares) => collect.masked.shares_received(cx, shares),
            Message::DropOut { slot } => collect.dropout_received(cx, from, slot),
            Message::HeldOut(statement) => contribute.metrics.received(cx, &statement),
            Message::Finding(finding) => {
                if let Some(evidence) = collect.finding_received(cx, from, finding) {
                    decide.pending.keep_evidence(cx, evidence);
                }
            }
            Message::Pieces { height, missing } => {
                follow.swarm.received(now, cx, &mut collect.blobs, from, (height, missing))
            }
            Message::Circle(statement) => follow.ciphers.circle_received(cx, statement),
            Message::Head { height } => {
                collect.slots.came(&from);
                collect.head_reported(now, cx, from, height);
                let news = follow.head_received(cx, from, height);
                participation.acknowledged(now, cx, from, height, news);
            }
            Message::Blocks(reply) => {
                for certified in &reply.blocks {
                    restart.look_for_branch(cx, &mut contribute.training, certified);
                }
                follow.blocks_received(now, cx, from, reply);
            }
            Message::Snapshot(offer) => follow.snapshot_received(cx, &mut collect.blobs, from, offer),
            Message::Samples { slot, step, bytes } => {
                stepping.samples_received(now, cx, contribute.training.batch(), from, (slot, step), bytes)
            }
            Message::List { slot, step, listed, bytes } => stepping.list_received(
                now,
                cx,
                &mut contribute.training,
                &mut collect.slots,
                from,
                (slot, step, List { listed, bytes }),
            ),
            Message::GetStatements => restart.statements_asked(cx, &collect.slots, decide, from),
            Message::Statements(statements) => self.statements_received(now, from, *statements),
            // Answered by the driver.
            Message::GetBlocks { .. }
            | Message::GetSnapshot { .. }
            | Message::GetManifest
            | Message::GetCredit(_)
            | Message::Downloading(_)
            | Message::GetUnreached
            | Message::GetLabels
            | Message::GetPeers => {}
            // Read by the driver.
            Message::Hello { .. }
            | Message::Manifest(_)
            | Message::Peers(_)
            | Message::Credit(_)
            | Message::DialBack
            | Message::Validation(..)
            | Message::Downloaders(_)
            | Message::Unreached(_)
            | Message::Labels(_)
            | Message::Follower(_)
            | Message::Show(_)
            | Message::Redeemed { .. }
            | Message::Refused => {}
        }
    }

    fn command(&mut self, now: Time, command: Command) {
        match command {
            Command::Pause => self.contribute.training.set_paused(true, &self.cx.state),
            Command::Resume => {
                // A limit that lifts its own pause must not restart a session that has converged.
                if self.cx.state.control.has_converged() && !self.contribute.training.is_paused() {
                    self.participation.declaring.conclude(&self.cx, Convergence::Pending);
                }
                self.contribute.training.set_paused(false, &self.cx.state);
            }
            Command::VoteAgain => {
                if self.restart.lift_bar(&mut self.cx, &mut self.contribute.training) {
                    self.listen(now, Vec::new());
                }
            }
            Command::Stand(stand) => self.cx.options.stand = Some(stand),
            Command::Reset => self.reset_committee(now, None),
            Command::Finish => self.participation.finish(&mut self.contribute.training),
            Command::Leave => self.participation.leave(now, &self.cx, &mut self.contribute.training),
            Command::Stop => self.participation.stop(&mut self.contribute.orders),
        }
    }
}
