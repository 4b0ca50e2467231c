//! Allows one download per blob at a time: the holder of the claim writes the blob's partial files.
//!
//! A fetch that finds another download of its blob waits for it. If that is a push, which may be very
//! slow, it gets a grace period and is then stopped. The data that it verified is kept.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use driftless_protocol::{Hash, PeerKey};
use tokio::sync::{Notify, OwnedMutexGuard};

struct Turn {
    begun: Instant,
    /// The peer whose push began this download.
    pusher: Option<PeerKey>,
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Asks a push to yield.
    yield_now: Notify,
}

/// The downloads in progress. Bounded by the plane's limits on fetches and pushes.
pub(crate) struct Claims {
    /// The minimum time for which a fetch lets a push of the same blob continue. A push that has already
    /// run longer gets half of its duration again: on a slow link it is nearly done, and restarting
    /// elsewhere costs more.
    grace: Duration,
    turns: Mutex<HashMap<Hash, Arc<Turn>>>,
}

/// The right to write one blob's unfinished files; dropping it passes it on.
pub(crate) struct Claim {
    claims: Arc<Claims>,
    root: Hash,
    turn: Arc<Turn>,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Claims {
    pub(crate) fn new(grace: Duration) -> Claims {
        Claims { grace, turns: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Hash, Arc<Turn>>> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn turn(self: &Arc<Self>, root: Hash, pusher: Option<PeerKey>) -> Claim {
        let new = || {
            Arc::new(Turn { begun: Instant::now(), pusher, lock: Arc::default(), yield_now: Notify::new() })
        };
        let turn = self.lock().entry(root).or_insert_with(new).clone();
        Claim { claims: self.clone(), root, turn, guard: None }
    }

    /// Claims `root` for a push, unless it is already being downloaded.
    pub(crate) fn try_claim(self: &Arc<Self>, root: Hash, pusher: PeerKey) -> Option<Claim> {
        let mut claim = self.turn(root, Some(pusher));
        claim.guard = Some(claim.turn.lock.clone().try_lock_owned().ok()?);
        Some(claim)
    }

    /// Claims `root`, waiting for other downloads of it. A push must yield after its grace period.
    pub(crate) async fn claim(self: &Arc<Self>, root: Hash) -> Claim {
        let mut claim = self.turn(root, None);
        let waiting = claim.turn.lock.clone().lock_owned();
        tokio::pin!(waiting);
        let grace = self.grace.max(claim.turn.begun.elapsed() / 2);
        let guard = loop {
            match tokio::time::timeout(grace, &mut waiting).await {
                Ok(guard) => break guard,
                Err(_) => claim.turn.yield_now.notify_waiters(),
            }
        };
        claim.guard = Some(guard);
        claim
    }
}

impl Claim {
    /// The peer whose push of this blob came before, if any.
    pub(crate) fn pusher(&self) -> Option<PeerKey> {
        self.turn.pusher
    }

    /// Returns when a fetch asks this download to yield.
    pub(crate) async fn asked_to_yield(&self) {
        self.turn.yield_now.notified().await;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.guard = None;
        let mut turns = self.claims.lock();
        // Only the map's reference and ours remain, so nothing else is waiting.
        if Arc::strong_count(&self.turn) == 2 {
            turns.remove(&self.root);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fetch_makes_a_push_yield_and_no_claim_is_leaked() {
        let claims = Arc::new(Claims::new(Duration::from_millis(1)));
        let (root, peer) = (Hash([1; 32]), PeerKey([2; 32]));
        let push = claims.try_claim(root, peer).unwrap();
        assert!(claims.try_claim(root, peer).is_none());
        let fetch = tokio::spawn({
            let claims = claims.clone();
            async move { claims.claim(root).await }
        });
        push.asked_to_yield().await;
        drop(push);
        assert_eq!(fetch.await.unwrap().pusher(), Some(peer));
        assert!(claims.lock().is_empty());
    }
}
