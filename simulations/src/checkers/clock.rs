//! Checks that a session's time, the chain's counters and each peer's head never go backwards.
//!
//! - The time passed to a session does not decrease while its process runs. (That a due timer does not
//!   stay due is a separate invariant of the driver.)
//! - From block to block, the closed slots, counted tokens, generation, height of the last change of
//!   seats and number of leased samples do not decrease, and a stream closes one slot at a time. Only a
//!   rollback skips slots, and sets the tokens back.
//! - A peer's reported head does not decrease while it runs, even while it rebuilds a state. After a
//!   restart it is not below the last block that the peer wrote durably, unless its folder was replaced
//!   by an older copy.

use std::collections::BTreeMap;

use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::basics::time::Time;

/// The latest time and head of every peer.
#[derive(Debug, Default)]
pub(super) struct Clock {
    peers: BTreeMap<PeerKey, Stand>,
}

#[derive(Debug, Default)]
struct Stand {
    /// The time of its last input since it started.
    told: Time,
    /// Its highest head since it started.
    end: Height,
    /// The highest block that is durable.
    durable: Height,
}

impl Clock {
    /// A peer gets an input at `now`.
    ///
    /// # Errors
    /// It already got one at a later time.
    pub(super) fn told(&mut self, key: PeerKey, now: Time) -> Result<(), String> {
        let stand = self.peers.entry(key).or_default();
        if now < stand.told {
            return Err(format!("the clock read {} us after reading {} us", now.0, stand.told.0));
        }
        stand.told = now;
        Ok(())
    }

    /// A peer's chain ends here.
    ///
    /// # Errors
    /// If it ended later before.
    pub(super) fn stands(&mut self, key: PeerKey, end: Height) -> Result<(), String> {
        let stand = self.peers.entry(key).or_default();
        if end < stand.end {
            return Err(format!("its chain shrank from height {} to {end}", stand.end));
        }
        stand.end = end;
        Ok(())
    }

    /// A peer wrote a block of this height durably.
    pub(crate) fn wrote(&mut self, key: PeerKey, height: Height) {
        let stand = self.peers.entry(key).or_default();
        stand.durable = stand.durable.max(height);
    }

    /// A peer's folder is an older copy, whose last block has this height.
    pub(super) fn restored(&mut self, key: PeerKey, height: Height) {
        self.peers.entry(key).or_default().durable = height;
    }

    /// A peer starts with this head.
    ///
    /// # Errors
    /// It had durably written a later block.
    pub(crate) fn begins(&mut self, key: PeerKey, end: Height) -> Result<(), String> {
        let durable = self.peers.get(&key).map_or(0, |stand| stand.durable);
        self.peers.insert(key, Stand { told: Time(0), end, durable });
        if end < durable {
            return Err(format!("it wrote height {durable} durably but restarted at {end}"));
        }
        Ok(())
    }

    /// A block leads from one control page to another.
    ///
    /// # Errors
    /// What goes back, or too far ahead.
    pub(super) fn block(before: &ControlPage, after: &ControlPage) -> Result<(), String> {
        let rolls_back =
            after.changes().iter().any(|(at, change)| *at == after.height && change.rollback().is_some());
        let most = if rolls_back { u32::MAX } else { 1 };
        let streams = before.closed.iter().zip(&after.closed);
        let closed = before.closed.len() == after.closed.len()
            && streams
                .into_iter()
                .all(|(before, after)| (*before..=before.saturating_add(most)).contains(after));
        let bans = |page: &ControlPage| {
            let lifted = page.changes().iter().filter(|(_, change)| matches!(change, Change::Unban(_)));
            (page.convicted.len() + lifted.count()) as u64
        };
        let pairs = [
            ("tokens", if rolls_back { 0 } else { before.counted_tokens }, after.counted_tokens),
            ("the generation", before.generation.into(), after.generation.into()),
            ("the last change of seats", before.seats_changed, after.seats_changed),
            ("leased samples", before.pool.next, after.pool.next),
            ("convictions", bans(before), bans(after)),
        ];
        if let Some((what, before, after)) = pairs.into_iter().find(|(_, before, after)| after < before) {
            return Err(format!("{what}: {before}, then {after}"));
        }
        if after.height != before.height + 1 || after.seats_changed > after.height {
            return Err(format!("height {} follows {}", after.height, before.height));
        }
        if closed { Ok(()) } else { Err(format!("closed {:?}, then {:?}", before.closed, after.closed)) }
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::charter::Charter;

    use super::*;
    use crate::setup::Setup;

    const KEY: PeerKey = PeerKey([1; 32]);

    #[test]
    fn neither_time_nor_a_peers_chain_goes_back() {
        let mut clock = Clock::default();
        assert_eq!(clock.told(KEY, Time(5)), Ok(()));
        assert_eq!(clock.told(KEY, Time(5)), Ok(()));
        assert!(clock.told(KEY, Time(4)).is_err());
        assert_eq!(clock.stands(KEY, 3), Ok(()));
        assert!(clock.stands(KEY, 2).is_err());
    }

    #[test]
    fn a_restarted_peer_has_what_it_wrote_unless_its_folder_is_older() {
        let mut clock = Clock::default();
        clock.wrote(KEY, 7);
        assert!(clock.begins(KEY, 6).unwrap_err().contains("wrote height 7"));
        assert_eq!(clock.begins(KEY, 7), Ok(()));
        clock.restored(KEY, 4);
        assert_eq!(clock.begins(KEY, 4), Ok(()));
        assert!(clock.stands(KEY, 3).is_err());
        // A restarted peer has a new clock.
        assert_eq!(clock.told(KEY, Time(9)).and(clock.begins(KEY, 4)).and(clock.told(KEY, Time(1))), Ok(()));
    }

    #[test]
    fn a_chain_advances_one_slot_at_a_time() {
        let charter = Charter::new(Setup::small(1, 4).sealed_manifest()).unwrap();
        let genesis = charter.genesis_control();
        let mut before = ControlPage { height: 4, counted_tokens: 10, generation: 1, ..genesis.clone() };
        before.closed = vec![3, 2];
        let after = ControlPage { height: 5, ..before.clone() };
        assert_eq!(Clock::block(&before, &after), Ok(()));
        for wrong in [
            ControlPage { height: 6, ..after.clone() },
            ControlPage { counted_tokens: 9, ..after.clone() },
            ControlPage { generation: 0, ..after.clone() },
            ControlPage { closed: vec![2, 2], ..after.clone() },
            ControlPage { closed: vec![3, 4], ..after.clone() },
            ControlPage { seats_changed: 6, ..after.clone() },
        ] {
            assert!(Clock::block(&before, &wrong).is_err(), "{wrong:?}");
        }
    }
}
