//! Upload priorities: an upload for an earlier slot goes before one for a later slot.
//!
//! All connections share one link, and all peers wait for the slot that closes first, so bandwidth given
//! to a later slot delays everyone. Uploads therefore take turns batch by batch. A later slot's upload
//! waits while an earlier slot's makes progress. An upload that is stalled, because its receiver is slow
//! or gone, blocks no other, so the link does not sit idle.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use driftless_protocol::session::Priorities;
use driftless_protocol::{Hash, PeerKey};
use quinn::Connection;
use tokio::sync::Notify;

use super::transport::{SEND_WINDOW, capped_window};
use crate::bandwidth::Caps;

/// An upload that has sent no batch for this long blocks no other.
pub(super) const MOVES: Duration = Duration::from_secs(2);
/// The smallest send buffer of a connection. Twice the bytes in flight keep the link full; more would be
/// sent ahead of later data of any priority.
const LEAST_WINDOW: u64 = 64 << 10;
/// Bytes that an upload hands over at a turn.
const BATCH: std::ops::RangeInclusive<u64> = 32 << 10..=256 << 10;

/// An upload's priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Priority {
    /// A contribution ([`Priorities::of`]).
    Slot(u64),
    /// Pages, and anything requested by non-members.
    Last,
}

/// What is uploaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// A contribution, for a mirror or a peer that requested it.
    Contribution,
    /// A page, or anything for a non-member or a straggler.
    Page,
}

/// The uploads of a plane.
pub(crate) struct Uplink {
    /// The limit drops no packets, so it also has to bound the data in flight.
    caps: Caps,
    state: Mutex<State>,
    /// An upload progressed or ended, or the priorities changed.
    changed: Notify,
}

#[derive(Default)]
struct State {
    priorities: Priorities,
    running: BTreeMap<u64, Running>,
    next: u64,
}

#[derive(Debug)]
struct Running {
    root: Hash,
    kind: Kind,
    /// When it moved a batch, or began.
    moved: Instant,
}

impl State {
    fn turn(&self, of: &Running) -> Priority {
        match of.kind {
            Kind::Page => Priority::Last,
            Kind::Contribution => Priority::Slot(self.priorities.of(&of.root)),
        }
    }

    /// Until when an upload has to wait, unless an earlier one moves again or ends; None if it may
    /// continue.
    fn waits(&self, number: u64, now: Instant) -> Option<Instant> {
        let turn = self.turn(self.running.get(&number)?);
        let earlier = self.running.values().filter(|other| self.turn(other) < turn);
        let until = earlier.map(|other| other.moved + MOVES).max()?;
        (until > now).then_some(until)
    }
}

impl Uplink {
    pub(crate) fn new(caps: Caps) -> Uplink {
        Uplink { caps, state: Mutex::default(), changed: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The priorities from now on.
    pub(crate) fn set_priorities(&self, priorities: Priorities) {
        let mut state = self.lock();
        if state.priorities != priorities {
            state.priorities = priorities;
            drop(state);
            self.changed.notify_waiters();
        }
    }

    /// The priority of a contribution.
    pub(crate) fn priority_of(&self, root: &Hash) -> u64 {
        self.lock().priorities.of(root)
    }

    /// Whether a member's downloads come after all others.
    pub(crate) fn is_last(&self, peer: &PeerKey) -> bool {
        self.lock().priorities.is_last(peer)
    }

    /// An upload of `root` over a connection begins.
    pub(crate) fn begin(self: &Arc<Self>, root: Hash, kind: Kind, connection: Connection) -> Upload {
        let mut state = self.lock();
        state.next += 1;
        let number = state.next;
        state.running.insert(number, Running { root, kind, moved: Instant::now() });
        Upload { uplink: self.clone(), number, connection }
    }
}

/// An upload, until it is dropped.
pub(crate) struct Upload {
    uplink: Arc<Uplink>,
    number: u64,
    connection: Connection,
}

impl Upload {
    /// Waits until no upload of an earlier slot moves; returns how many bytes may leave then.
    pub(crate) async fn turn(&self) -> usize {
        loop {
            let changed = self.uplink.changed.notified();
            let waits = self.uplink.lock().waits(self.number, Instant::now());
            let Some(until) = waits else { break };
            let _ = tokio::time::timeout_at(until.into(), changed).await;
        }
        let path = self.connection.stats().path;
        let on_the_way = path.cwnd;
        // All that follows a lost packet stays in the buffer until that has been repeated.
        let round_trips = if 1000 * path.lost_packets > path.sent_packets { 4 } else { 2 };
        let most = capped_window(self.uplink.caps.up, path.min_rtt * (round_trips - 1))
            .clamp(LEAST_WINDOW, SEND_WINDOW);
        self.connection.set_send_window((u64::from(round_trips) * on_the_way).clamp(LEAST_WINDOW, most));
        on_the_way
            .min(capped_window(self.uplink.caps.up, Duration::ZERO) / 2)
            .clamp(*BATCH.start(), *BATCH.end()) as usize
    }

    /// A batch was handed over.
    pub(crate) fn moved(&self) {
        if let Some(running) = self.uplink.lock().running.get_mut(&self.number) {
            running.moved = Instant::now();
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.uplink.lock().running.remove(&self.number);
        self.uplink.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use Kind::{Contribution, Page};

    fn state(now: Instant, running: &[(u8, Kind)]) -> State {
        let open = [(Hash([1; 32]), 100), (Hash([2; 32]), 150)].into();
        let priorities = Priorities::new([(Hash([3; 32]), 50)], open);
        let running =
            running.iter().map(|(root, kind)| Running { root: Hash([*root; 32]), kind: *kind, moved: now });
        State { priorities, running: (0..).zip(running).collect(), next: 0 }
    }

    #[test]
    fn an_upload_waits_while_one_of_an_earlier_slot_moves() {
        let now = Instant::now();
        let both = state(now, &[(2, Contribution), (1, Contribution)]);
        assert_eq!(both.waits(0, now), Some(now + MOVES));
        assert_eq!(both.waits(1, now), None);
        assert_eq!(both.waits(0, now + MOVES), None, "the earlier one hangs");
        let same = state(now, &[(2, Contribution), (2, Contribution)]);
        assert_eq!((same.waits(0, now), same.waits(1, now)), (None, None));
    }

    #[test]
    fn who_is_far_behind_shares_with_the_earliest_slot_and_pages_are_last() {
        let now = Instant::now();
        let all =
            state(now, &[(9, Contribution), (1, Contribution), (2, Contribution), (9, Page), (1, Page)]);
        let waits = |number| all.waits(number, now).is_some();
        assert_eq!([0, 1, 2, 3, 4].map(waits), [false, false, true, true, true]);
        let counted = state(now, &[(3, Contribution), (1, Contribution), (9, Contribution)]);
        let waits = |number| counted.waits(number, now).is_some();
        assert_eq!([0, 1, 2].map(waits), [false, true, true], "the last slot's contributions are first");
    }
}
