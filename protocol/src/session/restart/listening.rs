//! A peer that comes back asks what its key said, and signs nothing before it knows.
//!
//! It asks voters, so many that it could decide with them and that every quorum there ever was has
//! one among them, and waits until its chain ends where theirs do. Whoever is asked answers from its
//! own log too, so that peers that all come back at once can tell each other.

use std::collections::BTreeMap;

use super::Restart;
use crate::agreed::block::Height;
use crate::agreed::limits;
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::collect::slots::Slots;
use crate::session::context::{Context, MAX_IN_REACH, SILENT};
use crate::session::decide::Decide;
use crate::session::machines::catch_up::CatchUp;
use crate::session::machines::consensus::WalRecord;
use crate::session::message::{Message, Statements};

/// Who claims a longer chain and shows nothing of it for so long is not believed; so few that all of
/// them may lie are not waited for longer, whatever others show.
const PATIENCE: Span = Span::seconds(30);

/// After so long, voters that could decide with this peer are enough, whatever others decided
/// before: in a majority committee, or where nobody else votes, the others may be gone for good.
const LONG: Span = Span::seconds(20);
/// For so long, every voter is waited for, though others are enough: what this peer said last may have
/// come to few, and connections take their time.
const COURTESY: Span = Span::seconds(6);
/// Whoever did not answer, or knew less than this peer knows now, is asked again this often.
const ASK_AGAIN: Span = Span::seconds(1);
/// What this key said before it came back was about heights less than so far beyond the longest
/// chain of those who answer: they may be one block behind those who decided.
pub(in crate::session) const BEYOND: Height = 2;

#[derive(Debug)]
pub(in crate::session) struct Listening {
    since: Time,
    /// When the chain last went on.
    progress: Time,
    ask_again: Time,
    /// Where the chains of those who answered ended.
    heard: BTreeMap<PeerKey, Height>,
    /// Once the chain reaches this height, nothing that was said before is about what comes.
    safe_at: Option<Height>,
    /// The log of the height that was running, to be continued if it still is.
    pub wal: Vec<WalRecord>,
}

impl Listening {
    pub fn new(now: Time, wal: Vec<WalRecord>) -> Listening {
        Listening { since: now, progress: now, ask_again: now, heard: BTreeMap::new(), safe_at: None, wal }
    }

    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "answers while listening", self.heard.len(), MAX_IN_REACH);
    }

    /// Notes where the chain of a peer that answered ends.
    fn hear(&mut self, from: PeerKey, head: Height) {
        if self.heard.len() < MAX_IN_REACH || self.heard.contains_key(&from) {
            self.heard.insert(from, head);
        }
    }

    /// The chain went on: what was heard is about a height that is over.
    pub fn progressed(&mut self, now: Time) {
        (self.progress, self.ask_again) = (now, now);
    }

    /// Whether blocks came since it listens, and lately.
    pub fn hears_blocks(&self, now: Time) -> bool {
        self.progress > self.since && now.since(self.progress) < SILENT
    }

    pub fn timeouts(&self) -> [Time; 5] {
        let since = |span| self.since + span;
        [since(COURTESY), since(LONG), since(PATIENCE), self.progress + PATIENCE, self.ask_again]
    }

    /// Whether what was heard is enough to speak at the height after `head`.
    fn is_over(&mut self, now: Time, head: Height, needs: Needs) -> bool {
        let longest = self.heard.values().max().copied();
        if let (None, Some(longest), true) = (self.safe_at, longest, self.heard.len() >= needs.wanted) {
            self.safe_at = Some(longest.saturating_add(BEYOND));
        }
        let knowing = self.heard.values().filter(|heard| **heard >= head).count();
        let long = now >= self.since + LONG;
        let enough = knowing >= if long { needs.least } else { needs.wanted };
        let ahead = self.heard.values().filter(|heard| **heard > head).count();
        let shown = if ahead > needs.liars { self.progress } else { self.since };
        let claimed = ahead > 0 && now < shown + PATIENCE;
        (enough || self.safe_at.is_some_and(|safe| head >= safe)) && !claimed
    }
}

/// How many others have to be heard.
struct Needs {
    wanted: usize,
    /// After a long time.
    least: usize,
    /// So many may say anything.
    liars: usize,
}

impl Restart {
    /// From now on nothing is signed before others told what this key said.
    pub fn begin_listening(&mut self, now: Time, wal: Vec<WalRecord>) {
        self.recall.listening = Some(Listening::new(now, wal));
    }

    /// Asks until nothing that was signed before can be missed. Returns whether that is so now.
    pub fn go_on_listening(&mut self, now: Time, cx: &mut Context, catch_up: &CatchUp) -> bool {
        let (needs, alone, head) = (needs(cx), decides_alone(cx), cx.height());
        let more = catch_up.has_more(head);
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
        if listening.is_over(now, head, needs) && all && !more {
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

    /// A voter met anew is asked, also when others were enough: it may know what they did not.
    pub fn ask_for_statements(&mut self, cx: &mut Context, peer: PeerKey) {
        if decides_alone(cx) || cx.voters().contains(&peer) {
            self.recall.asked.insert(peer);
            cx.send(vec![peer], Message::GetStatements);
        }
    }

    /// The question or its answer was lost.
    pub fn ask_again(&self, cx: &mut Context) {
        let unanswered = self.recall.asked.intersection(&cx.connected).copied().collect();
        cx.send(unanswered, Message::GetStatements);
    }

    /// A peer is gone, and the question to it is void.
    pub fn will_not_answer(&mut self, peer: &PeerKey) {
        self.recall.asked.remove(peer);
    }

    /// Answers what `peer`'s own key said that may still matter.
    pub fn statements_asked(&self, cx: &mut Context, slots: &Slots, decide: &Decide, peer: PeerKey) {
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

    /// Whether an answer was asked for, and is of somebody whose word counts.
    pub fn heeds_answer(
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

    /// All that a peer knows of this key was taken in; its chain ends at `head`.
    pub fn answered(&mut self, from: PeerKey, head: Height) {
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
        return Needs { wanted: 1, least: 1, liars: seats - quorum };
    }
    if decides_alone(cx) {
        let anybody = control.members.iter().any(|member| member.key != cx.me);
        return Needs { wanted: anybody.into(), least: 0, liars: usize::MAX };
    }
    let meets_every_quorum = seats - quorum + 1;
    Needs { wanted: meets_every_quorum.max(quorum - 1), least: quorum - 1, liars: seats - quorum }
}

/// A steward asks members: nobody else votes.
fn decides_alone(cx: &Context) -> bool {
    cx.is_voter() && cx.charter.quorum(cx.voters().len()) == 1
}

/// What somebody else said, in a log.
fn statement(record: &WalRecord) -> Option<Message> {
    match record {
        WalRecord::Vote(vote) => Some(Message::Vote(vote.clone())),
        WalRecord::Proposal { proposal, block: Some(block), .. } => {
            Some(Message::Propose { proposal: proposal.clone(), block: block.clone() })
        }
        _ => None,
    }
}
