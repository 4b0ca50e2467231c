//! No member stalls the others: one that does not deliver costs them one timeout, not one in every slot.
//!
//! A timeout is seen from outside: a slot closes without a sampled member, and long after the last contribution that it
//! counts was announced. Each timeout is charged to one of the missing members. A member may cause the first one and one
//! retry, and a voter also one missed turn as the proposer. It earns another by being counted, and one in 16 slots.
//!
//! A member serves its share of downloads while it is retried. Those that are still running at its timeout belong to that
//! timeout, although they delay the next slot.
//!
//! Crashes, partitions and lost messages delay blocks too, so a world is watched only until the first of them.

use std::collections::BTreeMap;

use driftless_protocol::basics::time::{Span, Time};

/// The first timeout and one retry.
const TIMEOUTS: u32 = 2;
/// A member earns another retry in this many slots.
const SLOTS_PER_RETRY: u32 = 16;

/// A slot that a block closes.
#[derive(Debug)]
pub(crate) struct Closed {
    pub ordinal: u32,
    /// The peers that are counted.
    pub counted: Vec<usize>,
    /// When the last of them announced its contribution, or the block before was decided, whichever is later.
    pub complete: Time,
    /// The peers that were sampled and are not counted, and whether each has a seat.
    pub missing: Vec<(usize, bool)>,
}

/// The timeouts that each peer has caused.
#[derive(Debug)]
pub(crate) struct Stalls {
    /// How long fetching and deciding may take without a timeout. `None` if the world is not watched.
    usual: Option<Span>,
    /// By peer: the timeouts that it has not made up for, and the slot and the time of the last one.
    caused: BTreeMap<usize, (u32, u32, Time)>,
    /// When the last download ended that was running at its source's timeout.
    last_leftover: Time,
}

impl Stalls {
    pub(crate) fn new(usual: Option<Span>) -> Stalls {
        Stalls { usual, caused: BTreeMap::new(), last_leftover: Time(0) }
    }

    pub(crate) fn is_watching(&self) -> bool {
        self.usual.is_some()
    }

    /// Something has happened that delays blocks for another reason.
    pub(crate) fn stop_watching(&mut self) {
        self.usual = None;
    }

    /// Records that a download from `source` ends now.
    pub(crate) fn downloaded(&mut self, now: Time, source: usize, began: Time) {
        if self.caused.get(&source).is_some_and(|(.., timeout)| began < *timeout) {
            self.last_leftover = now;
        }
    }

    /// Checks a slot that closes now. The error names the peer that has caused a timeout too many.
    pub(crate) fn observe(&mut self, now: Time, slot: &Closed) -> Result<(), (usize, String)> {
        for peer in &slot.counted {
            self.caused.entry(*peer).and_modify(|(timeouts, ..)| *timeouts = timeouts.saturating_sub(1));
        }
        let waited = now.since(slot.complete.max(self.last_leftover));
        // When most members are slow, they set the pace.
        if self.usual.is_none_or(|usual| waited <= usual) || slot.missing.len() > slot.counted.len() {
            return Ok(());
        }
        for (peer, has_seat) in &slot.missing {
            let (timeouts, last, _) = self.caused.get(peer).copied().unwrap_or_default();
            let timeouts = timeouts.saturating_sub(slot.ordinal.saturating_sub(last) / SLOTS_PER_RETRY);
            if timeouts < TIMEOUTS + u32::from(*has_seat) {
                self.caused.insert(*peer, (timeouts + 1, slot.ordinal, now));
                return Ok(());
            }
        }
        let Some((peer, _)) = slot.missing.first() else { return Ok(()) };
        let (ordinal, seconds) = (slot.ordinal, waited.0 as f64 / 1e6);
        Err((
            *peer,
            format!("this peer stalls the others again: slot {ordinal} waited {seconds:.1} s for it in vain"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Closes a slot so many seconds after peers 0 and 1 delivered. Returns whether the invariant holds.
    fn close(stalls: &mut Stalls, ordinal: u32, waited: u64, delivers: bool) -> bool {
        let (counted, missing) =
            if delivers { (vec![0, 1, 2], vec![]) } else { (vec![0, 1], vec![(2, false)]) };
        let slot = Closed { ordinal, counted, complete: Time(0), missing };
        stalls.observe(Time(0) + Span::seconds(waited), &slot).is_ok()
    }

    #[test]
    fn a_third_timeout_has_to_be_earned() {
        let mut stalls = Stalls::new(Some(Span::seconds(1)));
        assert!(close(&mut stalls, 0, 5, false) && close(&mut stalls, 1, 5, false));
        assert!(close(&mut stalls, 2, 1, false), "a slot that does not wait costs nothing");
        assert!(!close(&mut stalls, 16, 5, false));
        assert!(close(&mut stalls, 17, 5, false), "16 slots after the last timeout");
        assert!(!close(&mut stalls, 18, 5, false));
        assert!(close(&mut stalls, 19, 5, true) && close(&mut stalls, 20, 5, false));
        assert!(!close(&mut stalls, 21, 5, false));
    }

    #[test]
    fn only_a_download_that_was_running_at_its_sources_timeout_excuses_a_wait() {
        let at = |seconds| Time(0) + Span::seconds(seconds);
        for (source, began, is_excused) in [(2, 9, true), (2, 10, false), (1, 9, false)] {
            let mut stalls = Stalls::new(Some(Span::seconds(1)));
            assert!(close(&mut stalls, 0, 5, false) && close(&mut stalls, 1, 10, false));
            stalls.downloaded(at(14), source, at(began));
            assert_eq!(close(&mut stalls, 2, 15, false), is_excused);
            assert!(!close(&mut stalls, 3, 16, false));
        }
    }
}
