//! Tracks the open slots: which members announced, which blobs have arrived, and when to stop waiting.
//!
//! Slot k of a stream opens when slot k - w has closed, where w is the method's window. Only the oldest
//! open slot of each stream can close. Decisions return their reason with the verdict.

mod absences;
mod announcements;
mod closing;
mod minimum;
mod roster;
mod slow_uploads;
mod stragglers;

pub use crate::session::ground::Ground;
pub use announcements::Verdict;

use std::collections::{BTreeMap, BTreeSet};

use super::deadlines::DeadlineEstimator;
use super::grace::Grace;
use crate::agreed::block::{Announcement, Counted, Slot};
use crate::agreed::charter::Charter;
use crate::agreed::manifest::Pacing;
use crate::agreed::membership::MAX_MEMBERS;
use crate::agreed::transition::blob_root;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use closing::{LinkAllowance, certified_slot_time, timed_slot_time};
use stragglers::Stragglers;

/// The limit on the number of peers recorded as absent.
const MAX_GONE: usize = MAX_MEMBERS;

/// Peers that hold a blob before it is announced.
pub(crate) const COPIES: usize = 2;

/// A contribution as a voter sees it.
#[derive(Debug, Clone)]
struct Entry {
    announcement: Signed<Announcement>,
    counted: Counted,
    held: bool,
    /// When both its announcement and its blob had arrived.
    arrived: Option<Time>,
    /// Why this voter would not propose it.
    rejected: Option<String>,
}

/// This voter's objection to a contribution. If it is sure, the objection also applies to others'
/// proposals.
#[derive(Debug, Clone)]
struct Dispute {
    reason: String,
    sure: bool,
}

#[derive(Debug, Clone)]
struct OpenSlot {
    opened: Time,
    /// When the roster of a round of secure aggregation was applied. Contributions are encoded only after that.
    roster_at: Option<Time>,
    /// Since when no earlier slot is open. Until then its contributions are not pushed.
    first: Option<Time>,
    drawn: Vec<PeerKey>,
    /// How many times as long as usual a contribution may be.
    longest: u64,
    /// The exchange takes as long as sending this many contributions.
    transfers: u64,
    entries: BTreeMap<PeerKey, Entry>,
    /// Members that disconnected before or while it was open. They are not waited for, though they may
    /// return in time.
    excused: BTreeSet<PeerKey>,
    /// Members whose announcement is invalid on this head. They cannot sign another, so they are not
    /// waited for. They resend it in case it is valid on the next head.
    refused: BTreeSet<PeerKey>,
    /// The skipped stragglers: the slot waits neither for their announcements nor for their blobs.
    late: BTreeSet<PeerKey>,
    /// The time that members on the slowest admitted link need, where steps and transfers are all that a slot takes.
    allowance: Option<LinkAllowance>,
    /// The slot was open before this peer came back, so other voters know better how long it has waited.
    older: bool,
    /// Members whose contribution failed this voter's audit.
    disputed: BTreeMap<PeerKey, Dispute>,
    /// All selected members have left, paused or lost their work, and others are available for the next slot, so nothing is waited for.
    vacated: bool,
    complete: bool,
    /// Since when nothing is waited for.
    whole: Option<Time>,
}

/// A slot that closed without half or more of those whom this voter waited for.
#[derive(Debug, Clone)]
struct Missed {
    ordinal: u32,
    opened: Time,
    /// The members that have still not announced.
    missing: BTreeSet<PeerKey>,
}

/// All open slots of a session.
#[derive(Debug)]
pub struct Slots {
    open: BTreeMap<Slot, OpenSlot>,
    /// Announcements for the slot after the last open one, at most one per stream and key.
    early: BTreeMap<(u16, PeerKey), Signed<Announcement>>,
    /// The members that skip the slot after a stream's open one, with its ordinal.
    early_skips: BTreeMap<(u16, PeerKey), u32>,
    /// Peers that disconnected.
    gone: BTreeSet<PeerKey>,
    /// Peers that lost their work in progress and have announced nothing since, whether connected or
    /// not.
    behind: BTreeSet<PeerKey>,
    stragglers: Stragglers,
    delays: slow_uploads::Delays,
    deadlines: Vec<DeadlineEstimator>,
    /// The shortest deadline that the manifest allows.
    minimum: Span,
    /// The last such slot of each stream. If all its members announce in the end, that shows how long it
    /// should have lasted.
    missed: BTreeMap<u16, Missed>,
    /// How long this peer works on a slot, if it knows.
    own_slot_time: Option<Span>,
    /// How long it takes to push a contribution of the usual length to `COPIES` others.
    push_time: Span,
    /// A fallback for the own slot time, from the members' certified speeds. After a restart, or on a
    /// voter that does not train, nothing else says how long a slot may take.
    certified_slot_time: Option<Span>,
    /// Slots of one stream that are open at a time.
    window: u32,
    /// The grace window of each stream, with decoupled pacing.
    graces: Vec<Grace>,
    /// The counted tokens, and the first slot that has opened since they last changed.
    progress: Option<(u64, u32)>,
    /// See [`Charter::is_on_hold`].
    is_on_hold: bool,
    /// Whether rounds are set by time.
    is_timed: bool,
    /// Whether members may skip slots without telling this peer.
    misses_skips: bool,
    /// This voter closes no slot before this time, so that peers can catch up.
    pub(in crate::session) held_until: Option<Time>,
}

impl Slots {
    /// No slot is open before the first `refresh`.
    pub fn new(charter: &Charter) -> Slots {
        let bounds = charter.manifest.deadline;
        let streams = usize::from(charter.manifest.method.fragments());
        Slots {
            open: BTreeMap::new(),
            early: BTreeMap::new(),
            early_skips: BTreeMap::new(),
            gone: BTreeSet::new(),
            behind: BTreeSet::new(),
            stragglers: Stragglers::default(),
            delays: BTreeMap::new(),
            deadlines: vec![DeadlineEstimator::new(bounds.minimum, bounds.maximum); streams],
            minimum: bounds.minimum,
            missed: BTreeMap::new(),
            own_slot_time: None,
            push_time: Span::ZERO,
            certified_slot_time: None,
            window: charter.manifest.method.window(),
            progress: None,
            is_on_hold: false,
            is_timed: false,
            misses_skips: false,
            held_until: None,
            graces: match charter.manifest.pacing {
                Pacing::Decoupled { quorum_percent } => vec![Grace::new(quorum_percent); streams],
                Pacing::Uniform | Pacing::Proportional { .. } => Vec::new(),
            },
        }
    }

    /// Reports the sizes and bounds of its collections.
    pub(crate) fn holdings(&self, charter: &Charter, to: Tell<'_>) {
        let method = &charter.manifest.method;
        let (streams, contributors) =
            (usize::from(method.fragments()), usize::from(charter.manifest.max_contributors));
        let fullest = |held: fn(&OpenSlot) -> usize| self.open.values().map(held).max().unwrap_or(0);
        // Those of the head stay while a state is rebuilt from an older one.
        report_size(to, "open slots", self.open.len(), 2 * streams * method.window() as usize);
        report_size(to, "contributions to a slot", fullest(|open| open.entries.len()), contributors);
        // The peers that are absent when it opens or when this peer comes back, plus the selected
        // members.
        let excused = 2 * MAX_GONE + contributors;
        report_size(to, "members that are not waited for", fullest(|open| open.excused.len()), excused);
        report_size(to, "contributors that are refused", fullest(|open| open.refused.len()), contributors);
        report_size(to, "contributors that are always late", fullest(|open| open.late.len()), contributors);
        report_size(to, "contributors that are disputed", fullest(|open| open.disputed.len()), contributors);
        report_size(to, "early announcements", self.early.len(), streams * MAX_MEMBERS);
        report_size(to, "early skips", self.early_skips.len(), streams * MAX_MEMBERS);
        report_size(to, "absent peers", self.gone.len(), MAX_GONE);
        report_size(to, "restarted peers", self.behind.len(), MAX_GONE);
        report_size(to, "stragglers", self.stragglers.held(), MAX_GONE);
        report_size(to, "members that delay slots", self.delays.len(), contributors);
        let times = self.deadlines.iter().map(DeadlineEstimator::observed).max().unwrap_or(0);
        let missed = self.missed.values().map(|missed| missed.missing.len()).max().unwrap_or(0);
        report_size(to, "contributors that came too late", missed, contributors);
        report_size(to, "slot times", times, DeadlineEstimator::KEPT);
    }

    /// How long this peer itself works on a slot.
    pub(crate) fn set_own_slot_time(&mut self, span: Span) {
        self.own_slot_time = Some(span);
    }

    /// How long it takes after that until `COPIES` others hold a contribution of the usual length.
    pub(crate) fn set_push_time(&mut self, span: Span) {
        self.push_time = span;
    }

    /// Adopts a new head: closed slots go, new ones open. Returns early announcements that now
    /// have their slot and must be received again.
    pub(crate) fn refresh(&mut self, now: Time, ground: Ground<'_>) -> Vec<Signed<Announcement>> {
        let timed = timed_slot_time(ground);
        self.is_timed = ground.charter.timed_rounds(&ground.state.control).is_some();
        self.certified_slot_time = timed.or_else(|| certified_slot_time(ground));
        // This peer may not finish a step for many rounds.
        self.own_slot_time = timed.or(self.own_slot_time);
        // A peer may disconnect before the block that admits it, so non-members are forgotten only to make room.
        if self.gone.len() > MAX_GONE / 2 {
            self.gone.retain(|key| ground.state.control.has_part(key));
        }
        self.behind.retain(|key| ground.state.control.index_of(key).is_some());
        self.forget_closed(now, ground);
        self.note_progress(ground);
        if std::mem::replace(&mut self.is_on_hold, ground.charter.is_on_hold(&ground.state.control)) {
            self.open.values_mut().for_each(|open| open.restart_clock(now));
            self.missed.clear();
        }
        let closed = &ground.state.control.closed;
        let window = self.window;
        for (stream, next) in closed.iter().enumerate() {
            for ordinal in *next..next + window {
                if !ground.state.control.has_draw(ordinal)
                    || !ground.charter.has_open_slots(&ground.state.control)
                {
                    // No stream runs ahead of stream 0, which selects the contributors of all streams.
                    continue;
                }
                let slot = Slot { stream: stream as u16, ordinal };
                let drawn = ground.drawn(ordinal);
                let open = self.open.entry(slot).or_insert_with(|| OpenSlot {
                    opened: now,
                    roster_at: None,
                    first: None,
                    drawn: Vec::new(),
                    longest: 1,
                    transfers: 0,
                    entries: BTreeMap::new(),
                    excused: self.gone.union(&self.behind).copied().collect(),
                    refused: BTreeSet::new(),
                    late: BTreeSet::new(),
                    allowance: None,
                    older: false,
                    disputed: BTreeMap::new(),
                    vacated: false,
                    complete: false,
                    whole: None,
                });
                let is_idle = |key| self.behind.contains(key) && !open.entries.contains_key(key);
                open.vacated = drawn.iter().all(is_idle) && ground.state.control.members.len() > drawn.len();
                // A member that left is no longer selected, even if it has rejoined.
                open.entries.retain(|key, _| drawn.binary_search(key).is_ok());
                open.disputed.retain(|key, _| drawn.binary_search(key).is_ok());
                open.refused.clear();
                open.longest = ground.longest(slot, &drawn);
                open.transfers = ground.transfers(slot, drawn.len());
                open.allowance = LinkAllowance::of(ground, slot, &drawn, open.longest, timed);
                open.drawn = drawn;
                open.skip(self.stragglers.skipped(&open.drawn));
            }
        }
        for ((stream, member), ordinal) in std::mem::take(&mut self.early_skips) {
            self.skipped(ground, member, Slot { stream, ordinal });
        }
        self.note_first(now, ground);
        self.reindex(ground);
        self.judge_again(ground);
        let open = &self.open;
        let (ready, early) = std::mem::take(&mut self.early)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, signed)| open.contains_key(&signed.content.slot));
        self.early = early;
        self.early.retain(|(_, key), _| ground.state.control.index_of(key).is_some());
        self.early.retain(|_, signed| {
            closed.get(usize::from(signed.content.slot.stream)).is_some_and(|next| {
                signed.content.slot.ordinal >= *next && signed.content.slot.ordinal <= next + window
            })
        });
        ready.into_values().collect()
    }

    /// Records which slot is first in line. The slots of all streams have the same order on every peer.
    fn note_first(&mut self, now: Time, ground: Ground<'_>) {
        let schedule = ground.charter.manifest.method.schedule();
        let due = |slot: &Slot| schedule.due(slot.stream, slot.ordinal);
        let Some(first) = self.open.keys().map(due).min() else { return };
        for (_, open) in self.open.iter_mut().filter(|(slot, _)| due(slot) == first) {
            open.first.get_or_insert(now);
        }
    }

    /// A blob arrived.
    pub(crate) fn blob_stored(&mut self, now: Time, root: &Hash) {
        for entry in self.open.values_mut().flat_map(|open| open.entries.values_mut()) {
            if blob_root(&entry.counted.payload) == Some(*root) {
                entry.held = true;
                entry.arrived.get_or_insert(now);
            }
        }
    }

    /// A blob that was here cannot be read any more.
    pub(crate) fn blob_lost(&mut self, root: &Hash) {
        for entry in self.open.values_mut().flat_map(|open| open.entries.values_mut()) {
            if blob_root(&entry.counted.payload) == Some(*root) {
                entry.held = false;
            }
        }
    }

    /// Blobs announced and not here yet, with their authors.
    pub(crate) fn missing(&self) -> Vec<(Hash, u64, PeerKey)> {
        let entries = self.open.values().flat_map(|open| open.entries.values());
        let missing = entries.filter(|entry| !entry.held && entry.rejected.is_none());
        missing
            .filter_map(|entry| {
                entry.counted.payload.blob().map(|(root, length)| (root, length, entry.announcement.by))
            })
            .collect()
    }

    /// Notes for which slots nothing is waited for any more.
    pub(crate) fn note_whole(&mut self, now: Time) {
        for open in self.open.values_mut() {
            open.whole = open.is_whole().then(|| open.whole.unwrap_or(now));
        }
    }

    /// The blobs announced for open slots.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = (Slot, Hash)> {
        let entries =
            self.open.iter().flat_map(|(slot, open)| open.entries.values().map(|entry| (*slot, entry)));
        entries.filter_map(|(slot, entry)| Some((slot, blob_root(&entry.counted.payload)?)))
    }

    /// All of them.
    pub(crate) fn roots(&self) -> BTreeSet<Hash> {
        self.blobs().map(|(_, root)| root).collect()
    }

    /// What a member announced for open slots, and before it for slots that are not open yet.
    pub(crate) fn announcements_of(&self, member: &PeerKey) -> Vec<Signed<Announcement>> {
        let early = self.early.values().filter(|signed| signed.by == *member);
        let entries = self.open.values().filter_map(|open| open.entries.get(member));
        early.chain(entries.map(|entry| &entry.announcement)).cloned().collect()
    }

    /// Those that are open.
    pub fn open(&self) -> impl Iterator<Item = Slot> {
        self.open.keys().copied()
    }

    /// Whether a slot is among the open ones.
    pub(crate) fn is_open(&self, slot: Slot) -> bool {
        self.open.contains_key(&slot)
    }
}

impl OpenSlot {
    /// The time of a pause counts towards no deadline.
    fn restart_clock(&mut self, now: Time) {
        (self.opened, self.first, self.whole) = (now, None, None);
        let arrivals = self.entries.values_mut().map(|entry| &mut entry.arrived);
        arrivals.chain([&mut self.roster_at]).flatten().for_each(|at| *at = now);
    }

    fn is_announced(&self) -> bool {
        let here = |key: &PeerKey| self.entries.contains_key(key) || self.is_excused(key);
        let excused = self.excused.len() + self.refused.len() + self.late.len();
        let enough = self.entries.len() + excused >= self.drawn.len();
        self.vacated || (enough && !self.entries.is_empty() && self.drawn.iter().all(here))
    }

    /// Whether a selected member is not being waited for.
    fn is_excused(&self, key: &PeerKey) -> bool {
        [&self.excused, &self.refused, &self.late].iter().any(|excused| excused.contains(key))
    }

    fn is_whole(&self) -> bool {
        let settled = |(key, entry): (&PeerKey, &Entry)| entry.is_settled() || self.late.contains(key);
        // A straggler's blob is worth waiting for while there is no other.
        let some = self.entries.is_empty() || self.entries.values().any(Entry::is_settled);
        self.is_announced() && some && self.entries.iter().all(settled)
    }

    /// The members that did not announce while the slot was open, if they are at least half of those
    /// awaited.
    fn missed(self, ordinal: u32) -> Option<Missed> {
        let waited_for =
            self.drawn.into_iter().filter(|key| !self.excused.contains(key) && !self.late.contains(key));
        let (came, missing): (BTreeSet<PeerKey>, BTreeSet<PeerKey>) =
            waited_for.partition(|key| self.entries.contains_key(key));
        let wrong = !self.older && !missing.is_empty() && missing.len() >= came.len();
        wrong.then_some(Missed { ordinal, opened: self.opened, missing })
    }

    /// The arrival times of the usable contributions, ascending.
    fn arrivals(&self) -> Vec<Time> {
        let good = self.entries.values().filter(|entry| entry.held && entry.rejected.is_none());
        let mut arrivals: Vec<Time> = good.filter_map(|entry| entry.arrived).collect();
        arrivals.sort_unstable();
        arrivals
    }

    fn usable(&self) -> impl Iterator<Item = &Counted> {
        let good = self.entries.values().filter(|entry| entry.held && entry.rejected.is_none());
        good.map(|entry| &entry.counted)
    }
}

impl Entry {
    fn is_settled(&self) -> bool {
        self.held || self.rejected.is_some()
    }
}
