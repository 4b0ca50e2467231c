//! Members that a slot waited for in vain, and when a slot waits for them again.
//!
//! A member that misses a slot that waited for it is skipped: later slots count its contribution if it is there in time,
//! but do not wait for it. It is waited for again only after it has applied the block that left it out and is close to the
//! head, which never happens to a member that is blocked or downloads too slowly. A member that follows the chain may still
//! be too slow, and only waiting can show that. So it is retried with exponential backoff, at once only if it has been
//! counted before.
//!
//! This is local policy, not a replicated rule. It is computed from certified blocks as far as possible, so that voters
//! skip and retry a member in the same slots.

use std::collections::{BTreeMap, BTreeSet};

use super::MAX_GONE;
use crate::agreed::block::Height;
use crate::agreed::membership::{ControlPage, Member};
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};

/// The first backoff lasts at least this many timeouts, so retries take about 3% of the time at most, ...
const BACKOFF_TIMEOUTS: u64 = 32;
/// ... and at least this many slots.
const BACKOFF_SLOTS: u64 = 16;
/// Each failed retry multiplies the backoff by this, ...
const BACKOFF_FACTOR: u64 = 4;
/// ... up to this many times.
const BACKOFF_STEPS: u32 = 4;
/// A skipped member that is counted in this many slots in a row keeps up, and is waited for again.
const KEEPS_UP: u32 = 3;
/// After this many its timeouts are forgotten.
const RELIABLE: u32 = 8;
/// A skipped site is retried once it has been counted in this many slots, doubled for each of its timeouts. If its minimum of rows
/// takes most of a round, it cannot be early for every slot, however well it keeps up.
const SITE_COUNTS: u32 = 2;

/// What is known about a member that caused a timeout.
#[derive(Debug, Default)]
struct Straggler {
    /// Its last miss, while it is skipped.
    skipped: Option<Miss>,
    timeouts: u32,
    /// Whether it has ever been counted.
    proven: bool,
    /// The highest block that it is known to have applied.
    height: Height,
}

/// The block that closed a slot without a member.
#[derive(Debug)]
struct Miss {
    at: Time,
    height: Height,
    /// The number of closed slots of stream 0 after that block.
    slots: u32,
    /// The lowest speed with which the member has been counted since.
    slowest: u32,
    /// The slots that have counted the member since.
    counts: u32,
}

/// Who is to blame when a slot closes without a member that it waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    /// The member.
    Member,
    /// The deadline, if the member has been counted before: most members missed it.
    Deadline,
    /// Nobody. The member is waited for again as soon as it follows the chain.
    Nobody,
}

/// The members that caused a timeout lately, including those that have been removed since: they may join again.
#[derive(Debug, Default)]
pub(super) struct Stragglers(BTreeMap<PeerKey, Straggler>);

impl Stragglers {
    pub(super) fn held(&self) -> usize {
        self.0.len()
    }

    /// The members that caused a timeout lately, skipped or not.
    pub(super) fn keys(&self) -> impl Iterator<Item = &PeerKey> {
        self.0.keys()
    }

    /// The members that are skipped or have caused several timeouts. After a single one a member must carry its share again:
    /// on saturated links, everything that it does not serve delays the slot.
    pub(super) fn unreliable(&self) -> impl Iterator<Item = &PeerKey> {
        let unreliable =
            self.0.iter().filter(|(_, straggler)| straggler.skipped.is_some() || straggler.timeouts > 1);
        unreliable.map(|(key, _)| key)
    }

    pub(super) fn is_skipped(&self, key: &PeerKey) -> bool {
        self.0.get(key).is_some_and(|straggler| straggler.skipped.is_some())
    }

    /// The number of rounds for which a member has been skipped.
    pub(super) fn skipped_rounds(&self, key: &PeerKey, control: &ControlPage) -> u32 {
        let miss = self.0.get(key).and_then(|straggler| straggler.skipped.as_ref());
        miss.map_or(0, |miss| control.closed[0].saturating_sub(miss.slots))
    }

    /// Those of `drawn` that are skipped.
    pub(super) fn skipped(&self, drawn: &[PeerKey]) -> BTreeSet<PeerKey> {
        drawn.iter().filter(|key| self.is_skipped(key)).copied().collect()
    }

    /// Whether a peer is skipped and is not known to have the block before `head`.
    pub(super) fn lags(&self, key: &PeerKey, head: Height) -> bool {
        self.is_skipped(key) && self.0[key].height.saturating_add(1) < head
    }

    pub(super) fn forget(&mut self, key: &PeerKey) {
        self.0.remove(key);
    }

    /// A peer has applied the block of this height.
    pub(super) fn reached(&mut self, key: &PeerKey, height: Height) {
        if let Some(straggler) = self.0.get_mut(key) {
            straggler.height = straggler.height.max(height);
        }
    }

    /// The head block closed a slot that waited for `member` without it.
    pub(super) fn missed(&mut self, now: Time, control: &ControlPage, member: &Member, blame: Blame) {
        if self.0.len() >= MAX_GONE && !self.0.contains_key(&member.key) {
            self.0.retain(|key, _| control.index_of(key).is_some());
        }
        let straggler = self.0.entry(member.key).or_default();
        if straggler.skipped.is_some() {
            return;
        }
        let (height, slots) = (control.height, control.closed[0]);
        straggler.skipped = Some(Miss { at: now, height, slots, slowest: u32::MAX, counts: 0 });
        straggler.proven |= member.counted > 0;
        if blame == Blame::Member || blame == Blame::Deadline && !straggler.proven {
            straggler.timeouts = straggler.timeouts.saturating_add(1);
        }
    }

    /// The head block counted `member`.
    pub(super) fn counted(&mut self, member: &Member, head: Height, is_site: bool) {
        let Some(straggler) = self.0.get_mut(&member.key) else { return };
        straggler.proven = true;
        straggler.height = straggler.height.max(head);
        let enough = SITE_COUNTS.saturating_mul(2_u32.saturating_pow(straggler.timeouts));
        straggler.skipped.take_if(|miss| {
            miss.counts = miss.counts.saturating_add(1);
            miss.slowest = miss.slowest.min(if member.speed == 0 { u32::MAX } else { member.speed });
            // A machine that was busy with something else has recovered.
            let has_recovered = member.speed / 2 >= miss.slowest;
            has_recovered || is_site && miss.counts >= enough
        });
        let on_all_streams = member.missed.iter().all(|missed| *missed == 0);
        match if on_all_streams { member.recent.trailing_ones() } else { 0 } {
            RELIABLE.. => drop(self.0.remove(&member.key)),
            KEEPS_UP.. => straggler.skipped = None,
            _ => {}
        }
    }

    /// Stops skipping the members whose retry is due. `timeout` is about what a failed retry costs, and `lag` is the
    /// number of blocks by which a member that follows the chain may seem to be behind.
    pub(super) fn retry(&mut self, now: Time, control: &ControlPage, timeout: Span, lag: Height) {
        for Straggler { skipped, timeouts, proven, height } in self.0.values_mut() {
            let backoff = match timeouts.saturating_sub(u32::from(*proven)) {
                0 => 0,
                step => BACKOFF_FACTOR.pow((step - 1).min(BACKOFF_STEPS)),
            };
            skipped.take_if(|miss| {
                *height >= miss.height.max(control.height.saturating_sub(lag))
                    && now.since(miss.at) >= timeout.times(BACKOFF_TIMEOUTS * backoff)
                    && u64::from(control.closed[0].saturating_sub(miss.slots)) >= BACKOFF_SLOTS * backoff
            });
        }
    }
}
