//! Recovery sequences: after a restart, after state corruption, and after the committee has lost its
//! quorum.

use crate::agreed::block::{Height, Reset};
use crate::basics::identity::{PeerKey, Signed};
use crate::basics::mutant::Mutant;
use crate::basics::time::Time;
use crate::session::Session;
use crate::session::decide::resets::{judge_reset, plan_reset};
use crate::session::event::Recovered;
use crate::session::machines::consensus::WalRecord;
use crate::session::message::{Message, Statements};
use crate::session::readiness::Readiness;

impl Session {
    /// Begins to replay what follows the snapshot at which this peer stands.
    pub(in crate::session) fn replay_from(&mut self, now: Time, recovered: Recovered) {
        self.restart.begin_replay(&self.cx, recovered);
        self.begin_height(now);
        self.end_restoring(now);
        self.check_completion(now);
    }

    /// Ends the replay once the last block on disk is applied.
    pub(super) fn end_restoring(&mut self, now: Time) {
        let Some(restoring) = self.restart.end_replay(&mut self.cx, &mut self.follow.catch_up) else {
            return;
        };
        self.begin_height(now);
        self.contribute.take_up_checkpoint(&mut self.cx, restoring.checkpoint, restoring.counted_since);
        // A peer that starts together with the others is not returning, and has to wait for them.
        if self.cx.height() > 0 || !restoring.signed.is_empty() || !restoring.wal.is_empty() {
            self.contribute.training.come_back();
            let members = self.cx.state.control.members.iter().map(|member| member.key);
            let away = members.filter(|key| *key != self.cx.me && !self.cx.connected.contains(key));
            self.collect.slots.came_back(away);
        }
        for signed in restoring.signed {
            let ready = self.contribute.take_up_announcement(&self.cx, &self.collect.slots, signed);
            self.announce_own(now, ready);
        }
        self.listen(now, restoring.wal);
        if let Some(offer) = restoring.offer {
            self.follow.take_up_snapshot(&mut self.cx, &mut self.collect.blobs, offer);
        }
    }

    /// Starts asking the voters what this key signed, keeping the log of the running height.
    pub(in crate::session) fn listen(&mut self, now: Time, wal: Vec<WalRecord>) {
        let Session { cx, follow, restart, .. } = self;
        restart.begin_listening(now, wal);
        if Mutant::AsksNobody.lives() || restart.continue_listening(now, cx, &follow.catch_up) {
            self.speak_again(now);
        }
    }

    /// Handles a peer's answer about what this key signed.
    pub(in crate::session) fn statements_received(
        &mut self,
        now: Time,
        from: PeerKey,
        statements: Statements,
    ) {
        let Statements { head, votes, proposal, announcements } = statements;
        if !self.restart.heeds_answer(&self.cx, &mut self.follow.catch_up, from, head) {
            return;
        }
        // Other keys' statements are only taken from their authors.
        let votes = votes.into_iter().filter(|vote| vote.by == self.cx.me).map(Message::Vote);
        let proposal = proposal.filter(|(proposal, _)| proposal.by == self.cx.me);
        let proposal = proposal.map(|(proposal, block)| Message::Propose { proposal, block });
        for statement in votes.chain(proposal).collect::<Vec<_>>() {
            self.take_in(now, statement);
        }
        for announcement in announcements {
            self.restart.own_announcement_received(
                &mut self.cx,
                &mut self.contribute,
                &mut self.decide,
                &announcement,
            );
        }
        self.restart.answered(from, head);
    }

    /// Resumes signing, now that everything signed before is known.
    pub(in crate::session) fn speak_again(&mut self, now: Time) {
        let Some(wal) = self.restart.stop_listening(now, &mut self.cx, &mut self.contribute) else { return };
        self.begin_height(now);
        match self.decide.replay_votes(now, &self.cx, self.restart.readiness(), wal) {
            Ok(true) => self.drain_consensus(now),
            Ok(false) => {}
            Err(cause) => {
                self.restart.bar(&mut self.cx, &mut self.contribute.outgoing, &mut self.decide, cause)
            }
        }
        self.decide.take_in_overheard(now, &self.cx, self.restart.readiness());
        self.vote(now);
        // The request was due while nothing could be signed, so no timer is set for it.
        self.participation.ask_to_join(
            now,
            &mut self.cx,
            self.restart.readiness(),
            &mut self.decide.pending,
            &self.follow.catch_up,
        );
    }

    /// Votes at a height that cannot be decided without this voter. It adopts its earlier statements,
    /// from its own log and from other voters, and continues from them.
    pub(in crate::session) fn vote_late(&mut self, now: Time) {
        let Some(met) = self.restart.needed_after_all(now, &self.cx) else { return };
        self.decide.start_over(&self.cx);
        self.begin_height(now);
        self.decide.voting.consensus.adopt_own(now);
        met.into_iter().for_each(|statement| self.decide.voting.consensus.take_in(now, statement));
        self.decide.take_in_overheard(now, &self.cx, self.restart.readiness());
        self.vote(now);
    }

    /// The state here does not lead to the certified block of `height`.
    pub(in crate::session) fn state_is_wrong(&mut self, height: Height, found: &str) {
        let Session { cx, contribute, decide, follow, restart, .. } = self;
        if restart.begin_repair(cx, &mut contribute.training, height, found) {
            decide.candidates.give_up();
            follow.give_up();
            contribute.outgoing.drop_unsigned();
        }
    }

    /// Handles the data reloaded from disk; `Err` if no state can be built from it.
    pub(in crate::session) fn reloaded(&mut self, now: Time, result: Result<Box<Recovered>, String>) {
        let Some((snapshot, recovered)) =
            self.restart.disk_was_read(&mut self.cx, &mut self.follow.catch_up, result)
        else {
            return;
        };
        let head = snapshot.block.as_ref().map_or(self.cx.charter.session, |block| block.block.hash());
        self.adopt(now, head, snapshot.state);
        self.contribute.training.align(&self.cx.state);
        self.decide.start_over(&self.cx);
        self.replay_from(now, *recovered);
    }

    /// Resets the committee at the user's command. The seats go to the `chosen` members, or else to
    /// reachable ones.
    pub(in crate::session) fn reset_committee(&mut self, now: Time, chosen: Option<Vec<PeerKey>>) {
        match self.signed_reset(now, chosen) {
            Err(reason) => self.cx.warn(format!("the reset was not made: {reason}")),
            Ok(reset) => self.take_reset(now, reset),
        }
    }

    /// Why the voters cannot be reset now, to the `chosen` members or else to reachable ones.
    pub fn reset_refusal(&self, now: Time, chosen: Option<Vec<PeerKey>>) -> Option<String> {
        self.signed_reset(now, chosen).err()
    }

    fn signed_reset(&self, now: Time, chosen: Option<Vec<PeerKey>>) -> Result<Signed<Reset>, String> {
        // Listening ends only with a quorum. It goes on with the new voters, before this peer signs anything else.
        let listening = self.restart.recall.listening.as_ref().is_some_and(|it| !it.has_stalled(now));
        plan_reset(
            now,
            &self.cx,
            Readiness { listening, ..self.restart.readiness() },
            &self.follow.catch_up,
            chosen,
        )
    }

    pub(in crate::session) fn reset_received(&mut self, now: Time, from: PeerKey, reset: Signed<Reset>) {
        match judge_reset(&mut self.cx, self.restart.readiness(), &mut self.follow.catch_up, from, &reset) {
            Ok(true) => self.take_reset(now, reset),
            Ok(false) => {}
            Err(reason) => self.restart.halt(&mut self.cx, &mut self.contribute.training, reason),
        }
    }

    fn take_reset(&mut self, now: Time, reset: Signed<Reset>) {
        if self.decide.keep_reset(now, &mut self.cx, reset) {
            self.begin_voting(now);
        }
    }
}
