//! After a restart, a peer asks the voters what its key signed, and signs nothing until it knows.
//!
//! It asks enough voters that it could form a quorum with them and that every past quorum includes one
//! of them, and waits until its chain has caught up with theirs. Voters also answer from their own logs,
//! so that peers that all restart at once can inform each other.

use std::collections::BTreeMap;

use super::Restart;
use crate::agreed::block::Height;
use crate::agreed::limits;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::collect::slots::Slots;
use crate::session::context::{Context, MAX_IN_REACH, SILENT};
use crate::session::decide::Decide;
use crate::session::machines::catch_up::CatchUp;
use crate::session::machines::consensus::WalRecord;
use crate::session::message::{Message, Statements};

/// A peer that claims a longer chain and shows none of it for this long is not believed. A group small
/// enough to be all Byzantine is not waited for any longer, whatever others show.
const CLAIM_TIMEOUT: Span = Span::seconds(30);

/// After this long, enough voters to form a quorum with this peer suffice, whatever others decided
/// before. With a majority quorum or a sole voter, the others may be gone for good.
const LONG: Span = Span::seconds(20);
/// Every voter is waited for this long even if enough have answered: this peer's last statement may have
/// reached only a few, and connecting takes time.
const COURTESY: Span = Span::seconds(6);
/// The interval at which a peer is asked again if it did not answer or was behind this peer.
const ASK_AGAIN: Span = Span::seconds(1);
/// This key's earlier statements concern heights less than this far beyond the longest chain of the
/// peers that answer, which may be one block behind those that decided.
pub(in crate::session) const BEYOND: Height = 2;

#[derive(Debug)]
pub(in crate::session) struct Listening {
    since: Time,
    /// When the chain last advanced.
    progress: Time,
    ask_again: Time,
    /// Where the chains of those who answered ended.
    heard: BTreeMap<PeerKey, Height>,
    /// The longest of those chains at the time of each first answer.
    first_heard: Option<Height>,
    /// Once the chain reaches this height, no earlier statement concerns a future one.
    safe_at: Option<Height>,
    /// The log of the height that was running, to be continued if it still is.
    pub wal: Vec<WalRecord>,
}

impl Listening {
    pub(crate) fn new(now: Time, wal: Vec<WalRecord>) -> Listening {
        Listening {
            since: now,
            progress: now,
            ask_again: now,
            heard: BTreeMap::new(),
            first_heard: None,
            safe_at: None,
            wal,
        }
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "answers while listening", self.heard.len(), MAX_IN_REACH);
    }

    /// Notes where the chain of a peer that answered ends.
    fn hear(&mut self, from: PeerKey, head: Height) {
        if self.heard.len() < MAX_IN_REACH || self.heard.contains_key(&from) {
            let is_first = self.heard.insert(from, head).is_none();
            self.first_heard = self.first_heard.max(is_first.then_some(head));
        }
    }

    /// The chain advanced, so the answers concern a finished height.
    pub(crate) fn progressed(&mut self, now: Time) {
        (self.progress, self.ask_again) = (now, now);
    }

    /// Whether blocks have arrived recently, since it began listening.
    pub(crate) fn hears_blocks(&self, now: Time) -> bool {
        self.progress > self.since && now.since(self.progress) < SILENT
    }

    /// Whether all voters that are online have had time to answer, and no block has arrived meanwhile.
    pub(crate) fn has_stalled(&self, now: Time) -> bool {
        now >= self.progress + LONG
    }

    pub(crate) fn timeouts(&self) -> [Time; 5] {
        let since = |span| self.since + span;
        [since(COURTESY), since(LONG), since(CLAIM_TIMEOUT), self.progress + CLAIM_TIMEOUT, self.ask_again]
    }

    /// Whether the answers suffice to sign at the height after `head`.
    fn is_over(&mut self, now: Time, head: Height, needs: Needs) -> bool {
        let longest = self.heard.values().max().copied();
        if let (None, Some(longest), true) = (self.safe_at, longest, self.heard.len() >= needs.wanted) {
            self.safe_at = Some(longest.saturating_add(BEYOND));
        }
        let knowing = self.heard.values().filter(|heard| **heard >= head).count();
        let long = now >= self.since + LONG;
        let enough = knowing >= if long { needs.least } else { needs.wanted };
        let ahead = self.heard.values().filter(|heard| **heard > head).count();
        let shown = if ahead > needs.byzantine { self.progress } else { self.since };
        let claimed = ahead > 0 && now < shown + CLAIM_TIMEOUT;
        (enough || self.safe_at.is_some_and(|safe| head >= safe)) && !claimed
    }
}

/// How many others have to be heard.
struct Needs {
    wanted: usize,
    /// The number that suffices after a long wait.
    least: usize,
    /// The number of voters that may be Byzantine.
    byzantine: usize,
}

impl Restart {
    /// From now on nothing is signed until other peers have reported this key's statements.
    pub(crate) fn begin_listening(&mut self, now: Time, wal: Vec<WalRecord>) {
        self.recall.listening = Some(Listening::new(now, wal));
    }

    /// Asks until nothing that was signed before can be missed. Returns whether that is so now.
    pub(crate) fn continue_listening(&mut self, now: Time, cx: &mut Context, catch_up: &CatchUp) -> bool {
        let (needs, alone, head) = (needs(cx), decides_alone(cx), cx.height());
        // A sole voter that joins with nothing but its key knows of no member to ask, but its invitation names a later block.
        let is_early = alone && cx.options.invited.as_ref().is_some_and(|(height, _)| head < *height);
        let more = catch_up.has_more(head) || is_early;
        let others: Vec<PeerKey> = match alone {
            true => cx.connected.iter().copied().collect(),
            false => cx.voters().iter().filter(|key| **key != cx.me).copied().collect(),
        };
        let Some(listening) = &mut self.recall.listening else { return false };
        let knows = |key: &PeerKey| listening.heard.get(key).is_some_and(|heard| *heard >= head);
        let control = &cx.state.control;
        let unheard = others.into_iter().filter(|key| !knows(key) && !control.convicted.contains(key));
        let mut unheard: Vec<PeerKey> = unheard.collect();
        let all = unheard.is_empty() || now >= listening.since + COURTESY;
        // In a fast session, every later answer is ahead again. A peer without a seat needs only the blocks up to the first ones.
        let has_passed = listening.first_heard.is_some_and(|first| head >= first.saturating_add(BEYOND));
        let follows = !cx.is_voter() && has_passed && catch_up.keeps_pace(head);
        if (listening.is_over(now, head, needs) && !more || follows) && all {
            return true;
        }
        if now >= listening.ask_again {
            listening.ask_again = now + ASK_AGAIN;
            unheard.retain(|key| cx.connected.contains(key));
            self.recall.asked.extend(&unheard);
            cx.send(unheard, Message::GetStatements);
        }
        false
    }

    /// A newly connected voter is asked even if enough have answered, since it may know more.
    pub(crate) fn ask_for_statements(&mut self, cx: &mut Context, peer: PeerKey) {
        if decides_alone(cx) || cx.voters().contains(&peer) {
            self.recall.asked.insert(peer);
            cx.send(vec![peer], Message::GetStatements);
        }
    }

    /// The question or its answer was lost.
    pub(crate) fn ask_again(&self, cx: &mut Context) {
        let unanswered = self.recall.asked.intersection(&cx.connected).copied().collect();
        cx.send(unanswered, Message::GetStatements);
    }

    /// A peer is gone, and the question to it is void.
    pub(crate) fn will_not_answer(&mut self, peer: &PeerKey) {
        self.recall.asked.remove(peer);
    }

    /// Answers with the statements of `peer`'s own key that may still matter.
    pub(crate) fn statements_asked(&self, cx: &mut Context, slots: &Slots, decide: &Decide, peer: PeerKey) {
        let head = self.chain_end(cx);
        let mut said = decide.statements_of(cx, &peer);
        said.extend(self.logged().filter(|record| record.height() > head).filter_map(statement));
        let mut statements =
            Statements { head, announcements: slots.announcements_of(&peer), ..Statements::default() };
        for message in said.into_iter().rev() {
            match message {
                Message::Vote(vote) if vote.by == peer => statements.votes.push(vote),
                Message::Propose { proposal, block } if proposal.by == peer => {
                    statements.proposal.get_or_insert((proposal, block));
                }
                _ => {}
            }
        }
        statements.votes.truncate(limits::STATED_VOTES);
        statements.announcements.truncate(limits::STATED_ANNOUNCEMENTS);
        cx.send(vec![peer], Message::Statements(Box::new(statements)));
    }

    /// Whether an answer was requested and comes from a peer that counts.
    pub(crate) fn heeds_answer(
        &mut self,
        cx: &Context,
        catch_up: &mut CatchUp,
        from: PeerKey,
        head: Height,
    ) -> bool {
        if !self.recall.asked.remove(&from) {
            return false;
        }
        catch_up.told_head(from, head);
        let counts = match decides_alone(cx) {
            true => cx.state.control.has_part(&from),
            false => cx.voters().contains(&from),
        };
        counts && self.readiness().knows_itself()
    }

    /// Records that a peer's answer has been processed; its chain ends at `head`.
    pub(crate) fn answered(&mut self, from: PeerKey, head: Height) {
        if let Some(listening) = &mut self.recall.listening {
            listening.hear(from, head);
        }
    }
}

fn needs(cx: &Context) -> Needs {
    let control = &cx.state.control;
    let seats = cx.voters().len();
    let quorum = cx.charter.quorum(seats);
    if !cx.is_voter() {
        return Needs { wanted: 1, least: 1, byzantine: seats - quorum };
    }
    if decides_alone(cx) {
        let anybody = control.members.iter().any(|member| member.key != cx.me);
        return Needs { wanted: anybody.into(), least: 0, byzantine: usize::MAX };
    }
    let meets_every_quorum = seats - quorum + 1;
    Needs { wanted: meets_every_quorum.max(quorum - 1), least: quorum - 1, byzantine: seats - quorum }
}

/// A sole voter asks the members instead.
fn decides_alone(cx: &Context) -> bool {
    cx.is_voter() && cx.charter.quorum(cx.voters().len()) == 1
}

/// Another key's statement in a log record.
fn statement(record: &WalRecord) -> Option<Message> {
    match record {
        WalRecord::Vote(vote) => Some(Message::Vote(vote.clone())),
        WalRecord::Proposal { proposal, block: Some(block), .. } => {
            Some(Message::Propose { proposal: proposal.clone(), block: block.clone() })
        }
        _ => None,
    }
}
