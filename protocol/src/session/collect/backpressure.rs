//! Spaces blocks so that peers on the planned link catch up.
//!
//! Slots wait for the members that take part, but nothing waits for a joiner, a follower or a member that has fallen behind. While
//! such a peer reports an old head, a voter leaves the time after each block in which the planned link carries it to that peer
//! several times. A peer that gains nothing from this has a slower link. It is reported, and gets no more time.

use std::collections::{BTreeMap, VecDeque};

use super::Collect;
use super::slow_links::late_members;
use crate::agreed::block::{Block, Height, Item};
use crate::agreed::link_budget::{CATCH_UP_SPEED, LinkBudget, Load};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::context::{Context, MAX_IN_REACH};

/// The closings that are remembered.
const MAX_CLOSINGS: usize = 1024;
/// A peer must gain on the head within the time of this many blocks, ...
const TRIAL_BLOCKS: u64 = 8;
/// ... and has at least this long, since it reports its head only now and then.
const MIN_TRIAL: Span = Span::seconds(60);
/// The least time for each block once a peer has gained little. Small blocks cost it round trips, and not bandwidth.
const MIN_DOUBLED: Span = Span::seconds(1);
/// A peer that falls behind more often gets only the time in which the planned link keeps up.
const MAX_CATCH_UPS: u32 = 2;
/// A member that is counted in this many rounds in a row starts afresh.
const RELIABLE_ROUNDS: u32 = 8;
/// The most peers that get time at once, which bounds what false reports can cost.
const MAX_SERVED: usize = 64;
/// The same for results, which peers pass on to each other.
const MAX_SEEDED: usize = 8;

/// The connected peers that have fallen behind.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    /// The height of each recent closing that counted updates. Other blocks cost next to no bandwidth.
    closings: VecDeque<Height>,
    /// When the last block with such closings was applied, and their streams.
    latest: (Time, Vec<u16>),
    peers: BTreeMap<PeerKey, Laggard>,
}

#[derive(Debug, Default)]
struct Laggard {
    /// How often it has fallen behind.
    falls: u32,
    /// Its present attempt to gain on the head, while it is behind.
    trial: Option<Trial>,
    is_too_slow: bool,
}

#[derive(Debug, Clone, Copy)]
struct Trial {
    began: Time,
    /// The closings that it lacked then.
    lag: u64,
    /// Whether it gets twice the time, because it has gained little. Its sources serve it only while their uplinks are idle.
    is_doubled: bool,
}

impl Laggard {
    /// The copies of each block for which it gets time. One that has fallen behind twice would do so again without any.
    fn copies(&self) -> u64 {
        match self.trial {
            Some(_) if self.falls <= MAX_CATCH_UPS => CATCH_UP_SPEED,
            _ => (self.falls >= MAX_CATCH_UPS).into(),
        }
    }
}

impl Backpressure {
    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "recent closings", self.closings.len(), MAX_CLOSINGS);
        report_size(to, "peers that fell behind", self.peers.len(), MAX_IN_REACH);
    }

    /// The closings that a peer at this height lacks. Each block before the remembered ones counts as one.
    fn lag(&self, height: Height) -> u64 {
        let forgotten = self.closings.front().map_or(0, |first| (first - 1).saturating_sub(height));
        forgotten + (self.closings.len() - self.closings.partition_point(|at| *at <= height)) as u64
    }

    /// The length of a round that serves the peers that have fallen behind, if any get time.
    fn round(&self, cx: &Context, budget: &LinkBudget) -> Option<Span> {
        let (load, served) =
            (Load::of(&cx.state.control), self.peers.iter().filter(|(key, _)| counted_rounds(cx, key) == 0));
        // If most peers gain nothing, the links of their sources are the likelier cause.
        let serves_all = served.clone().filter(|(_, peer)| peer.is_too_slow).count() as u64 > load.members;
        let served = served.filter(|(_, peer)| serves_all || !peer.is_too_slow);
        let is_doubled = served
            .clone()
            .any(|(_, peer)| peer.falls <= MAX_CATCH_UPS && peer.trial.is_some_and(|trial| trial.is_doubled));
        let most = if cx.charter.manifest.combine.encoding().is_some() { MAX_SEEDED } else { MAX_SERVED };
        let copies = served.map(|(_, peer)| peer.copies()).filter(|copies| *copies > 0).take(most);
        let speed = copies.clone().max()?;
        let round = budget.serving_round(load, copies.sum(), speed);
        let least = MIN_DOUBLED.times(cx.charter.lengths.len() as u64);
        Some(if is_doubled { round.times(2).max(least) } else { round })
    }

    /// The earliest time of the next closing.
    fn held_until(&self, cx: &Context) -> Option<Time> {
        let (round, (at, streams)) = (self.round(cx, &cx.charter.link_budget?)?, &self.latest);
        Some(streams.iter().fold(*at, |until, stream| until + cx.charter.share_of(*stream, round)))
    }

    fn trial_end(&self, cx: &Context, budget: &LinkBudget, trial: Trial) -> Time {
        let load = Load::of(&cx.state.control);
        let round = self.round(cx, budget).unwrap_or_default().max(budget.exchanges(load));
        let blocks = Span(round.times(TRIAL_BLOCKS).0 / cx.charter.lengths.len() as u64);
        // The blocks that are made during the download come on top of it.
        let snapshots = if trial.lag > cx.ground().longest_gap() { 2 } else { 0 };
        let peers = self.peers.len().min(MAX_SERVED) as u64;
        trial.began + blocks.max(MIN_TRIAL) + budget.snapshot_time(load, peers).times(snapshots)
    }

    /// Records a peer's head. Returns whether that shows it to be too slow.
    fn observe(
        &mut self,
        now: Time,
        cx: &Context,
        budget: &LinkBudget,
        key: PeerKey,
        height: Height,
    ) -> bool {
        let (lag, is_member) = (self.lag(height), cx.state.control.member(&key).is_some());
        // A joiner must reach the head to be admitted.
        let has_arrived = lag <= is_member.into() || counted_rounds(cx, &key) > 0;
        let last = self.peers.get(&key).and_then(|peer| peer.trial);
        if !has_arrived && last.is_some_and(|trial| now < self.trial_end(cx, budget, trial)) {
            return false;
        }
        // These blocks may be under way to a peer that keeps up.
        let usual = if is_member || last.is_some() {
            cx.charter.manifest.overlapping_slots() as u64
        } else {
            height.min(1)
        };
        if has_arrived || lag <= usual {
            self.end_trial(&key);
            return false;
        }
        let peer = self.peers.entry(key).or_default();
        let is_doubled = last.is_some_and(|trial| trial.is_doubled || lag + TRIAL_BLOCKS / 2 > trial.lag);
        peer.trial = Some(Trial { began: now, lag, is_doubled });
        peer.falls = peer.falls.saturating_add(last.is_none().into());
        last.is_some_and(|trial| trial.is_doubled && lag >= trial.lag)
            && !std::mem::replace(&mut peer.is_too_slow, true)
    }

    fn end_trial(&mut self, key: &PeerKey) {
        self.peers.entry(*key).and_modify(|peer| peer.trial = None);
    }
}

impl Collect {
    /// Handles the head that a peer reports.
    pub(crate) fn head_reported(&mut self, now: Time, cx: &mut Context, peer: PeerKey, height: Height) {
        let budget = cx.charter.link_budget.filter(|_| cx.is_voter() && cx.connected.contains(&peer));
        let Some(budget) = budget else { return };
        if self.backpressure.observe(now, cx, &budget, peer, height) {
            self.slow_links.report(cx, peer);
        }
        self.slots.held_until = self.backpressure.held_until(cx);
    }

    /// Sets the earliest time of the next closing, after a block has become the head.
    pub(crate) fn pace_after(&mut self, now: Time, cx: &mut Context, block: &Block) {
        if cx.charter.link_budget.is_none() {
            return;
        }
        for item in &block.items {
            if let Item::Join(join) = item {
                self.backpressure.end_trial(&join.by);
            }
        }
        let Backpressure { closings, latest, peers } = &mut self.backpressure;
        let counting = block.closings().filter(|closing| !closing.counted.is_empty());
        let streams: Vec<u16> = counting.map(|closing| closing.slot.stream).collect();
        // A repair applies blocks a second time.
        closings.truncate(closings.partition_point(|at| *at < block.height));
        closings.extend(streams.iter().map(|_| block.height));
        closings.drain(..closings.len().saturating_sub(MAX_CLOSINGS));
        if !streams.is_empty() {
            *latest = (now, streams);
        }
        peers.retain(|key, _| cx.is_voter() && !is_reliable(cx, key));
        for key in late_members(cx, &self.slots) {
            peers.entry(key).or_default().is_too_slow = true;
            self.slow_links.report(cx, key);
        }
        self.slots.held_until = self.backpressure.held_until(cx);
    }

    /// Lets a peer that was too slow start afresh, since it may come back with a faster link. Its old timeouts would mark it as
    /// too slow again before it could catch up.
    pub(crate) fn forget_slowness(&mut self, peer: &PeerKey) {
        if self.backpressure.peers.get(peer).is_some_and(|peer| peer.is_too_slow) {
            self.backpressure.peers.remove(peer);
            self.slots.forget_timeouts(peer);
        }
        self.slow_links.forget(peer);
    }

    /// Stops leaving time for a peer that has disconnected.
    pub(crate) fn forget_link(&mut self, cx: &Context, peer: &PeerKey) {
        self.forget_slowness(peer);
        self.backpressure.peers.remove(peer);
        self.slots.held_until = self.backpressure.held_until(cx);
    }
}

/// Whether a peer has been counted in each of the latest rounds.
pub(in crate::session) fn is_reliable(cx: &Context, key: &PeerKey) -> bool {
    counted_rounds(cx, key) >= RELIABLE_ROUNDS
}

/// The rounds in a row, up to the latest, that have counted a peer. Slots wait for such a member, so it needs no other time.
fn counted_rounds(cx: &Context, key: &PeerKey) -> u32 {
    let member =
        cx.state.control.member(key).filter(|member| member.missed.iter().all(|missed| *missed == 0));
    member.map_or(0, |member| member.recent.trailing_ones())
}
