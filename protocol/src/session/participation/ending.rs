//! Ends: `stop_at` reached, finish, leave, stop.

use std::collections::BTreeSet;

use super::Participation;
use crate::agreed::block::Height;
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::contribute::Contribute;
use crate::session::contribute::orders::Orders;
use crate::session::contribute::training::Training;
use crate::session::event::{Ending as Outcome, Output};
use crate::session::machines::catch_up::CatchUp;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// How long a complete session serves those who did not acknowledge the last block: they may have to
/// ask several times, and are told where the chain ends every ten seconds only.
const SERVE: Span = Span::seconds(20);
/// And those in reach that get nearer to it, however slowly: when all have gone nobody can give it to them.
const SERVE_MOST: Span = Span::seconds(600);
/// How long a complete session waits for the others' word on the last model, once one more of them has it.
const FIGURES: Span = Span::seconds(5);
/// How long a farewell waits for its block.
const FAREWELL: Span = Span::seconds(10);
/// A farewell is repeated after this long.
const FAREWELL_AGAIN: Span = Span::seconds(1);

/// How this session is ending.
#[derive(Debug)]
pub(in crate::session) enum Ending {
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
pub(in crate::session) struct Complete {
    since: Time,
    acknowledged: BTreeSet<PeerKey>,
    /// When the last of them did.
    grown: Time,
    /// When one that lacks it told of a step towards it.
    nearer: Time,
}

impl Participation {
    pub fn is_over(&self) -> bool {
        matches!(self.ending, Some(Ending::Over))
    }

    pub fn is_stopping(&self) -> bool {
        matches!(self.ending, Some(Ending::Stop))
    }

    /// Completes the slot in flight, then leaves.
    pub fn finish(&mut self, training: &mut Training) {
        if self.ending.is_none() {
            training.finish();
            self.ending = Some(Ending::Finish);
        }
    }

    /// Says farewell now.
    pub fn leave(&mut self, now: Time, cx: &Context, training: &mut Training) {
        if !cx.is_complete() {
            training.set_paused(true, &cx.state);
            self.ending = Some(Ending::Leave { since: now, again: now });
        }
    }

    /// Saves a checkpoint and ends, still a member.
    pub fn stop(&mut self, orders: &mut Orders) {
        if !self.is_over() {
            self.ending = Some(Ending::Stop);
            orders.request_save();
        }
    }

    pub fn check_completion(&mut self, now: Time, cx: &mut Context, orders: &mut Orders, catch_up: &CatchUp) {
        if !cx.is_complete() || matches!(self.ending, Some(Ending::Complete(_) | Ending::Over)) {
            return;
        }
        let height = cx.height();
        // Others may have been there first, and say so once.
        let acknowledged = catch_up.who_has(height).collect();
        self.ending = Some(Ending::Complete(Complete { since: now, acknowledged, grown: now, nearer: now }));
        orders.request_evaluation();
        orders.request_save();
        let to = cx.connected.iter().copied().collect();
        cx.send(to, Message::Head { height });
    }

    /// A peer told where its chain ends; `news` if it was not as far before.
    pub fn acknowledged(&mut self, now: Time, cx: &Context, peer: PeerKey, height: Height, news: bool) {
        let last = cx.height();
        let Some(Ending::Complete(complete)) = &mut self.ending else { return };
        if height >= last {
            if complete.acknowledged.insert(peer) {
                complete.grown = now;
            }
        } else if news {
            complete.nearer = now;
        }
    }

    pub fn ending_timeout(&self, cx: &Context, done_at: Time) -> Option<Time> {
        match &self.ending {
            Some(Ending::Complete(complete)) => {
                let [all, those_in_reach] = serves_until(cx, complete);
                [complete.grown + FIGURES, all, those_in_reach].into_iter().filter(|at| *at > done_at).min()
            }
            Some(Ending::Leave { again, .. }) => Some(*again),
            _ => None,
        }
    }

    /// Goes on with an ending, as far as it can. Returns whether a farewell is to be said.
    pub fn drive_ending(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        contribute: &Contribute,
    ) -> bool {
        match &self.ending {
            None | Some(Ending::Over) => {}
            Some(Ending::Complete(complete)) => {
                let done = contribute.orders.evaluated && contribute.orders.saved;
                let heard = now >= complete.grown + FIGURES || contribute.figures.has_heard_figures(cx);
                if done && heard && !contribute.orders.is_working() && has_served(now, cx, complete) {
                    self.finish_with(cx, Outcome::Complete);
                }
            }
            Some(Ending::Finish) => {
                if contribute.training.is_finished() || readiness.barred {
                    self.ending = Some(Ending::Leave { since: now, again: now });
                    return self.drive_ending(now, cx, readiness, contribute);
                }
            }
            Some(Ending::Leave { since, again }) => {
                if !cx.is_member() || now >= *since + FAREWELL {
                    self.finish_with(cx, Outcome::Left);
                } else if now >= *again {
                    self.ending = Some(Ending::Leave { since: *since, again: now + FAREWELL_AGAIN });
                    return true;
                }
            }
            Some(Ending::Stop) => {
                // While the chain is replayed there is nothing to save that is not on disk.
                let saved = contribute.orders.saved || readiness.replaying;
                if saved && !contribute.orders.is_working() {
                    self.finish_with(cx, Outcome::Stopped);
                }
            }
        }
        false
    }

    fn finish_with(&mut self, cx: &mut Context, outcome: Outcome) {
        self.ending = Some(Ending::Over);
        cx.outputs.push_back(Output::Finished(outcome));
    }
}

/// Until when this peer serves others, and until when only those in reach that lack the last block.
fn serves_until(cx: &Context, complete: &Complete) -> [Time; 2] {
    let patience = cx.longest_download(cx.state.pages()).max(SERVE);
    let all = complete.since + SERVE;
    [all, (complete.nearer + patience).min(complete.since + SERVE_MOST).max(all)]
}

/// Whether all have the last block who can be expected to take it.
fn has_served(now: Time, cx: &Context, complete: &Complete) -> bool {
    let [all, those_in_reach] = serves_until(cx, complete);
    let lacks = |key: &PeerKey| *key != cx.me && !complete.acknowledged.contains(key);
    let members = cx.state.control.members.iter().map(|member| member.key);
    let in_reach = now < those_in_reach && cx.connected.iter().any(lacks);
    !in_reach && (now >= all || !members.into_iter().any(|key| lacks(&key)))
}
