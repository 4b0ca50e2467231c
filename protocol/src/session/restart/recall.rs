//! Detects a folder that has forgotten something that its key signed, and prevents equivocation.
//!
//! If a peer sees a statement by its own key that is not in its folder, the folder was restored from an
//! older copy. Continuing could make it equivocate and be banned. So a voter signs nothing but a request
//! to leave until its user confirms that the newer folder is gone, and a non-voting contributor skips
//! the slots that are open at that time. A voter that is allowed to resume signs nothing for the height
//! and slots that were open at that moment, unless the others cannot proceed without it.
//!
//! For slots that opened after it began signing, a process knows all of its key's statements. Any other
//! must come from a second process with a copy of the folder. This process then stops contributing, or
//! the key would be banned.

use std::collections::BTreeSet;

use super::Restart;
use super::listening::{BEYOND, Listening};
use crate::agreed::block::{Attempt, Height, Slot};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::mutant::Mutant;
use crate::basics::time::{Span, Time};
use crate::session::context::{Context, MAX_IN_REACH};
use crate::session::contribute::Contribute;
use crate::session::contribute::outgoing::Outgoing;
use crate::session::contribute::training::Training;
use crate::session::decide::Decide;
use crate::session::event::{Bar, Record};
use crate::session::machines::consensus::WalRecord;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// If a height stays undecided for this long, it needs the vote of a voter that would rather skip it.
const NEEDED: Span = Span::seconds(30);
/// Votes and proposals of this key that are kept.
const MAX_MET: usize = 16;

/// What is known of this key's past.
#[derive(Debug, Default)]
pub(in crate::session) struct Recall {
    pub listening: Option<Listening>,
    /// Who was asked for statements and did not answer yet.
    pub asked: BTreeSet<PeerKey>,
    bar: Option<Bar>,
    /// The user lifted the bar. Until the height and slots that were open then have ended, statements
    /// that this key made elsewhere do not bar it again. On disk this is a lifted bar.
    returning: bool,
    /// When the running height is voted on after all.
    late: Option<Time>,
    /// Votes are made from this height on.
    vote_from: Height,
    /// Contributions are made to later slots than this ordinal's.
    contribute_after: Option<u32>,
    /// Slots after this one opened after this process began signing.
    signs_after: Option<u32>,
    /// Another process signs with this key now.
    pub twin: bool,
    /// The latest slot for which this peer saw an own contribution that is not in this folder.
    met_slot: Option<u32>,
    /// This peer saw a statement by its key that is not in this folder.
    forgetful: bool,
    /// Votes and proposals of this key that it made, or that others showed, while it does not vote.
    met: Vec<Message>,
}

impl Recall {
    pub(crate) fn bar(&self) -> Option<&Bar> {
        self.bar.as_ref()
    }

    /// Whether a slot opened after this process began signing.
    pub(super) fn knows_all_of(&self, ordinal: u32) -> bool {
        self.signs_after.is_some_and(|last| ordinal > last)
    }

    /// The chain advanced.
    pub(crate) fn progressed(&mut self, now: Time) {
        if let Some(listening) = &mut self.listening {
            listening.progressed(now);
        }
    }

    pub(crate) fn timeouts(&self) -> impl Iterator<Item = Time> {
        self.listening.iter().flat_map(Listening::timeouts).chain(self.late)
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "peers asked for statements", self.asked.len(), MAX_IN_REACH);
        report_size(to, "own statements met", self.met.len(), MAX_MET);
        if let Some(listening) = &self.listening {
            listening.holdings(to);
        }
    }

    /// Keeps the latest ones.
    pub(super) fn keep_met(&mut self, statement: Message) {
        if self.met.contains(&statement) {
            return;
        }
        self.met.push(statement);
        self.met.sort_by_key(position);
        self.met.drain(..self.met.len().saturating_sub(MAX_MET));
    }
}

impl Restart {
    /// What this peer may sign and do at this moment.
    pub(crate) fn readiness(&self) -> Readiness {
        Readiness {
            replaying: self.restoring.is_some(),
            repairing: self.repair.is_going_on(),
            halted: self.halted.is_some(),
            listening: self.recall.listening.is_some(),
            barred: self.recall.bar.is_some(),
            duplicated: self.recall.twin,
            vote_from: self.recall.vote_from,
            contribute_after: self.recall.contribute_after,
        }
    }

    pub(crate) fn remember_bar(&mut self, cx: &mut Context, bar: Option<Bar>) {
        let Some(bar) = bar.filter(|bar| bar.key == cx.me) else { return };
        if bar.lifted {
            self.recall.returning = true;
        } else {
            cx.warn(bar.reason.clone());
            self.recall.bar = Some(bar);
        }
    }

    /// Skips the slots and heights that this key may have signed for elsewhere. Returns the log of the
    /// height that was running.
    pub(crate) fn stop_listening(
        &mut self,
        now: Time,
        cx: &mut Context,
        contribute: &mut Contribute,
    ) -> Option<Vec<WalRecord>> {
        let Listening { wal, .. } = self.recall.listening.take()?;
        if std::mem::take(&mut self.recall.forgetful) || self.recall.returning {
            self.pass_over_open_slots(cx, contribute);
        }
        let open = last_open(cx).max(self.recall.met_slot);
        self.recall.signs_after = open.map(|last| last.saturating_add(BEYOND as u32));
        if self.recall.returning {
            self.recall.vote_from = cx.height() + 1 + BEYOND;
            self.recall.late = Some(now + NEEDED);
        }
        if self.recall.returning || self.recall.bar.is_some() {
            let said = wal.iter().filter_map(|record| own_statement(cx.me, record));
            said.for_each(|statement| self.recall.keep_met(statement));
        }
        Some(wal)
    }

    /// The log of the height that was running when this peer stopped, while it is not replayed.
    pub(crate) fn logged(&self) -> impl Iterator<Item = &WalRecord> {
        let restoring = self.restoring.iter().flat_map(|restoring| restoring.wal());
        restoring.chain(self.recall.listening.iter().flat_map(|listening| &listening.wal))
    }

    /// This key contributed to a slot, and not from this folder.
    pub(crate) fn met_contribution(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        slot: Slot,
    ) {
        if !cx.is_voter() && self.recall.knows_all_of(slot.ordinal) && !Mutant::ShrugsAtItself.lives() {
            self.recall.twin = true;
            contribute.outgoing.drop_unsigned();
            return contribute.set_draws(cx, self.readiness());
        }
        // It may be a slot that is not open yet, where this peer stands.
        self.recall.met_slot = self.recall.met_slot.max(Some(slot.ordinal));
        self.met_own(
            cx,
            contribute,
            decide,
            &format!("a contribution to slot {} of stream {}", slot.ordinal, slot.stream),
        );
    }

    /// This key signed something that is not in this folder.
    pub(crate) fn met_own(
        &mut self,
        cx: &mut Context,
        contribute: &mut Contribute,
        decide: &mut Decide,
        what: &str,
    ) {
        if self.recall.bar.is_some() || self.recall.returning || Mutant::ShrugsAtItself.lives() {
            return;
        }
        if cx.is_voter() {
            return self.bar(cx, &mut contribute.outgoing, decide, format!(
                "this key signed {what} that is not in this folder: the folder was restored from an older \
                 copy, or the key is in use elsewhere"
            ));
        }
        if self.recall.listening.is_some() {
            self.recall.forgetful = true;
        } else {
            self.pass_over_open_slots(cx, contribute);
        }
    }

    /// What is open now may have a contribution of this key already.
    fn pass_over_open_slots(&mut self, cx: &mut Context, contribute: &mut Contribute) {
        let last = last_open(cx).max(self.recall.met_slot);
        if self.recall.contribute_after < last {
            cx.warn(
                "this key signed contributions that are not in this folder: skipping the slots that are \
                 open now, to avoid signing conflicting ones"
                    .into(),
            );
            self.recall.contribute_after = last;
            contribute.outgoing.drop_unsigned();
            contribute.set_draws(cx, self.readiness());
        }
    }

    /// Blocks this peer's signing until its user allows it again.
    pub(crate) fn bar(
        &mut self,
        cx: &mut Context,
        outgoing: &mut Outgoing,
        decide: &mut Decide,
        cause: String,
    ) {
        let reason = format!(
            "{cause}. It signs nothing more and only follows. If the newer folder is gone for good, \
             `driftless resume --vote` lets it take part again; otherwise the remedy is a new key \
             (`driftless identity --new`)"
        );
        let bar = Bar { key: cx.me, reason: reason.clone(), lifted: false };
        cx.persist(Record::Bar(Some(bar.clone())));
        self.recall.bar = Some(bar);
        cx.warn(reason);
        for statement in decide.voting.consensus.statements_of(&cx.me) {
            self.recall.keep_met(statement);
        }
        decide.turn_to_overhearing(cx, self.readiness());
        // Discard everything that was about to be signed.
        decide.start_over(cx);
        outgoing.drop_unsigned();
    }

    /// Lifts the bar after the user confirms that nothing else signs with this key. The peer listens
    /// again, then takes part from the next slots and the next height, since it may have signed
    /// something in the current ones. Returns whether it must start listening now.
    pub(crate) fn lift_bar(&mut self, cx: &mut Context, training: &mut Training) -> bool {
        let Some(bar) = self.recall.bar.take() else { return false };
        let lifted = Record::Bar(Some(Bar { lifted: true, ..bar }));
        cx.persist(lifted);
        self.recall.returning = true;
        training.start_over(&cx.state);
        self.restoring.is_none() && self.recall.listening.is_none()
    }

    /// This key's known statements, once a height that it is skipping has waited for it for too long.
    pub(crate) fn needed_after_all(&mut self, now: Time, cx: &Context) -> Option<Vec<Message>> {
        self.recall.late.take_if(|late| *late <= now)?;
        let next = cx.height() + 1;
        (next < self.recall.vote_from).then(|| {
            self.recall.vote_from = next;
            std::mem::take(&mut self.recall.met)
        })
    }

    /// The chain advanced, so the height and slots that were open when the bar was lifted may have
    /// ended.
    pub(crate) fn end_return(&mut self, now: Time, cx: &mut Context) {
        if !self.recall.returning || self.restoring.is_some() || self.recall.listening.is_some() {
            return;
        }
        self.recall.late = Some(now + NEEDED);
        let closed = cx.state.control.closed.iter().copied().min();
        let slots_are_over = closed.is_none_or(|next| self.readiness().may_contribute_to(next));
        if slots_are_over && cx.height() + 1 >= self.recall.vote_from {
            self.recall.returning = false;
            self.recall.met.clear();
            cx.persist(Record::Bar(None));
        }
    }
}

/// The latest slot that is open.
fn last_open(cx: &Context) -> Option<u32> {
    cx.ground().draws().into_iter().map(|(ordinal, _)| ordinal).max()
}

/// Where a statement belongs.
fn position(statement: &Message) -> (Height, Attempt) {
    match statement {
        Message::Vote(vote) => (vote.content.height, vote.content.attempt),
        Message::Propose { proposal, .. } => (proposal.content.height, proposal.content.attempt),
        _ => (0, 0),
    }
}

/// A key's statement in its own log, where adopted statements are stored like other voters'.
fn own_statement(key: PeerKey, record: &WalRecord) -> Option<Message> {
    match record {
        WalRecord::OwnVote(vote) | WalRecord::Vote(vote) if vote.by == key => {
            Some(Message::Vote(vote.clone()))
        }
        WalRecord::OwnProposal { proposal, block: Some(block) }
        | WalRecord::Proposal { proposal, block: Some(block), .. }
            if proposal.by == key =>
        {
            Some(Message::Propose { proposal: proposal.clone(), block: block.clone() })
        }
        _ => None,
    }
}
