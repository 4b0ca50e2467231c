//! Ends: `stop_at` reached, finish, leave, stop.

use std::collections::BTreeSet;

use super::Session;
use super::event::{Command, Ending as Outcome, Output};
use super::message::Message;
use crate::agreed::block::{Block, Height, Leave};
use crate::basics::identity::{Domain, PeerKey};
use crate::basics::time::{Span, Time};

/// How long a complete session serves those who did not acknowledge the last block: they may have to
/// ask several times, and are told where the chain ends every ten seconds only.
const SERVE: Span = Span::seconds(20);
/// And those in reach that get nearer to it, however slowly: when all have gone nobody can give it to them.
const SERVE_MOST: Span = Span::seconds(600);
/// How long a complete session waits for the others' word on the last model, once one more of them has it.
const FIGURES: Span = Span::seconds(5);
/// Rounds after which a house first judges the model on the rows that it held out; it does again after twice as many.
const JUDGED_AFTER: u64 = 50;
/// How long a farewell waits for its block.
const FAREWELL: Span = Span::seconds(10);
/// A farewell is repeated after this long.
const FAREWELL_AGAIN: Span = Span::seconds(1);

/// How this session is ending.
#[derive(Debug)]
pub(super) enum Ending {
    /// `stop_at` was reached.
    Complete(Complete),
    /// The slot in flight is completed first.
    Finish,
    /// A farewell is on its way.
    Leave { since: Time, again: Time },
    /// A checkpoint is saved first.
    Stop,
    /// Nothing more happens.
    Over,
}

/// A session whose last block is here.
#[derive(Debug)]
pub(super) struct Complete {
    since: Time,
    acknowledged: BTreeSet<PeerKey>,
    /// When the last of them did.
    grown: Time,
    /// When one that lacks it told of a step towards it.
    nearer: Time,
}

impl Session {
    pub(super) fn is_over(&self) -> bool {
        matches!(self.ending, Some(Ending::Over))
    }

    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.ending, Some(Ending::Stop))
    }

    /// Whether the head is the session's last block.
    pub(super) fn is_complete(&self) -> bool {
        self.charter.manifest.stop_at.is_some_and(|stop_at| self.state.control.counted_tokens >= stop_at)
    }

    pub(super) fn check_completion(&mut self, now: Time) {
        if !self.is_complete() || matches!(self.ending, Some(Ending::Complete(_) | Ending::Over)) {
            return;
        }
        let height = self.height();
        // Others may have been there first, and say so once.
        let acknowledged = self.catch_up.who_has(height).collect();
        self.ending = Some(Ending::Complete(Complete { since: now, acknowledged, grown: now, nearer: now }));
        (self.contributing.evaluate, self.contributing.evaluated) = (true, false);
        self.contributing.request_save();
        let to = self.connected.iter().copied().collect();
        self.send(to, Message::Head { height });
    }

    /// Houses with rows of their own see how the model does on those that they held out.
    pub(super) fn judge_now_and_then(&mut self, block: &Block) {
        let due =
            |rounds: u64| rounds.is_multiple_of(JUDGED_AFTER) && (rounds / JUDGED_AFTER).is_power_of_two();
        let closed = block.closings().filter(|closing| closing.slot.stream == 0);
        let mut rounds: Vec<u64> = closed.map(|closing| u64::from(closing.slot.ordinal) + 1).collect();
        let known = self.state.control.coordination().filter(|_| !block.merged().is_empty());
        rounds.extend(known.map(|known| known.schedule.version));
        if self.charter.counts_rounds() && rounds.into_iter().any(due) {
            self.contributing.evaluate = true;
        }
    }

    /// A peer told where its chain ends; `news` if it was not as far before.
    pub(super) fn acknowledged(&mut self, now: Time, peer: PeerKey, height: Height, news: bool) {
        let last = self.height();
        let Some(Ending::Complete(complete)) = &mut self.ending else { return };
        if height >= last {
            if complete.acknowledged.insert(peer) {
                complete.grown = now;
            }
        } else if news {
            complete.nearer = now;
        }
    }

    /// Until when this peer serves others, and until when only those in reach that lack the last block.
    fn serves_until(&self, complete: &Complete) -> [Time; 2] {
        let patience = self.longest_download(self.state.pages()).max(SERVE);
        let all = complete.since + SERVE;
        [all, (complete.nearer + patience).min(complete.since + SERVE_MOST).max(all)]
    }

    /// Whether all have the last block who can be expected to take it.
    fn has_served(&self, now: Time, complete: &Complete) -> bool {
        let [all, those_in_reach] = self.serves_until(complete);
        let lacks = |key: &PeerKey| *key != self.me && !complete.acknowledged.contains(key);
        let members = self.state.control.members.iter().map(|member| member.key);
        let in_reach = now < those_in_reach && self.connected.iter().any(lacks);
        !in_reach && (now >= all || !members.into_iter().any(|key| lacks(&key)))
    }

    pub(super) fn command(&mut self, now: Time, command: Command) {
        match command {
            Command::Pause => self.training.set_paused(true, &self.state),
            Command::Resume => self.training.set_paused(false, &self.state),
            Command::VoteAgain => self.vote_again(now),
            Command::Stand(stand) => self.options.stand = Some(stand),
            Command::Reset => self.reset_committee(now, None),
            Command::Finish if self.ending.is_none() => {
                self.training.finish();
                self.ending = Some(Ending::Finish);
            }
            Command::Leave if !self.is_complete() => {
                self.training.set_paused(true, &self.state);
                self.ending = Some(Ending::Leave { since: now, again: now });
            }
            Command::Stop if !self.is_over() => {
                self.ending = Some(Ending::Stop);
                self.contributing.request_save();
            }
            Command::Finish | Command::Leave | Command::Stop => {}
        }
    }

    pub(super) fn ending_timeout(&self) -> Option<Time> {
        match &self.ending {
            Some(Ending::Complete(complete)) => {
                let [all, those_in_reach] = self.serves_until(complete);
                [complete.grown + FIGURES, all, those_in_reach]
                    .into_iter()
                    .filter(|at| *at > self.done_at)
                    .min()
            }
            Some(Ending::Leave { again, .. }) => Some(*again),
            _ => None,
        }
    }

    /// Goes on with an ending, as far as it can.
    pub(super) fn drive_ending(&mut self, now: Time) {
        match &self.ending {
            None | Some(Ending::Over) => {}
            Some(Ending::Complete(complete)) => {
                let done = self.contributing.evaluated && self.contributing.saved;
                let heard = now >= complete.grown + FIGURES || self.has_heard_figures();
                if done && heard && !self.contributing.is_working() && self.has_served(now, complete) {
                    self.finish_with(Outcome::Complete);
                }
            }
            Some(Ending::Finish) => {
                if self.training.is_finished() || self.recall.bar().is_some() {
                    self.ending = Some(Ending::Leave { since: now, again: now });
                    self.drive_ending(now);
                }
            }
            Some(Ending::Leave { since, again }) => {
                if !self.is_member() || now >= *since + FAREWELL {
                    self.finish_with(Outcome::Left);
                } else if now >= *again {
                    self.say_farewell(now, *since);
                }
            }
            Some(Ending::Stop) => {
                // While the chain is replayed there is nothing to save that is not on disk.
                let saved = self.contributing.saved || self.restoring.is_some();
                if saved && !self.contributing.is_working() {
                    self.finish_with(Outcome::Stopped);
                }
            }
        }
    }

    fn say_farewell(&mut self, now: Time, since: Time) {
        self.ending = Some(Ending::Leave { since, again: now + FAREWELL_AGAIN });
        self.ask_to_leave();
        self.vote(now);
    }

    /// Asks the voters to let this peer go.
    pub(super) fn ask_to_leave(&mut self) {
        let leave = Leave { height: self.height() };
        let signed = self.signer.seal(Domain::Leave, self.scope(), leave);
        self.leave_received(signed.clone());
        let voters = self.other_voters();
        self.send(voters, Message::Leave(signed));
    }

    fn finish_with(&mut self, outcome: Outcome) {
        self.ending = Some(Ending::Over);
        self.outputs.push_back(Output::Finished(outcome));
    }

    pub(super) fn resend(&mut self, now: Time) {
        if !self.is_complete() {
            self.resend_announcements(now);
        }
    }

    pub(super) fn resend_timeout(&self) -> Option<Time> {
        if self.is_complete() { None } else { self.contributing.next_resend() }
    }
}
