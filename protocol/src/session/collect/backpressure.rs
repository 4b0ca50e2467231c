//! Spaces blocks so that peers on the planned link catch up.
//!
//! Slots wait for the members that take part, but nothing waits for a joiner, a follower or a member that has fallen behind. While
//! such a peer reports an old head, a voter leaves the time after each block in which the planned link carries it to that peer
//! several times. A peer that gains nothing from this has a slower link. It is reported, and gets no more time.

use std::collections::{BTreeMap, VecDeque};

use super::Collect;
use crate::agreed::block::{Block, Height};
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
/// A peer that falls behind more often gets only the time in which the planned link keeps up.
const MAX_CATCH_UPS: u32 = 2;
/// A member that is counted in this many rounds in a row starts afresh.
const RELIABLE_ROUNDS: u32 = 8;
/// The most peers that get time at once, which bounds what false reports can cost.
const MAX_SERVED: usize = 64;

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
    needs_snapshot: bool,
}

impl Laggard {
    /// The copies of each block for which it gets time. One that has fallen behind twice would do so again without any.
    fn copies(&self) -> u64 {
        match self.trial {
            _ if self.is_too_slow => 0,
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
        let served = self.peers.iter().filter(|(key, _)| counted_rounds(cx, key) == 0);
        let copies = served.map(|(_, peer)| peer.copies()).filter(|copies| *copies > 0).take(MAX_SERVED);
        let speed = copies.clone().max()?;
        Some(budget.serving_round(Load::of(&cx.state.control), copies.sum(), speed))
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
        let snapshots = if trial.needs_snapshot { 2 } else { 0 };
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
        let (lag, under_way) = (self.lag(height), cx.charter.manifest.overlapping_slots() as u64);
        if lag <= 1 || counted_rounds(cx, &key) > 0 {
            self.peers.entry(key).and_modify(|peer| peer.trial = None);
            return false;
        }
        let last = self.peers.get(&key).and_then(|peer| peer.trial);
        if last.is_some_and(|trial| now < self.trial_end(cx, budget, trial)) {
            return false;
        }
        if lag <= under_way && height > 0 {
            self.peers.entry(key).and_modify(|peer| peer.trial = None);
            return false;
        }
        let peer = self.peers.entry(key).or_default();
        let needs_snapshot = cx.height().saturating_sub(height) > cx.ground().longest_gap();
        peer.trial = Some(Trial { began: now, lag, needs_snapshot });
        peer.falls = peer.falls.saturating_add(last.is_none().into());
        last.is_some_and(|trial| lag > trial.lag) && !std::mem::replace(&mut peer.is_too_slow, true)
    }
}

impl Collect {
    /// Handles the head that a peer reports.
    pub fn head_reported(&mut self, now: Time, cx: &mut Context, peer: PeerKey, height: Height) {
        let budget = cx.charter.link_budget.filter(|_| cx.is_voter() && cx.connected.contains(&peer));
        let Some(budget) = budget else { return };
        if self.backpressure.observe(now, cx, &budget, peer, height) {
            self.slow_links.report(cx, peer);
        }
        self.slots.held_until = self.backpressure.held_until(cx);
    }

    /// Sets the earliest time of the next closing, after a block has become the head.
    pub fn pace_after(&mut self, now: Time, cx: &mut Context, block: &Block) {
        if cx.charter.link_budget.is_none() {
            return;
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
        peers.retain(|key, _| cx.is_voter() && counted_rounds(cx, key) < RELIABLE_ROUNDS);
        self.slots.held_until = self.backpressure.held_until(cx);
        self.slow_links.report_late_members(cx, &self.slots);
    }

    /// Stops leaving time for a peer that has disconnected.
    pub fn forget_link(&mut self, cx: &Context, peer: &PeerKey) {
        self.backpressure.peers.remove(peer);
        self.slow_links.forget(peer);
        self.slots.held_until = self.backpressure.held_until(cx);
    }
}

/// The rounds in a row, up to the latest, that have counted a peer. Slots wait for such a member, so it needs no other time.
fn counted_rounds(cx: &Context, key: &PeerKey) -> u32 {
    let member =
        cx.state.control.member(key).filter(|member| member.missed.iter().all(|missed| *missed == 0));
    member.map_or(0, |member| member.recent.trailing_ones())
}
