//! Tests of leases and member selection over many slots.

use super::leases::{Lease, LeaseRules, Pool};
use super::selection::NEWCOMER_SLOTS;
use super::{ControlPage, MISSED_LIMIT};
use crate::basics::identity::{Hash, PeerKey};

const RULES: LeaseRules = LeaseRules { target: 10, max_lag: 4, window: 1, batch: 1 };

fn key(n: u16) -> PeerKey {
    let mut bytes = [0; 32];
    bytes[..2].copy_from_slice(&n.to_be_bytes());
    PeerKey(bytes)
}

fn page(members: u16) -> ControlPage {
    ControlPage::genesis(1, (0..members).map(key).collect(), RULES)
}

fn close(control: &mut ControlPage, counted: &[(PeerKey, u32)]) {
    let ordinal = control.closed[0];
    let selected: Vec<PeerKey> = control.members.iter().map(|member| member.key).collect();
    for (key, samples) in counted {
        let index = control.index_of(key).unwrap();
        let used = control.members[index].positions().first(u64::from(*samples));
        control.book(index, &used, u64::from(*samples), 0);
    }
    control.closed[0] += 1;
    let keys: Vec<PeerKey> = counted.iter().map(|(key, _)| *key).collect();
    control.note_counted(0, &selected, &keys);
    control.turn_slot(ordinal, RULES, MISSED_LIMIT);
}

/// Every position is with exactly one member, in the pool, or consumed.
#[test]
fn leases_never_overlap_and_nothing_is_lost() {
    let mut control = page(3);
    let mut used = 0;
    for round in 0..20u32 {
        let counted = if round % 3 == 0 { vec![(key(0), 5)] } else { vec![(key(0), 7), (key(1), 4)] };
        used += counted.iter().map(|(_, samples)| u64::from(*samples)).sum::<u64>();
        close(&mut control, &counted);
        let mut held: Vec<(u64, u32)> = control.pool.returned.clone();
        held.extend(control.members.iter().flat_map(|m| &m.leases).map(|l| (l.start, l.samples)));
        held.sort_unstable();
        assert!(held.windows(2).all(|pair| pair[0].0 + u64::from(pair[0].1) <= pair[1].0));
        let held: u64 = held.iter().map(|(_, samples)| u64::from(*samples)).sum();
        assert_eq!(held + used, control.pool.next);
    }
}

#[test]
fn a_member_that_is_never_counted_leaves_after_eight_selected_slots_and_its_lease_returns() {
    let mut control = page(2);
    for _ in 0..7 {
        close(&mut control, &[(key(0), 1)]);
    }
    assert!(control.member(&key(1)).is_some());
    close(&mut control, &[(key(0), 1)]);
    assert!(control.member(&key(1)).is_none());
    assert!(control.member(&key(0)).is_some());
    assert_eq!(control.counted_tokens, 8);
}

#[test]
fn silence_on_one_stream_is_silence() {
    let mut control = ControlPage::genesis(2, vec![key(0), key(1)], RULES);
    let both = [key(0), key(1)];
    for round in 0..u32::from(MISSED_LIMIT) {
        assert!(control.member(&key(1)).is_some(), "after {round} slots");
        control.note_counted(1, &both, &both[..1]);
        control.note_counted(0, &both, &both);
        control.closed[0] += 1;
        control.turn_slot(round, RULES, MISSED_LIMIT);
    }
    assert!(control.member(&key(1)).is_none() && control.member(&key(0)).is_some());
}

#[test]
fn an_unused_lease_expires_after_max_lag_slots_and_is_leased_out_first() {
    let mut control = page(2);
    let first = control.member(&key(1)).unwrap().leases[0];
    for _ in 0..RULES.max_lag - 1 {
        close(&mut control, &[(key(0), 1)]);
    }
    assert_eq!(control.member(&key(1)).unwrap().leases[0], first);
    close(&mut control, &[(key(0), 1)]);
    let lease_of = |n| control.member(&key(n)).unwrap().leases.clone();
    assert_ne!(lease_of(1)[0].granted, first.granted);
    let regranted = [lease_of(0), lease_of(1)].concat();
    let holds = |lease: &Lease| (lease.start..lease.start + u64::from(lease.samples)).contains(&first.start);
    assert!(regranted.iter().any(holds));
}

#[test]
fn returned_ranges_that_touch_become_one() {
    let lease = |start, samples| Lease { start, samples, granted: 0 };
    let mut pool = Pool { next: 100, returned: vec![(10, 5), (30, 1)] };
    pool.give_back(&[lease(20, 3), lease(15, 5), lease(9, 1), lease(40, u32::MAX), lease(31, 9)]);
    assert_eq!(pool.returned, [(9, 14), (30, 10), (40, u32::MAX)]);
}

/// A member whose lease has only fragments smaller than a batch could never contribute again.
#[test]
fn returned_ranges_smaller_than_a_batch_are_not_leased() {
    let rules = LeaseRules { batch: 4, ..RULES };
    let mut pool = Pool { next: 100, returned: (0..40).map(|n| (10 * n, 1)).collect() };
    pool.returned.push((500, 4));
    assert_eq!(pool.take(rules.target, rules.batch), (500, 4));
    assert_eq!(pool.take(rules.target, rules.batch), (100, 10));
    assert!(pool.returned.is_empty());
}

#[test]
fn selections_are_bounded_deterministic_and_give_newcomers_a_quarter() {
    let mut control = page(200);
    control.members.iter_mut().take(100).for_each(|member| member.counted = NEWCOMER_SLOTS);
    let selected = control.drawn(0, Hash::of(b"a"), 64);
    assert_eq!(selected.len(), 64);
    assert!(selected.windows(2).all(|pair| pair[0] < pair[1]));
    let newcomers = selected.iter().filter(|key| control.member(key).unwrap().counted == 0).count();
    assert_eq!(newcomers, 16);
    assert_eq!(selected, control.drawn(0, Hash::of(b"a"), 64));
    assert_ne!(selected, control.drawn(0, Hash::of(b"b"), 64));
    control.settle_selections(Hash::of(b"a"), 64);
    assert_eq!(selected, control.drawn(0, Hash::of(b"anything later"), 64));
}

#[test]
fn a_member_that_rejoined_is_not_selected_for_the_slots_open_when_it_left() {
    let mut control = page(3);
    control.settle_selections(Hash::of(b"a"), 64);
    control.dismiss(&key(1));
    assert_eq!(control.drawn(0, Hash::of(b"b"), 64), [key(0), key(2)]);
    control.admit(key(1), RULES);
    control.settle_selections(Hash::of(b"b"), 64);
    assert_eq!(control.drawn(0, Hash::of(b"b"), 64), [key(0), key(2)]);
    close(&mut control, &[]);
    assert_eq!(control.drawn(1, Hash::of(b"c"), 64), [key(0), key(1), key(2)]);
}

/// A quarter of one, two or three positions rounds to none, so newcomers would stay newcomers forever.
#[test]
fn where_few_are_selected_newcomers_get_a_quarter_on_average() {
    let mut control = page(9);
    control.members.iter_mut().take(4).for_each(|member| member.counted = NEWCOMER_SLOTS);
    for capacity in [1, 2, 3] {
        let selected =
            (0..4_000_u32).flat_map(|slot| control.drawn(0, Hash::of(&slot.to_le_bytes()), capacity));
        let newcomers = selected.filter(|key| control.member(key).unwrap().counted == 0).count();
        // The deviation of 4000 draws with a chance of 1/4 is 27, of 12,000 at most 47.
        let expected = 1_000 * capacity;
        assert!(newcomers.abs_diff(expected) < 150, "{newcomers} of {expected}");
    }
}

#[test]
fn with_reserves_every_counted_member_stays_and_others_fill_the_free_places() {
    let leases = LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 };
    let keys: Vec<PeerKey> = (1..=20).map(|n| PeerKey([n; 32])).collect();
    for seed in 0..20 {
        let (mut control, hash) = (ControlPage::genesis(1, keys.clone(), leases), crate::Hash([seed; 32]));
        control.fill_places(&keys[3..9], hash, 8);
        let selected = control.drawn(0, hash, 8);
        assert!(selected.len() == 8 && keys[3..9].iter().all(|key| selected.contains(key)), "{selected:?}");
    }
}
