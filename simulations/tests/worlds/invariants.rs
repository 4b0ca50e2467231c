//! Tests of the invariant checkers themselves.

use driftless_protocol::basics::time::Span;
use driftless_sim::Setup;
use driftless_sim::faults::Fault;

use crate::support::{all_ended, at, complete, until, world};

/// Snapshots and checkpoints become rare where little may be written in a day, and the checker watches.
#[test]
fn writes_keep_to_what_a_user_allows() {
    let count = |per_day: u64| {
        let mut setup = Setup::small(11, 3);
        setup.manifest.snapshot_every = 1;
        setup.manifest.stop_at = Some(8 * 6 * 3 * 30);
        for peer in &mut setup.peers {
            peer.options.checkpoint_every = 1;
            peer.options.writes_per_day = per_day;
        }
        let mut world = world(setup);
        let mut heights = std::collections::BTreeSet::new();
        until(&mut world, 120_000, |world| {
            heights.extend(world.peers()[0].disk().recover().snapshots);
            all_ended(world)
        });
        heights.len()
    };
    let (all, few) = (count(20_000_000_000), count(1_000_000));
    assert!(all > 40 && few < all / 2 && few > 1, "{few} snapshots of {all}");
}

/// One of four voters is off for good. That costs the others one timeout, right after the fault, when the bound is several
/// minutes. A later timeout of 3 s would take 50 thousandths of the usual bound of a minute.
#[test]
fn the_remaining_voters_continue_within_the_bound() {
    let mut setup = Setup::small(5, 4);
    setup.faults.push((at(3_000), Fault::Crash { peer: 1, outputs: 0, down: None }));
    let mut world = world(setup);
    let done = until(&mut world, 300_000, |world| {
        world.peers().iter().enumerate().all(|(index, peer)| index == 1 || peer.ending().is_some())
    });
    assert!(done);
    assert!((1..50).contains(&world.slowest_height()), "{} of 1000", world.slowest_height());
}

/// Without a quorum there is no liveness guarantee: the simulation waits and no invariant is violated.
#[test]
fn without_a_quorum_there_is_no_bound() {
    let mut setup = Setup::small(5, 4);
    for peer in [1, 2] {
        setup.faults.push((at(3_000), Fault::Crash { peer, outputs: 0, down: None }));
    }
    let mut world = world(setup);
    assert!(!until(&mut world, 600_000, all_ended));
}

/// Voters that begin anew with a state that goes back for its repair hold what they may, and come to the end.
#[test]
fn a_repair_keeps_to_the_bounds() {
    let mut setup = Setup::small(9, 4);
    setup.manifest.snapshot_every = 4;
    setup.faults.push((at(8_000), Fault::Flip { peer: 2, seed: 9 }));
    setup.faults.push((at(8_500), Fault::Crash { peer: 0, outputs: 3, down: Some(Span::millis(300)) }));
    let mut world = world(setup);
    complete(&mut world, 120);
}
