//! Ends this peer's session: when `stop_at` is reached, or on the commands finish, leave and stop.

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

/// How long a completed session serves peers that have not acknowledged the last block. They may need
/// several requests, and hear of the head only every ten seconds.
const SERVE: Span = Span::seconds(20);
/// How long it serves reachable peers that are still making progress, however slowly, unless the state's download takes
/// longer. Once all peers have exited, they could not get the last block.
const SERVE_MOST: Span = Span::seconds(600);
/// How long a completed session waits for the other sites' validation metrics after one more of them has
/// the last block.
const METRICS_WAIT: Span = Span::seconds(5);
/// How long a request to leave waits for its block.
const LEAVE_TIMEOUT: Span = Span::seconds(10);
/// The interval at which a request to leave is resent.
const LEAVE_RESEND: Span = Span::seconds(1);

/// How this session is ending.
#[derive(Debug)]
pub(in crate::session) enum Ending {
    /// `stop_at` was reached.
    Complete(Complete),
    /// The slot in flight is completed first.
    Finish,
    /// A request to leave has been sent.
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
    /// When the last peer acknowledged it.
    grown: Time,
    /// When a peer that lacks it last reported progress.
    nearer: Time,
}

impl Participation {
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.ending, Some(Ending::Over))
    }

    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self.ending, Some(Ending::Stop))
    }

    /// Completes the slot in flight, then leaves.
    pub(crate) fn finish(&mut self, training: &mut Training) {
        (self.keeps_serving, self.has_downloaders) = (false, false);
        if self.ending.is_none() {
            training.finish();
            self.ending = Some(Ending::Finish);
        }
    }

    /// Asks to leave now.
    pub(crate) fn leave(&mut self, now: Time, cx: &Context, training: &mut Training) {
        (self.keeps_serving, self.has_downloaders) = (false, false);
        if !cx.is_complete() {
            training.set_paused(true, &cx.state);
            self.ending = Some(Ending::Leave { since: now, again: now });
        }
    }

    /// Saves a checkpoint and ends, still a member.
    pub(crate) fn stop(&mut self, orders: &mut Orders) {
        if !self.is_over() {
            self.ending = Some(Ending::Stop);
            orders.request_save();
        }
    }

    pub(crate) fn check_completion(
        &mut self,
        now: Time,
        cx: &mut Context,
        orders: &mut Orders,
        catch_up: &CatchUp,
    ) {
        // A stop must not turn into serving without an end.
        self.keeps_serving &= !self.is_stopping();
        self.has_downloaders &= !self.is_stopping();
        if !cx.is_complete() || matches!(self.ending, Some(Ending::Complete(_) | Ending::Over)) {
            return;
        }
        let height = cx.height();
        // Other peers may have reached it first, and announce that only once.
        let acknowledged = catch_up.who_has(height).collect();
        self.ending = Some(Ending::Complete(Complete { since: now, acknowledged, grown: now, nearer: now }));
        orders.request_evaluation();
        orders.request_save();
        let to = cx.connected.iter().copied().collect();
        cx.send(to, Message::Head { height });
    }

    /// Handles a peer's announced head; `news` is true if it has advanced.
    pub(crate) fn acknowledged(
        &mut self,
        now: Time,
        cx: &Context,
        peer: PeerKey,
        height: Height,
        news: bool,
    ) {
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

    /// The last downloader gets as much time for the result as a peer that was there at the end.
    pub(crate) fn set_downloaders(&mut self, now: Time, has_any: bool) {
        self.has_downloaders = has_any;
        if let Some(Ending::Complete(complete)) = &mut self.ending {
            (complete.since, complete.nearer) = (now, now);
        }
    }

    pub(crate) fn has_acknowledged(&self, peer: &PeerKey) -> bool {
        matches!(&self.ending, Some(Ending::Complete(complete)) if complete.acknowledged.contains(peer))
    }

    /// The members and connected peers that have not acknowledged the last block.
    pub(crate) fn without_result(&self, cx: &Context) -> BTreeSet<PeerKey> {
        let Some(Ending::Complete(complete)) = &self.ending else { return BTreeSet::new() };
        let members = cx.state.control.members.iter().map(|member| member.key);
        let all = members.chain(cx.connected.iter().copied());
        all.filter(|key| *key != cx.me && !complete.acknowledged.contains(key)).collect()
    }

    pub(crate) fn ending_timeout(&self, cx: &Context, done_at: Time) -> Option<Time> {
        match &self.ending {
            Some(Ending::Complete(complete)) => {
                let [all, those_in_reach] = serves_until(cx, complete);
                [complete.grown + METRICS_WAIT, all, those_in_reach]
                    .into_iter()
                    .filter(|at| *at > done_at)
                    .min()
            }
            Some(Ending::Leave { again, .. }) => Some(*again),
            _ => None,
        }
    }

    /// Advances the ending as far as possible. Returns whether to send a request to leave.
    pub(crate) fn drive_ending(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        contribute: &Contribute,
    ) -> bool {
        match &self.ending {
            None | Some(Ending::Over) => {}
            Some(Ending::Complete(_)) if self.keeps_serving || self.has_downloaders => {}
            Some(Ending::Complete(complete)) => {
                let done = contribute.orders.evaluated && contribute.orders.saved;
                let heard = now >= complete.grown + METRICS_WAIT || contribute.metrics.has_heard_metrics(cx);
                if done && heard && !contribute.orders.is_working() && has_served(now, cx, complete) {
                    self.finish_with(cx, Outcome::Complete);
                }
            }
            Some(Ending::Finish) => {
                let is_held = contribute.release.hold(cx).is_some() && !contribute.training.is_in_flight();
                if contribute.training.is_finished() || is_held || readiness.barred {
                    self.ending = Some(Ending::Leave { since: now, again: now });
                    return self.drive_ending(now, cx, readiness, contribute);
                }
            }
            Some(Ending::Leave { since, again }) => {
                if !cx.is_member() || now >= *since + LEAVE_TIMEOUT {
                    self.finish_with(cx, Outcome::Left);
                } else if now >= *again {
                    self.ending = Some(Ending::Leave { since: *since, again: now + LEAVE_RESEND });
                    return true;
                }
            }
            Some(Ending::Stop) => {
                // While the chain is replayed there is nothing to save that is not on disk.
                let saved = contribute.orders.saved || readiness.replaying;
                if saved && !contribute.orders.is_working() {
                    let served = (self.keeps_serving || self.has_downloaders) && cx.is_complete();
                    self.finish_with(cx, if served { Outcome::Complete } else { Outcome::Stopped });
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
    let timeout = cx.longest_download(cx.state.pages()).max(SERVE);
    let all = complete.since + SERVE;
    [all, (complete.nearer + timeout).min(complete.since + SERVE_MOST.max(timeout)).max(all)]
}

/// Whether all peers that can be expected to get the last block have it.
fn has_served(now: Time, cx: &Context, complete: &Complete) -> bool {
    let [all, those_in_reach] = serves_until(cx, complete);
    let lacks = |key: &PeerKey| *key != cx.me && !complete.acknowledged.contains(key);
    let members = cx.state.control.members.iter().map(|member| member.key);
    let in_reach = now < those_in_reach && cx.connected.iter().any(lacks);
    !in_reach && (now >= all || !members.into_iter().any(|key| lacks(&key)))
}
