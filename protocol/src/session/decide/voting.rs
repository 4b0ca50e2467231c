//! Drives consensus: decides when a voter enters a height, and acts on the outputs of consensus.

use super::Decide;
use super::consensus::{Consensus, ConsensusOutput, Timeouts, WalRecord};
use crate::agreed::block::{Attempt, CertifiedBlock, Height, Step};
use crate::agreed::charter::Charter;
use crate::basics::identity::{PeerKey, Signer};
use crate::basics::time::{Span, Time};
use crate::session::collect::Collect;
use crate::session::collect::masked::shares_deadline;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::event::{Output, Record};
use crate::session::readiness::Readiness;

/// Joins, leaves and bans alone trigger a block only this long after the previous one.
const STATEMENTS_WAIT: Span = Span::seconds(1);
/// While a peer may be joining a lone member, blocks are at least this far apart, ...
const JOINING_INTERVAL: Span = Span::millis(500);
/// ... for at most this long after it has connected.
const JOINING_TIME: Span = Span::seconds(60);
/// The most that measured work adds to the wait for a proposal.
const MAX_EXTRA: Span = Span::seconds(60);

/// What consensus found that concerns other parts.
pub(in crate::session) enum Decision {
    /// The block after the head.
    Block(CertifiedBlock),
    /// This peer's key signed something at this height in another process.
    KeyInUseElsewhere(Height),
}

/// This peer's part in the committee.
pub(in crate::session) struct Voting {
    pub consensus: Consensus,
    /// The attempt for which this peer owes a proposal, and since when.
    pub(super) proposing: Option<(Height, Attempt, Time)>,
    /// How long fetching and aggregating lately took, for a proposal or a check of one.
    work: Span,
}

impl Voting {
    pub(crate) fn new(charter: &Charter, signer: &Signer) -> Voting {
        let known = charter.cache.signatures.clone();
        let consensus = Consensus::new(Some(signer.clone()), charter.session, known, Timeouts::default());
        Voting { consensus, proposing: None, work: Span::ZERO }
    }

    /// Records the duration of a proposal or its check, as a decaying maximum.
    pub(crate) fn took(&mut self, now: Time, since: Option<Time>) {
        let Some(since) = since else { return };
        let faded = Span(self.work.0 - self.work.0 / 8);
        self.work = now.since(since).max(faded);
    }

    /// What the wait for a proposal needs on top: the proposer's work, then this voter's.
    fn propose_extra(&self) -> Span {
        self.work.times(2).min(MAX_EXTRA)
    }
}

impl Decide {
    /// Begins consensus on the height after the head. Returns whether this peer takes part.
    pub(crate) fn start_height(&mut self, now: Time, cx: &mut Context, readiness: Readiness) -> bool {
        self.voting.proposing = None;
        if !readiness.can_vote(cx) {
            return false;
        }
        self.elections.begin_presence(cx, readiness);
        self.voting.consensus.set_propose_extra(self.voting.propose_extra());
        self.voting.consensus.start_height(now, cx.height() + 1, cx.generation(), cx.head, cx.seats());
        true
    }

    /// Enters the height once there is something to decide, and skips proposers that are gone.
    pub(crate) fn enter(&mut self, now: Time, cx: &Context, collect: &Collect) {
        if !self.voting.consensus.is_entered() && self.wants_height(now, cx, collect) {
            self.voting.consensus.enter(now);
        }
        let proposer = self.voting.consensus.proposer(self.voting.consensus.attempt());
        // Only in the first round of attempts: voters that take each other for stragglers must still decide.
        let is_early = (self.voting.consensus.attempt() as usize) < cx.voters().len();
        let lags = |key: &PeerKey| is_early && *key != cx.me && collect.slots.lags(key, cx.height());
        if proposer
            .is_some_and(|key| collect.slots.is_gone(&key) && !cx.connected.contains(&key) || lags(&key))
        {
            self.voting.consensus.pass_over_proposer(now);
        }
    }

    /// No exchange slows a lone member down, so with a short period it could make updates faster than its link carries them to a joiner.
    fn earliest_block(&self, cx: &Context) -> Option<Time> {
        let is_alone = cx.charter.features.full_work && cx.state.control.members.len() == 1;
        let has_joiner = !cx.connected.is_empty() && cx.head_at < self.connected_at + JOINING_TIME;
        (is_alone && has_joiner).then(|| cx.head_at + JOINING_INTERVAL)
    }

    fn wants_height(&self, now: Time, cx: &Context, collect: &Collect) -> bool {
        if let Some(due) = self.reset_due(cx) {
            return now >= due;
        }
        if self.earliest_block(cx).is_some_and(|at| now < at) {
            return false;
        }
        let sums = cx.charter.is_masked() && !collect.slot_items(now, cx).is_empty();
        if sums || cx.state.control.gathered().is_some() {
            // Nothing else is decided until the pending sum is unmasked.
            return sums;
        }
        (self.pending.has_statements(&collect.blobs) && now >= cx.head_at + STATEMENTS_WAIT)
            || !cx.charter.is_masked() && collect.slots.wants_height(now, cx.ground())
            || collect.has_arrivals(now, cx)
            || now >= cx.head_at + cx.charter.manifest.heartbeat
    }

    /// When this voter looks again at what it waits for, beside the timers of consensus.
    pub(crate) fn timeouts(&self, cx: &Context, collect: &Collect) -> Vec<Time> {
        let entered = self.voting.consensus.is_entered();
        let mut times = Vec::new();
        if !entered || self.has_deferred() {
            times = collect.slots.deadlines(cx.ground()).collect();
            times.extend(shares_deadline(cx));
            times.extend(collect.coordinating.next_group_timeout(cx));
            times.extend(collect.slots.ends_of_objections(cx.ground()));
        }
        if !entered {
            times.extend(self.reset_due(cx));
            times.extend(self.earliest_block(cx));
            times.push(cx.head_at + cx.charter.manifest.heartbeat);
            if self.pending.has_statements(&collect.blobs) {
                times.push(cx.head_at + STATEMENTS_WAIT);
            }
        }
        times
    }

    fn has_deferred(&self) -> bool {
        self.voting.proposing.is_some() || !self.candidates.checking.is_empty()
    }

    /// Acts on what consensus says, up to what concerns other parts.
    pub(crate) fn drain(&mut self, now: Time, cx: &mut Context, slots: &Slots) -> Option<Decision> {
        while let Some(output) = self.voting.consensus.poll_output() {
            match output {
                ConsensusOutput::Persist { record, sync } => {
                    cx.outputs.push_back(Output::Persist { record: Record::Wal(record), sync });
                }
                ConsensusOutput::Broadcast(message) => {
                    let to = cx.other_voters();
                    cx.send(to, message);
                }
                ConsensusOutput::Tell { to, message } => cx.send(vec![to], message),
                ConsensusOutput::NeedBlock { height, attempt } => {
                    self.voting.proposing = Some((height, attempt, now));
                }
                ConsensusOutput::CheckBlock { block } => self.proposal_to_check(now, cx, slots, block),
                ConsensusOutput::Decided(certified) => {
                    if certified.block.height == cx.height() + 1 {
                        return Some(Decision::Block(certified));
                    }
                }
                ConsensusOutput::Evidence(evidence) => self.pending.keep_evidence(cx, evidence),
                ConsensusOutput::Entered => {}
                ConsensusOutput::KeyInUseElsewhere { height, .. } => {
                    return Some(Decision::KeyInUseElsewhere(height));
                }
            }
        }
        None
    }

    /// Replays the vote log if its height is still undecided. Returns whether it did.
    pub(crate) fn replay_votes(
        &mut self,
        now: Time,
        cx: &Context,
        readiness: Readiness,
        wal: Vec<WalRecord>,
    ) -> Result<bool, String> {
        let next = cx.height() + 1;
        let wal: Vec<WalRecord> = wal.into_iter().filter(|record| record.height() == next).collect();
        let said = wal.iter().filter_map(|record| match record {
            WalRecord::OwnVote(vote) => Some(vote.content.clone()),
            _ => None,
        });
        self.resets.said.extend(said.filter(|vote| vote.step == Step::Precommit));
        if wal.is_empty() || !readiness.can_vote(cx) {
            return Ok(false);
        }
        if let Err(error) = self.voting.consensus.replay(now, wal) {
            return Err(format!("the vote log cannot be replayed ({error})"));
        }
        Ok(true)
    }
}
